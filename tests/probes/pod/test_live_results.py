"""Test the expectations and the CronJobs in the metrics and the page /recent of a complete agent."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from meshkit.base.pod import pod_http
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.pod import agent_config
from meshkit.probes.pod.agent_schedule import create_schedule
from meshkit.probes.pod.job_command import append_results
from meshkit.probes.pod.live_results import Job, LiveResults
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Series
from probes import responders
from probes.authority import Authority, server_context
from probes.pod.agents import DEADLINE_S, Agent, probe, until
from probes.pod.servers import FakeConsul, FakeKubernetes

SERIES = Series("aks", "eks", "gateway", "network")
HOUR = 3600.0
NOT_AFTER = "meshkit_tls_cert_not_after_timestamp_seconds"


@pytest.fixture
def old_certificate(tmp_path: Path) -> Iterator[dict[str, Any]]:
    """Return a probe of a server whose certificate has 10 of 90 days left."""
    leaf = Authority().leaf(begin=timedelta(days=-80), end=timedelta(days=10))
    with responders.tls(server_context(leaf, tmp_path), responders.stay) as port:
        yield Probe("p", SERIES, TlsTarget("127.0.0.1", port, verify="none"), interval_s=0.05).as_json()


def read_unmet(agent: Agent) -> set[tuple[str, str]]:
    return {(each["service"], each["expectation"]) for each in agent.ask("/recent")["unmet"]}


def test_page_and_metric_report_same_expectations(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    closed = responders.closed_port()
    kubernetes.schedule(
        [
            probe("met", target, service="met") | {"expect": ["p50<10s"]},
            probe("slow", target, service="slow") | {"expect": ["p50<0us"]},
            probe("open", target, service="open") | {"expect": ["refused"]},
            probe("lossy", closed, service="lossy") | {"expect": ["loss<=100%"]},
        ]
    )
    with agent.running():
        until(lambda: read_unmet(agent) == {("slow", "p50<0us"), ("open", "refused")}, "both are unmet")
        until(lambda: (agent.metric("meshkit_probe_consecutive_failures", '"lossy"') or 0) >= 2, "two failures")
        until(lambda: agent.metric("meshkit_probe_expectation_met", 'service="met"') == 2, "p50 and reachable are met")
        assert agent.metric("meshkit_probe_expectation_met", 'service="slow"', 'expectation="p50<0us"') == 0
        assert agent.metric("meshkit_probe_expectation_met", 'service="open"') == 0
        assert agent.metric("meshkit_probe_failures_tolerated") == 1
        assert agent.metric("meshkit_target_status", 'service="lossy"', 'state="up"') == 1
        recent = agent.ask("/recent")
    assert recent["tolerated"] == [["eks", "lossy", "network"]]
    assert list(recent["unmet"][0]) == ["to", "service", "probe", "expectation", "detail", "since"]


def test_other_agents_get_no_expectations(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    agent.settings["respond"] = port = responders.closed_port()
    kubernetes.schedule([probe("slow", target, layer="tcp") | {"expect": ["p50<0us"]}])
    with agent.running():
        until(lambda: read_unmet(agent), "the expectation is unmet")
        page = json.loads(pod_http.request(f"http://127.0.0.1:{port}/recent", timeout_s=DEADLINE_S).body)
    assert list(page) == ["source", "now", "unhealthy", "columns", "rows"]


def test_edited_entry_loses_its_certificate(
    agent: Agent, kubernetes: FakeKubernetes, old_certificate: dict[str, Any]
) -> None:
    kubernetes.schedule([old_certificate])
    with agent.running():
        until(lambda: agent.metric(NOT_AFTER), "the certificate's dates")
        kubernetes.schedule([probe("p", responders.closed_port())])
        until(lambda: agent.metric("meshkit_probes_total", 'reason="refused"'), "the new target is probed")
        assert agent.metric(NOT_AFTER) is None


def test_cron_job_has_row_and_metrics_until_it_is_edited(
    agent: Agent, kubernetes: FakeKubernetes, old_certificate: dict[str, Any]
) -> None:
    probes = [old_certificate | {"expect": ["certificate > 33%"]}]
    kubernetes.schedule_job("hourly", probes, every_s=HOUR)
    assert agent.run_job("hourly", probes)[0] == 1
    with agent.running():
        until(lambda: read_unmet(agent) == {("gateway", "certificate > 33%")}, "the job's result")
        assert agent.metric("meshkit_probe_expectation_met", "certificate") == 0
        assert agent.metric(NOT_AFTER)

        edited = [probe("p", responders.closed_port())]
        kubernetes.schedule_job("hourly", edited, every_s=HOUR)
        until(lambda: agent.metric(NOT_AFTER) is None, "the old results are gone")
        assert (read_unmet(agent), agent.ask("/recent")["rows"]) == (set(), [])
        assert len(agent.ask("/recent")["waiting"]) == 1

        agent.run_job("hourly", edited)
        (row,) = until(lambda: agent.ask("/recent")["rows"], "the next job's result")
        assert (row[COLUMNS.index("failing")], row[COLUMNS.index("reason")]) == (3, "refused")
        assert (agent.metric("probe_success"), agent.metric(NOT_AFTER)) == (0, None)

        kubernetes.maps.pop("mesh-probe-schedule-jobs")
        until(lambda: agent.metric("probe_success") is None, "the deleted entry is gone")


def test_own_certificate_is_from_mesh(tmp_path: Path, kubernetes: FakeKubernetes, consul: FakeConsul) -> None:
    with Agent(tmp_path, kubernetes, consul).running() as agent:
        until(lambda: agent.metric("meshkit_tls_cert_from_mesh", 'probe="identity"') == 1, "the metric")


@pytest.mark.parametrize(("verify", "points"), [("mesh", 1), ("system", 0)])
def test_certificate_of_sidecar_is_from_mesh(verify: str, points: int) -> None:
    live = LiveResults("aks")
    live.set_schedule(create_schedule([Probe("p", SERIES, TlsTarget("127.0.0.1", 1, verify=verify)).as_json()]))
    live.add([Summary(SERIES, 1.0, 0.2, {"ok": 1}, certificate=(1.0, 2.0))])
    (family,) = (each for each in live.list_families(3.0) if each.name == "meshkit_tls_cert_from_mesh")
    assert len(family.points) == points


def read_job(*reasons: dict[str, int]) -> LiveResults:
    """Return the results of an hourly CronJob of an earlier release, whose jobs began at hour 1, 2 and so on."""
    summaries = [Summary(SERIES, hour * HOUR, 20.0, each) for hour, each in enumerate(reasons, 1)]
    item = append_results({}, "results", agent_config.ConfigMapSource("consul"), summaries) if summaries else {}
    live = LiveResults("aks")
    live.jobs = [Job([probe("p", 1) | {"expect": ["reachable"]}], HOUR, item, known_at=0.0)]
    return live


def list_unmet(live: LiveResults, hour: float) -> list[tuple[str, float]]:
    return [(state.expectation, state.since) for state in live.list_states(hour * HOUR) if not state.is_met]


@pytest.mark.parametrize(
    ("jobs", "unmet"),
    [
        pytest.param([{"ok": 20}, {"ok": 19, "reset": 1}], [], id="one failure"),
        pytest.param([{"ok": 20}, {"ok": 18, "reset": 2}], [("reachable", 2 * HOUR)], id="two failures"),
        pytest.param([{"reset": 20}, {"ok": 20}], [], id="repaired"),
        pytest.param([{"ok": 1}, {"reset": 1}], [], id="one job with one probe"),
        pytest.param([{"reset": 1}, {"reset": 1}], [("reachable", HOUR)], id="two jobs with one probe"),
    ],
)
def test_cron_job_needs_two_failures(jobs: list[dict[str, int]], unmet: list[tuple[str, float]]) -> None:
    assert list_unmet(read_job(*jobs), hour=2.5) == unmet


@pytest.mark.parametrize("jobs", [[], [{"no_identity": 20}] * 2], ids=["no job ran", "no job could probe"])
def test_cron_job_without_usable_results_is_late(jobs: list[dict[str, int]]) -> None:
    assert list_unmet(read_job(*jobs), hour=2) == []
    assert list_unmet(read_job(*jobs), hour=2.5) == [("has results", 2 * HOUR + 300)]


def test_series_of_agent_and_cron_job_occurs_once() -> None:
    live = read_job({"reset": 20})
    live.set_schedule(create_schedule([probe("other", 1) | {"expect": ["reachable"]}]))
    live.add([Summary(SERIES, time.time(), 0.2, {"ok": 1})])
    assert len(live.list_rows()) == 1
    assert list_unmet(live, hour=1.5) == [("reachable", HOUR)]
    for family in live.list_families(HOUR):
        assert len({json.dumps(labels) for labels, _ in family.points}) == len(family.points)
