"""Test that the states of paths and the problems of checks follow from the agents' outages."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from fakes.outages import create_outages_page
from meshkit.base.errors import UnreachableError
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import DatacenterState
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.health.path_results import AgentResults, find_ongoing, list_paths, read_results
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.pod.recent_results import COLUMNS
from probes.outages.simulation import START, STEP_S, BadLink, Fault, Simulation, layers, target

HEALTHY = {"at": 990.0, "sent": 60, "failed": 0, "failing": 0, "since": 0.0, "reason": "", "median_s": 0.07}
SLOW = {"reason": "ok", "result": {"latency_s": 0.3}}


def create_recent(destination, **changes):
    rows = [{"to": destination, "service": "mesh-probe", "probe": layer, **HEALTHY, **changes} for layer in LAYERS]
    return {"now": 1000.0, "columns": COLUMNS, "rows": [[row[name] for name in COLUMNS] for row in rows]}


def read_agents(run):
    """Return the results of both agents, with the records that they serve."""
    found = {}
    for name, other in (("aks", "eks"), ("eks", "aks")):
        records = Records.parse(json.loads(json.dumps(run.ledgers[name].ongoing.records.as_json())))
        found[name] = replace(AgentResults.parse(name, create_recent(other), 1000.0), records=records)
    return found


def get_path(results):
    return next(list_paths(results, find_ongoing(results.values())))


@pytest.mark.parametrize(
    ("faults", "link", "state", "layer"),
    [
        pytest.param([], None, "ok", "mesh", id="healthy"),
        pytest.param([Fault(190, names=(": network",))], None, "ok", "mesh", id="one failure"),
        pytest.param([Fault(100)], None, "down", "network", id="cut"),
        pytest.param([Fault(100, names=(": gateway",))], None, "down", "gateway", id="broken gateway"),
        pytest.param([Fault(100, **SLOW)], None, "slow", "network", id="delay"),
        pytest.param([], BadLink(100, loss=0.05), "lossy", "network", id="loss"),
        pytest.param(
            [Fault(180, names=(": rpc",))], BadLink(100, loss=0.05), "lossy", "network", id="timeouts by loss"
        ),
    ],
)
def test_path_has_the_state_of_its_outage(faults, link, state, layer):
    path = get_path(read_agents(Simulation(layers("aks", "eks"), *faults, link=link).run(200)))
    assert (path.state, path.layer) == (state, layer)
    assert path.since == (0.0 if state == "ok" else pytest.approx(START + 110, abs=10))


def test_path_is_unknown_if_the_agent_can_not_probe():
    results = {"aks": AgentResults.parse("aks", create_recent("eks", failing=5, reason="no_identity"), 1000.0)}
    assert get_path(results).state == "unknown"


def test_each_ongoing_outage_is_one_problem_at_all_times():
    faults = Fault(200, 240), Fault(150, 300, ("web",), "http_status"), Fault(500, 600, **SLOW)
    run = Simulation([*layers("aks", "eks"), target("web")], *faults, link=BadLink(60, 400, 0.05))
    states = tuple(DatacenterState(name, name, primary=False) for name in run.ledgers)
    seen = set()
    while run.now < 700:
        run.run(run.now + STEP_S)
        problems = evaluate(Observation("", datetime.now(UTC), states, (), schedules=read_agents(run))).problems
        ongoing = [each for each in run.outages if each.ended is None]
        texts = [outage_texts.describe_fault(each, has_mesh=False) for each in ongoing]
        assert sorted(each.text for each in problems) == sorted(texts)
        assert sum(each.severity == "error" for each in problems) == sum(each.kind == "down" for each in ongoing)
        seen.update(each.kind for each in ongoing)
    assert seen == {"down", "loss", "slow"}


@pytest.mark.parametrize("document", [None, [], {}, {"now": 0, "unhealthy": "", "columns": ["x"], "rows": [[]]}])
def test_invalid_results_are_reported(document):
    with pytest.raises(UnreachableError):
        AgentResults.parse("aks", document, 0.0)


def test_results_without_the_outages_never_count_as_healthy():
    pages = {"/recent": create_recent("eks"), "/outages": create_outages_page()}

    def read():
        return read_results(Datacenter("aks", "aks"), lambda path: pages[path.partition("?")[0]], 1000.0)

    assert read().count == len(LAYERS)
    pages["/outages"] = {"source": "aks"}
    with pytest.raises(UnreachableError, match="has not read its outages yet"):
        read()
