"""Test the alerting rules and the Grafana dashboard with Prometheus' own tools."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from time import time
from typing import Any

import pytest
import yaml

from charts.rendering import CHARTS
from linux_only import require_programs
from meshkit.base.pod import prometheus
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.nodes.node_results import LOST
from meshkit.probes.pod import peer_results
from meshkit.probes.pod.agent_metrics import Metrics
from meshkit.probes.probe_report import TargetStatus
from meshkit.probes.reasons import INCONCLUSIVE, OK, PROBER_FAULTS
from meshkit.probes.sample import Sample, Series
from meshkit.services.expose.pod import traffic_counters
from meshkit.services.expose.pod.proxy_names import COUNTERS

CHART = CHARTS / "mesh-probe"
TESTS = Path(__file__).with_name("rules_test.yaml")
METRIC = re.compile(r"\b(?:meshkit|probe)_[a-z_]+\b")
SUFFIX = re.compile(r"_(?:bucket|sum|count)$")
OWN_LABELS = {"alertname", "severity"}
ADDRESS = re.compile(r"\b\d{1,3}(?:\.\d{1,3}){3}\b|://")


@pytest.fixture(scope="module")
def rules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Write the chart's alerting rules with the default thresholds to a file, and return its path."""
    text = (CHART / "files" / "rules.yaml").read_text().replace("@source@", "aks")
    thresholds = yaml.safe_load((CHART / "values.yaml").read_text())["monitoring"]["thresholds"]
    for name, value in thresholds.items():
        text = text.replace(f"@{name}@", str(value))
    path = tmp_path_factory.mktemp("rules") / "rules.yaml"
    path.write_text(text)
    return path


def promtool(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    require_programs("promtool")
    return subprocess.run(["promtool", *arguments], cwd=folder, capture_output=True, text=True, check=False)


def test_prometheus_accepts_rules(rules: Path) -> None:
    done = promtool(rules.parent, "check", "rules", "--lint-fatal", rules.name)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "16 rules found" in done.stdout


def test_rules_fire_as_expected(rules: Path) -> None:
    # promtool test rules runs the cases in rules_test.yaml.
    (rules.parent / TESTS.name).write_text(TESTS.read_text())

    done = promtool(rules.parent, "test", "rules", TESTS.name)

    assert done.returncode == 0, done.stdout + done.stderr


def test_rule_for_prober_faults_has_all_reasons(rules: Path) -> None:
    named = re.findall(r'(?<!untested{)reason[!=]~"([^"]+)"', rules.read_text())

    assert len(named) == 14
    assert {frozenset(reasons.split("|")) for reasons in named} == {PROBER_FAULTS, INCONCLUSIVE}


def test_rule_for_lost_nodes_has_all_reasons(rules: Path) -> None:
    (named,) = re.findall(r'untested{reason=~"([^"]+)"', rules.read_text())

    assert set(named.split("|")) == LOST


def test_each_rule_has_a_case_in_which_it_fires(rules: Path) -> None:
    tested = {
        case["alertname"]
        for group in yaml.safe_load(TESTS.read_text())["tests"]
        for case in group["alert_rule_test"]
        if case.get("exp_alerts")
    }

    assert tested == {rule["alert"] for rule in _rules(rules)}


def test_all_thresholds_have_values(rules: Path) -> None:
    assert re.findall(r"@\w+@", rules.read_text()) == []


def test_rules_use_existing_metrics(rules: Path) -> None:
    asked = {SUFFIX.sub("", name) for rule in _rules(rules) for name in METRIC.findall(rule["expr"])}

    assert asked - _exposed() == set()


def test_dashboard_uses_existing_metrics() -> None:
    """Each panel of the dashboard has a query, and all queries use metrics that exist."""
    dashboard = json.loads((CHART / "files" / "dashboard.json").read_text())
    asked = set()
    for panel in (each for each in dashboard["panels"] if each["type"] != "row"):
        assert panel["targets"], panel["title"]
        for target in panel["targets"]:
            names = METRIC.findall(target["expr"])
            # integration/federation/test_metrics.py runs the queries for the metrics of Consul and Envoy.
            assert names or "consul_" in target["expr"], target["expr"]
            asked |= {SUFFIX.sub("", name) for name in names}
    for variable in dashboard["templating"]["list"]:
        asked |= set(METRIC.findall(json.dumps(variable.get("query", ""))))

    assert asked - _exposed() - _find_proxy_metrics() == set()


def test_prometheus_accepts_queries_of_dashboard(tmp_path: Path) -> None:
    # The dashboard's queries are checked as recording rules, after Grafana's variables have been replaced.
    dashboard = json.loads((CHART / "files" / "dashboard.json").read_text())
    targets = (target for panel in dashboard["panels"] for target in panel.get("targets", ()))
    queries = [target["expr"].replace("$__rate_interval", "5m") for target in targets]
    rules = [{"record": f"panel:{place}", "expr": query} for place, query in enumerate(queries)]
    (tmp_path / "queries.yaml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))

    done = promtool(tmp_path, "check", "rules", "queries.yaml")

    assert done.returncode == 0, done.stdout + done.stderr


def test_queries_select_metrics_by_exact_names() -> None:
    """Google's managed Prometheus rejects other selectors. Only names with the trust domain can't be listed."""
    dashboard = json.loads((CHART / "files" / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    for path in CHARTS.glob("*/files/*rules.yaml"):
        groups = yaml.safe_load(path.read_text().replace("@", ""))["groups"]
        queries += [rule["expr"] for group in groups for rule in group["rules"]]

    nameless = [matcher for query in queries for matcher in re.findall(r"(?<![\w$]){([^,}]*)", query)]

    assert nameless == ['__name__=~"envoy_cluster_.+_upstream_(cx|rq_pending)_overflow"'] * 2


def test_pattern_finds_metrics() -> None:
    # If the pattern matched nothing, test_dashboard_uses_existing_metrics would not check any metric.
    assert METRIC.findall('rate(meshkit_probes_total{result="x"}[5m])') == ["meshkit_probes_total"]


def test_metric_labels_contain_no_addresses() -> None:
    # Each address would create a new time series. Addresses are only in the probe results.
    text = prometheus.format_metrics([*_metrics().families()])

    assert "aks" in text
    assert ADDRESS.search(text) is None


def _rules(path: Path) -> Iterator[dict[str, Any]]:
    for group in yaml.safe_load(path.read_text())["groups"]:
        yield from group["rules"]


def _metrics() -> Metrics:
    """Return metrics after a successful probe with a certificate, addresses and a URL."""
    metrics = Metrics("aks")
    series = Series("aks", "eks", "mesh-probe-eks", "network")
    summary = Summary(series, time(), 0.2)
    summary.add(
        Sample(
            OK,
            phases={"connect": 0.1},
            rtt_s=0.1,
            rtt_source="kernel",
            certificate=(time(), time() + 60),
            answers=("192.0.2.7",),
        )
    )
    metrics.add([summary])
    return metrics


def _find_proxy_metrics() -> set[str]:
    """Return the names of all metrics of an exposure's proxy."""
    source = "".join(path.read_text() for path in Path(traffic_counters.__file__).parent.glob("*.py"))
    return {
        *(f"{traffic_counters.PREFIX}{key}_total" for key in COUNTERS),
        *(f"{traffic_counters.PREFIX}{key}" for key in traffic_counters.GAUGES),
        *re.findall(r'"(meshkit_[a-z_]+)"', source),
    }


def _exposed() -> set[str]:
    """Return the names of all metrics of an agent."""
    status = TargetStatus("eks", "mesh-probe-eks", "network", "up", ())
    families = [*_metrics().families(), *peer_results.families("aks", [status], "")]
    files = ("agent_daemon.py", "live_results.py", "agent_metrics.py", "node_collector.py")
    daemon = "".join(Path(peer_results.__file__).with_name(name).read_text() for name in files)
    return {family.name for family in families} | set(re.findall(r'"(meshkit_[a-z_]+)"', daemon))
