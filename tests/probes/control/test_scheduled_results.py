"""Test collecting the results of scheduled probes."""

from __future__ import annotations

import base64
import gzip
import json
import time
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.probes.control import schedule_release, scheduled_results
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import REQUESTS
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.sample import Sample, Series


def window(source: str, *, ago_s: float = 60.0, probe: str = "network", reason: str = "ok") -> dict[str, Any]:
    summary = Summary(Series(source, "there", "service", probe), time.time() - ago_s, 10.0)
    summary.add(Sample(reason, phases={"connect": 0.07}, rtt_s=0.07, rtt_source="kernel"))
    return summary.as_json()


def store(mesh: FakeFederation, dc: str, name: str, content: bytes) -> None:
    data = {"results.gz": base64.b64encode(content).decode()}
    component = name.removeprefix("mesh-probe-").rpartition("-")[0]
    metadata = {"name": name, "namespace": "consul", "labels": {"app": "mesh-probe", "component": component}}
    mesh.clusters[dc].put({"kind": "ConfigMap", "metadata": metadata, "binaryData": data})


def packed(*windows: dict[str, Any]) -> bytes:
    return gzip.compress(b"".join(json.dumps(wire).encode() + b"\n" for wire in windows))


def answer(mesh: FakeFederation, dc: str, body: str, status: int = 200) -> None:
    mesh.clusters[dc].answer = lambda *_: (status, body)


def sent(mesh: FakeFederation, since_s: float = 3600.0) -> dict[str, int]:
    outcome = scheduled_results.collect_results(mesh.context(), "mesh", since_s)
    return {f"{series.source} {series.probe}": summary.sent for series, summary in outcome.summaries.items()}


@pytest.mark.parametrize(
    ("status", "body"),
    [(503, "no"), (200, '{"windows": nul'), (200, "[]"), (200, '{"windows": null}'), (200, '{"windows": [{}]}')],
)
def test_cluster_without_agent_is_missing(mesh: FakeFederation, status: int, body: str) -> None:
    answer(mesh, "aks", json.dumps({"windows": [window("aks")]}))
    answer(mesh, "eks", body, status)
    outcome = scheduled_results.collect_results(mesh.context(), "mesh", 3600.0)
    assert [series.source for series in outcome.summaries] == ["aks"]
    assert list(outcome.missing) == ["eks"]


def test_results_of_cron_jobs_are_added(mesh: FakeFederation) -> None:
    answer(mesh, "aks", json.dumps({"windows": [window("aks")]}))
    store(mesh, "aks", "mesh-probe-results-job-nightly", packed(window("aks", probe="nightly")))
    assert sent(mesh) == {"aks network": 1, "aks nightly": 1}


def test_counts_of_requests_are_neither_probes_nor_outages(mesh: FakeFederation) -> None:
    counts = [window("aks", ago_s=10.0 * age, probe=REQUESTS, reason="failed") for age in range(30, 0, -1)]
    answer(mesh, "aks", json.dumps({"windows": [window("aks"), *counts]}))
    outcome = scheduled_results.collect_results(mesh.context(), "mesh", 3600.0)
    assert [each.series.probe for each in outcome.windows] == ["network"]
    assert (len(outcome.request_windows), outcome.outages) == (30, ())


def test_unreachable_cluster_is_missing(mesh: FakeFederation) -> None:
    answer(mesh, "aks", json.dumps({"windows": [window("aks")]}))
    mesh.clusters["eks"].faults.unreachable = True
    outcome = scheduled_results.collect_results(mesh.context(), "mesh", 3600.0)
    assert list(outcome.missing) == ["eks"]
    assert [series.source for series in outcome.summaries] == ["aks"]
    assert not outcome.succeeded


def test_old_results_are_omitted(mesh: FakeFederation) -> None:
    answer(mesh, "aks", json.dumps({"windows": [window("aks", ago_s=50.0), window("aks", ago_s=5000.0)]}))
    assert sent(mesh, since_s=3600.0) == {"aks network": 1}


@pytest.mark.parametrize(
    "data",
    [
        pytest.param({"wanted.json": "{"}, id="invalid JSON"),
        pytest.param({"probes.json": "[]"}, id="list"),
        pytest.param({"probes.json": '{"probes": [{"id": 1}]}'}, id="invalid probe"),
        pytest.param({"expect": "p98 is low"}, id="invalid expectation"),
    ],
)
def test_invalid_schedule_affects_only_its_cluster(mesh: FakeFederation, data: dict[str, str]) -> None:
    mesh_schedules.deploy_schedule(
        mesh.context(), ScheduleSpec((ProbeSpec("clouds", layers=("network",), expect=("loss<1%",)),))
    )
    ref = Ref("ConfigMap", schedule_release.SCHEDULE_RELEASE, "consul")
    if "expect" in data:
        found = mesh.clusters["eks"].get(ref)
        assert found
        data = {"probes.json": found["data"]["probes.json"].replace("loss<1%", data["expect"])}
    mesh.clusters["eks"].patch(ref, {"data": data})
    for dc, other in (("aks", "eks"), ("eks", "aks")):
        series = {"source": dc, "destination": other, "service": f"mesh-probe-{other}", "probe": "network"}
        answer(mesh, dc, json.dumps({"windows": [window(dc) | {"series": series}]}))
    outcome = scheduled_results.collect_results(mesh.context(), "mesh", 3600.0)
    assert {series.source for series in outcome.summaries} == {"aks", "eks"}
    assert [verdict.summary.series.source for verdict in outcome.verdicts] == ["aks"]
    note = "eks: results are not compared with the schedule's expectations: can't parse the schedule in the cluster"
    assert note in outcome.notes


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(b"not gzip", id="not compressed"),
        pytest.param(gzip.compress(b'{"series": 1}\n'), id="an invalid line"),
    ],
)
def test_damaged_results_of_job_dont_hide_others(mesh: FakeFederation, content: bytes) -> None:
    for dc in ("aks", "eks"):
        answer(mesh, dc, json.dumps({"windows": [window(dc)]}))
    store(mesh, "eks", "mesh-probe-results-job-a", content)
    store(mesh, "eks", "mesh-probe-results-job-b", packed(window("eks", probe="nightly")))
    assert sent(mesh) == {"aks network": 1, "eks network": 1, "eks nightly": 1}
    notes = scheduled_results.collect_results(mesh.context(), "mesh", 3600.0).notes
    assert any(note.startswith("eks: ConfigMap mesh-probe-results-job-a contains damaged results.") for note in notes)
