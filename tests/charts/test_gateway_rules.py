"""Test the alerting rules for gateway addresses with promtool."""

import subprocess

import yaml

from charts.rendering import CHARTS
from linux_only import require_programs

ALERTS = {
    "meshkit_gateway_address_outdated": "MeshGatewayAddressOutdated",
    "meshkit_gateway_move_pending": "MeshGatewayAddressOutdated",
    "meshkit_gateway_object_missing": "MeshGatewayObjectMissing",
}
FIRED = 'group by (alertname) (max_over_time(ALERTS{alertstate="firing", severity="critical"}[10m]))'


def create_test(metric, values, *alerts):
    samples = [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts]
    return {
        "interval": "1m",
        "input_series": [{"series": f'{metric}{{src_cluster="aks"}}', "values": values}],
        "promql_expr_test": [{"expr": FIRED, "eval_time": "6m", "exp_samples": samples}],
    }


def test_rules_fire_only_if_the_keeper_does_not_repair_in_time(tmp_path):
    require_programs("promtool")
    lasting = [create_test(metric, "1x6", alert) for metric, alert in ALERTS.items()]
    repaired = [create_test(metric, "1x4 0 0") for metric in ALERTS]
    rules = CHARTS / "mesh-probe" / "files" / "gateway-rules.yaml"
    cases = tmp_path / "cases.yaml"
    cases.write_text(yaml.safe_dump({"rule_files": [str(rules)], "tests": lasting + repaired}))

    done = subprocess.run(["promtool", "test", "rules", cases], capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
