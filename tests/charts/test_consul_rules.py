"""Test the alerting rules for mesh gateways and Consul servers with promtool, as the chart renders them."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import yaml

from charts.rendering import CHARTS, find, meshkit_values, render, with_value
from linux_only import require_programs

RULES = (CHARTS / "mesh-probe" / "files" / "consul-rules.yaml").read_text()
CASES = Path(__file__).with_name("consul_rules_test.yaml").read_text()


def run_cases(folder: Path, cases: str, *, is_enabled: bool) -> None:
    require_programs("promtool")
    monitoring = {"prometheusRule": {"enabled": True}, "consul": {"gateways": is_enabled, "servers": is_enabled}}
    manifests = render("mesh-probe", with_value(meshkit_values("mesh-probe"), "monitoring", monitoring))
    groups = find(manifests, "PrometheusRule", "mesh-probe")["spec"]["groups"]
    own = [group for group in groups if f"- name: {group['name']}\n" in RULES]
    assert len(own) == 2
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": own}))
    (folder / "cases.yaml").write_text(cases)

    command = ["promtool", "test", "rules", "cases.yaml"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def test_rules_fire_as_expected(tmp_path: Path) -> None:
    run_cases(tmp_path, CASES, is_enabled=True)


def test_rules_ignore_missing_metrics_and_other_consul_while_disabled(tmp_path: Path) -> None:
    case = {
        "interval": "1m",
        "input_series": [{"series": "consul_autopilot_healthy", "values": "0x20"}],
        "promql_expr_test": [{"expr": "ALERTS", "eval_time": "10m", "exp_samples": []}],
    }

    run_cases(tmp_path, yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": [case]}), is_enabled=False)


def test_each_rule_has_a_case_in_which_it_fires() -> None:
    assert set(re.findall(r'alertname="(\w+)"', CASES)) == set(re.findall(r"alert: (\w+)", RULES))
