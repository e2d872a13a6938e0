"""Test the probes of a CronJob."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config
from meshkit.probes.pod.job_command import append_results
from meshkit.probes.pod.result_store import KEY, read_results
from meshkit.probes.sample import Series
from probes import responders
from probes.authority import Authority, server_context
from probes.pod.agents import Agent, probe
from probes.pod.servers import FakeKubernetes

NAME = "mesh-probe-results-job-nightly"


def _lines(kubernetes: FakeKubernetes, name: str = NAME) -> list[dict[str, Any]]:
    return read_results(kubernetes.maps[name]).summaries


def test_job_adds_windows(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    for runs in (1, 2):
        assert agent.run_job("nightly", [probe("p", target)])[0] == 0
        assert [line["reasons"] for line in _lines(kubernetes)] == [{"ok": 3}] * runs
    assert kubernetes.maps[NAME]["metadata"]["labels"] == {"app": "mesh-probe", "component": "results-job"}


@pytest.mark.parametrize(
    ("expect", "up", "code"),
    [
        pytest.param([], True, 0, id="reachable is expected when nothing is said"),
        pytest.param([], False, 1, id="and it is not"),
        pytest.param(["refused"], False, 0, id="a refusal that is wanted"),
        pytest.param(["refused"], True, 1, id="a refusal that did not come"),
        pytest.param(["reachable,p99<1us"], True, 1, id="too slow"),
    ],
)
def test_job_exit_code_shows_whether_expectations_are_met(  # noqa: PLR0913, PLR0917, fixtures and a table's columns
    agent: Agent,
    kubernetes: FakeKubernetes,
    target: int,
    expect: list[str],
    up: bool,  # noqa: FBT001, a table's column
    code: int,
) -> None:
    wire = probe("p", target if up else responders.closed_port()) | {"expect": expect}
    got, said = agent.run_job("nightly", [wire])
    assert got == code
    assert sum(_lines(kubernetes)[0]["reasons"].values()) == 3
    assert all(json.loads(line)["event"] == "verdict" for line in said.splitlines())


@pytest.mark.parametrize(
    ("probes", "name"),
    [
        pytest.param([], "nightly", id="no probes"),
        pytest.param([{"id": "x"}], "nightly", id="invalid probe"),
        pytest.param([{"expect": ["fast"]}], "nightly", id="invalid expectation"),
        pytest.param([{}], "../other", id="invalid name"),
        pytest.param([{}], "-", id="a name of a hyphen"),
    ],
)
def test_invalid_job_sends_nothing(
    agent: Agent, kubernetes: FakeKubernetes, target: int, probes: list[dict[str, Any]], name: str
) -> None:
    wires = [entry if "id" in entry else probe("p", target) | entry for entry in probes]
    code, said = agent.run_job(name, wires)
    assert code == 2
    assert len(said.splitlines()) == 1
    assert json.loads(said)["event"] == "failed"
    assert kubernetes.asked == []


def test_job_resolves_conflict(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    agent.run_job("nightly", [probe("p", target)])
    seen: list[str] = []

    def meanwhile(method: str, _path: str) -> None:
        if method == "PUT" and not seen:
            seen.append(method)
            kubernetes.set(NAME, kubernetes.maps[NAME])

    kubernetes.fault = meanwhile
    assert agent.run_job("nightly", [probe("p", target)])[0] == 0
    assert len(_lines(kubernetes)) == 2
    assert seen


def test_job_without_api_server_has_exit_code_3(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.fault = lambda _method, _path: (503, b"")
    code, said = agent.run_job("nightly", [probe("p", target)])
    assert code == 3
    assert json.loads(said.splitlines()[-1])["event"] == "failed"


def test_job_keeps_newest_results_within_limit(tmp_path: Path) -> None:
    given = agent_config.ConfigMapSource(
        "consul", segment_bytes=1024, server="https://localhost", service_account=str(tmp_path)
    )
    item: dict[str, Any] = {}
    for run in range(1, 201):
        summary = Summary(Series("aks", "eks", "web", "mesh"), run * 3600.0, 1.5, {"ok": run % 7, "reset": run % 11})
        item = append_results(item, NAME, given, [summary])
        assert len(base64.b64decode(item["binaryData"][KEY])) <= 1024
    begins = [summary["begin"] for summary in read_results(item).summaries]
    assert begins == [3600.0 * run for run in range(201 - len(begins), 201)]
    assert 30 < len(begins) < 200


def test_job_keeps_labels_of_configmap() -> None:
    # If the labels were missing, Helm would refuse to manage the ConfigMap.
    given = agent_config.ConfigMapSource("consul")
    labels, annotations = {"app.kubernetes.io/managed-by": "Helm"}, {"meta.helm.sh/release-name": "mesh-probe-schedule"}
    item = {"metadata": {"labels": labels, "annotations": annotations, "resourceVersion": "7", "uid": "u"}}
    summary = Summary(Series("aks", "eks", "web", "mesh"), 0.0, 1.0, {"ok": 1})
    metadata = append_results(item, NAME, given, [summary])["metadata"]
    assert metadata["labels"] == labels | {"app": "mesh-probe", "component": "results-job"}
    assert (metadata["annotations"], metadata["resourceVersion"]) == (annotations | {"meshkit.dev/format": "1"}, "7")


def test_job_fails_if_probes_fail_that_no_expectation_allows(agent: Agent, tmp_path: Path) -> None:
    with responders.tls(server_context(Authority().leaf(), tmp_path), responders.stay) as port:
        wire = probe("p", port) | {"mechanism": "tls", "target": {"host": "127.0.0.1", "port": port}}
        code, log = agent.run_job("nightly", [wire | {"expect": ["certificate > 33%"]}])
        assert (code, "tls_untrusted" in log) == (1, True)
        assert agent.run_job("nightly", [wire | {"expect": ["certificate > 33%", "loss<=100%"]}])[0] == 0
