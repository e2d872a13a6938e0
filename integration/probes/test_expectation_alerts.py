"""Test that a real Prometheus alerts on the expectations of an agent on loopback, and of its CronJobs."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml
from probes.scraper import start_prometheus

from charts.rendering import CHARTS
from linux_only import require_programs
from meshkit.probes.mechanisms.dns import DnsTarget
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe, ProbeTarget
from meshkit.probes.sample import Series
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_dns import answers, server
from probes.pod.agents import Agent, until
from probes.pod.servers import FakeKubernetes, serving

pytestmark = pytest.mark.long

UNMET = "MeshProbeExpectationUnmet"
DOWN = "MeshProbePairDown"


def test_unmet_expectations_page_and_allowed_failures_do_not(tmp_path: Path) -> None:
    require_programs("prometheus")
    kubernetes = FakeKubernetes()
    leaf = Authority().leaf(begin=timedelta(days=-56), end=timedelta(days=44))
    with ExitStack() as stack:
        stack.enter_context(serving(kubernetes, tmp_path))
        dns = stack.enter_context(server(answers("A 192.0.2.99")))
        web = stack.enter_context(responders.tcp(responders.http(b"HTTP/1.1 204 Fine\r\n\r\n")))
        tls = stack.enter_context(responders.tls(server_context(leaf, tmp_path), responders.stay))
        closed = TcpTarget("127.0.0.1", responders.closed_port())
        kubernetes.schedule(
            [
                _probe("name", DnsTarget("shop.example", "A", "127.0.0.1", dns), "resolves to 192.0.2.1"),
                _probe("slow", HttpTarget(f"http://127.0.0.1:{web}/"), "p99<1us"),
                _probe("fast", HttpTarget(f"http://127.0.0.1:{web}/"), "p99<10s"),
                _probe("allowed", closed, "loss<=100%"),
            ]
        )
        hourly = [_probe("hourly", TlsTarget("127.0.0.1", tls, verify="none"), "certificate > 50%")]
        kubernetes.schedule_job("hourly", hourly, every_s=3600.0)
        agent = stack.enter_context(Agent(tmp_path, kubernetes).running())
        agent.run_job("hourly", hourly)
        scraped = {"job_name": "aks", "static_configs": [{"targets": [f"127.0.0.1:{agent.port}"]}]}
        (tmp_path / "prometheus").mkdir()
        prometheus = stack.enter_context(start_prometheus([scraped], _read_rules(), tmp_path / "prometheus"))

        def list_firing(alert: str) -> set[str]:
            return {name for _, _, name in prometheus.firing(alert)}

        until(lambda: list_firing(UNMET) == {"name", "slow", "hourly"}, "three pages", 60)
        until(lambda: list_firing(DOWN) == {"name"}, "a page for the wrong address")
        until(lambda: list_firing("MeshProbeLoss") == {"name"}, "no warning for the allowed failures")
        until(lambda: list_firing("MeshProbeBudgetFastBurn") == {"name"}, "a page for the budget")
        assert prometheus.values('ALERTS{probe!="", team="shop"}')
        assert not prometheus.values('ALERTS{probe!="", team!="shop"}')

        kubernetes.schedule([])
        kubernetes.maps.pop("mesh-probe-schedule-jobs")
        until(lambda: not list_firing(UNMET), "no page")


def _probe(name: str, target: ProbeTarget, expectation: str) -> dict[str, Any]:
    return Probe(
        name, Series("aks", name, name, name), target, interval_s=0.2, expect=(expectation,), labels=(("team", "shop"),)
    ).as_json()


def _read_rules() -> dict[str, Any]:
    """Return the chart's rules, with time ranges of seconds instead of minutes."""
    chart = CHARTS / "mesh-probe"
    values = yaml.safe_load((chart / "values.yaml").read_text())["monitoring"]["thresholds"]
    text = (chart / "files" / "rules.yaml").read_text()
    for name, value in (values | {"source": "aks", "down": "1s", "window": "10s"}).items():
        text = text.replace(f"@{name}@", str(value))
    return dict(yaml.safe_load(text))
