"""Import 2,000 targets that share ten modules, and run them in a real cluster."""

import json

import pytest
import yaml
from federation.mesh import wait_for
from lab_clusters import FIRST
from probes.seen import results

from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR

pytestmark = pytest.mark.lab

TARGETS = 2000
MODULES = 10


def write_files(folder):
    """Write modules for the agent's own page, of which only the last one fails."""
    patterns = [f'.*"source".*|{number}th' for number in range(MODULES - 1)] + ["^absent"]
    modules = {
        f"m{number}": {"prober": "http", "http": {"fail_if_body_not_matches_regexp": [pattern]}}
        for number, pattern in enumerate(patterns)
    }
    url = f"127.0.0.1:{AGENT_PORT}/health"
    jobs = [
        {
            "job_name": name,
            "metrics_path": "/probe",
            "params": {"module": [name]},
            "static_configs": [{"targets": [f"{url}?{name}-{number}" for number in range(TARGETS // MODULES)]}],
            "relabel_configs": [{"source_labels": ["__address__"], "target_label": "__param_target"}],
        }
        for name in modules
    ]
    (folder / "blackbox.yml").write_text(json.dumps({"modules": modules}))
    (folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": jobs}))
    return str(folder / "blackbox.yml"), str(folder / "prometheus.yml")


def test_imported_targets_run_in_one_schedule(federated, tmp_path):
    file = tmp_path / "probes.yaml"
    file.write_text(federated.meshkit("probe", "import", *write_files(tmp_path)).stdout)

    def list_own():
        series = results(federated).document["series"]
        return [each for each in series if each["from"] == FIRST and each["to"].startswith("127-")]

    federated.meshkit("probe", "schedule", "-f", str(file), "--yes")
    try:
        wait_for(lambda: len(list_own()) == TARGETS, "a result for each target")
        failing = {each["to"] for each in list_own() if "ok" not in each["reasons"]}
        assert failing == {
            each["name"] for each in yaml.safe_load(file.read_text())["probes"] if "?m9-" in each["http"]["url"]
        }
        listed = json.loads(federated.meshkit("probe", "schedule", "list", "-o", "json").stdout)
        assert len(listed[FIRST]) == TARGETS
        pods = json.loads(federated.kubectl(FIRST, "get", "pods", "-l", PROBE_SELECTOR, "-o", "json"))["items"]
        assert {each["restartCount"] for pod in pods for each in pod["status"]["containerStatuses"]} == {0}
    finally:
        federated.meshkit("probe", "schedule", "delete", "--yes")
