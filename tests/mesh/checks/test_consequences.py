"""Test that status and check list a cause before its consequences, and keep other problems apart."""

from dataclasses import replace
from graphlib import TopologicalSorter

import pytest

from fakes.outages import create_cut, create_loss
from mesh.checks.test_federation_checks import BROKEN, with_consul, with_eks
from meshkit.base.model.federation_state import LinkState
from meshkit.diagnosis.health.health_evaluator import CHECKS, evaluate
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.diagnosis.trace.issues import Issue
from meshkit.probes.outages.outage_records import Records
from meshkit.report import check_output, status_output

LINK = "remote_server_unhealthy"
REPLICATION = "acl_replication_failed"
NO_PATH = "ACL replication failed: No path to datacenter"


def cut(state, replication=NO_PATH, peer="aks"):
    return replace(with_consul(state, replication=replication), links=(LinkState("eks", peer, healthy=False),))


def examine(state, **more):
    return evaluate(Observation(**vars(state), **more))


def list_causes(state):
    return [(each.code, each.caused_by) for each in state.problems]


@pytest.mark.parametrize("cause", [LINK, "scheduled_probes_failing"])
def test_cut_link_comes_before_replication(healthy, cause):
    probed = {"aks": AgentResults({}, Records([create_cut("aks", "eks", 1000.0)]))}
    found = examine(cut(healthy), schedules={} if cause == LINK else probed)

    assert list_causes(found) == [(cause, ""), (REPLICATION, cause)]
    assert next(each.code for each in found.checks if each.verdict == "fail") == cause
    for text in ("\n".join(status_output.remarks(found)), check_output.as_text(found.checks)):
        assert text.count("hint:") == 1
        assert text.index("meshkit trace") < text.index("consequences:") < text.index(NO_PATH)


@pytest.mark.parametrize("change", [{"replication": "ACL not found"}, {"peer": "gke"}])
def test_independent_problem_is_no_consequence(healthy, change):
    assert list_causes(examine(cut(healthy, **change))) == [(LINK, ""), (REPLICATION, "")]


@pytest.mark.parametrize(("ready", "cause"), [(0, "gateway_not_ready"), (1, LINK)])
def test_gateways_explain_link_only_if_none_is_ready(healthy, ready, cause):
    gateway = replace(healthy.datacenters[1].gateway, ready=ready, desired=2)
    assert (REPLICATION, cause) in list_causes(examine(with_eks(cut(healthy), gateway=gateway)))


def test_full_volume_explains_servers_and_links(healthy):
    state = cut(healthy)
    for code in ("server_volume_full", "server_not_ready", "leader_missing"):
        state = BROKEN[code][0](state)
    assert [code for code, cause in list_causes(examine(state)) if not cause] == ["server_volume_full"]


def test_skipped_checks_share_one_hint(healthy):
    found = examine(with_eks(healthy, error="eks: no answer", consul=None))
    assert check_output.as_text(found.checks).count("first fix the failed checks") == 1


def test_no_check_is_among_its_own_causes():
    assert list(TopologicalSorter({each.code: each.caused_by for each in CHECKS}).static_order())


def test_lossy_link_explains_slow_requests_but_no_failed_check(healthy):
    path = "aks/shop to eks/shop/web"
    slow = Issue("requests_slow", "network", "aks", "", "requests are slow", "", "warning", paths=(path,))
    found = examine(
        with_consul(healthy, replication=NO_PATH),
        schedules={"aks": AgentResults({}, Records([create_loss("aks", "eks", 1000.0)]))},
        exposed=ExposureSummary(issues=(slow,), exposures={path: "shop/web"}),
    )
    loss = "scheduled_probes_degraded"
    assert list_causes(found) == [(REPLICATION, ""), (loss, ""), ("requests_slow", loss)]
