"""Test that an agent serves the metrics and routes of earlier releases."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from meshkit.base.pod import prometheus
from meshkit.probes.pod.agent_metrics import Metrics
from meshkit.probes.pod.run_command import Collector
from meshkit.probes.sample import Sample, Series
from probes.pod.agents import Agent, probe, until
from probes.pod.servers import FakeKubernetes


def test_samples_of_one_window_fall_into_their_own_buckets() -> None:
    collector, metrics = Collector(single=True), Metrics("aks")
    probed: Any = SimpleNamespace(series=Series("aks", "eks", "web", "mesh"))
    for seconds in (0.004, 0.9):
        collector.add(probed, Sample("ok", phases={"tls": seconds}, late_s=seconds))
    metrics.add(collector.close())
    lines = prometheus.format_metrics(metrics.families()).splitlines()
    for name in ("meshkit_probe_duration_seconds_bucket", "meshkit_scheduler_lag_seconds_bucket"):
        counts = {line.split('"')[-2]: line.split()[-1] for line in lines if line.startswith(name)}
        assert [counts[bound] for bound in ("0.0025", "0.005", "0.5", "1.0")] == ["0", "1", "1", "2"]


def test_agent_serves_old_names(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.metric("meshkit_probe_standing", 'standing="up"') == 1, "the target is up")
        assert agent.metric("meshkit_agent_failures_total", 'task="flush"', 'chore="flush"') is not None
        assert agent.metric("meshkit_agent_sick") is not None
        assert agent.metric("meshkit_series_left_out") == agent.metric("meshkit_samples_dropped_total") == 0
        until(lambda: any(each.get("reasons", {}).get("ok") for each in agent.ask("/view")["windows"]), "a view")
        assert "sick" in agent.ask("/view").keys() & agent.ask("/results").keys()
        health = agent.ask("/health")
        assert health["ok"] == health["prober"]["alive"] == health["prober"]["works"]
        assert (health["peers_not_seen"], health["identity_not_after"]) == ({}, None)
