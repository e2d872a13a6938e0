"""Test the keeper's alerting rules with promtool."""

import re
import subprocess

import yaml

from charts.rendering import CHARTS
from linux_only import require_programs

RULES = (CHARTS / "mesh-probe" / "files" / "keeper-rules.yaml").read_text()
DAY_S = 86400
FAILING = 'meshkit_keeper_task_failing{src_cluster="aks",task="renewal"}'
LAST = 'meshkit_keeper_certificates_end_timestamp_seconds{src_cluster="aks"}'
SERVED = 'meshkit_keeper_served_certificate_end_timestamp_seconds{src_cluster="aks"}'
ROOT = 'meshkit_keeper_mesh_ca_end_timestamp_seconds{src_cluster="aks"}'
DNS = 'meshkit_keeper_dns_up{src_cluster="aks"}'
HEALTHY = {DNS: 1, FAILING: 0, LAST: 45 * DAY_S, SERVED: 45 * DAY_S, ROOT: 45 * DAY_S}
CASES = [
    (HEALTHY, []),
    (HEALTHY | {LAST: 42 * DAY_S}, ["MeshServerCertificateEnding"]),
    (HEALTHY | {SERVED: 42 * DAY_S}, ["MeshServerCertificateEnding"]),
    (HEALTHY | {ROOT: 42 * DAY_S}, ["MeshRootCaEnding"]),
    (HEALTHY | {FAILING: 1}, ["MeshKeeperFailing", "MeshRenewalStopped"]),
    (HEALTHY | {DNS: 0}, ["MeshDnsForwardingDown"]),
    ({}, ["MeshKeeperAbsent", "MeshRenewalStopped"]),
]


def create_test(metrics, alerts):
    samples = [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts]
    query = 'group by (alertname) (ALERTS{alertstate="firing", src_cluster="aks"})'
    return {
        "interval": "1h",
        "input_series": [{"series": series, "values": f"{value}x25"} for series, value in metrics.items()],
        "promql_expr_test": [{"expr": query, "eval_time": "25h", "exp_samples": samples}],
    }


def test_each_rule_fires_as_expected(tmp_path):
    require_programs("promtool")
    settings = {"down": "2m", "source": "aks", "keeper": "1"}
    (tmp_path / "rules.yaml").write_text(re.sub(r"@(\w+)@", lambda found: settings[found[1]], RULES))
    cases = {"rule_files": ["rules.yaml"], "evaluation_interval": "1h", "tests": [create_test(*each) for each in CASES]}
    (tmp_path / "cases.yaml").write_text(yaml.safe_dump(cases))

    command = ["promtool", "test", "rules", "cases.yaml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert {alert for _, alerts in CASES for alert in alerts} == set(re.findall(r"alert: (\w+)", RULES))
