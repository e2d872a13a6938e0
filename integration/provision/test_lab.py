"""Run the whole journey of ``meshkit up`` and ``down`` with ``cloud: lab``."""

import json
import subprocess
from pathlib import Path

import pytest
import yaml

from meshkit.lab import cluster_registry

pytestmark = [pytest.mark.lab, pytest.mark.slow]
SCRIPT = Path(__file__).parents[2] / "scripts" / "test-clouds"


def test_up_verifies_application_then_changes_nothing_and_down_leaves_nothing(empty, tmp_path):
    file = tmp_path / "mesh.yaml"
    file.write_text(json.dumps({"datacenters": {name: {"cloud": "lab"} for name in empty.names}}))
    command = [SCRIPT, "--yes", "--file", file, "--folder", tmp_path / "run"]
    done = subprocess.run(command, env=empty.environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"in {empty.names[0]} sent a drawing to {empty.names[1]}, which recognized the digit 1" in done.stdout
    assert "passed: the second run changed nothing" in done.stdout
    assert f"{empty.names[0]}: cluster/{empty.names[0]} (with everything in it; can't be undone)" in done.stdout
    assert not {node.name for node in cluster_registry.list_clusters()} & set(empty.names)
    assert list((tmp_path / "run/state").iterdir()) == []
    assert "-up" not in (tmp_path / "run/kubeconfig").read_text()


def test_up_deploys_app_yaml_and_down_keeps_cluster_of_user(empty, tmp_path):
    own, new = empty.names
    files = {
        "mesh.yaml": {"datacenters": {own: {"context": own}, new: {"cloud": "lab"}}, "applications": ["app.yaml"]},
        "app.yaml": {"releases": [{"name": "shop", "namespace": "shop", "chart": "./chart"}]},
        "chart/Chart.yaml": {"apiVersion": "v2", "name": "shop", "version": "1.0.0"},
        "chart/templates/map.yaml": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}},
    }
    (tmp_path / "chart/templates").mkdir(parents=True)
    for name, content in files.items():
        (tmp_path / name).write_text(yaml.safe_dump(content, sort_keys=False))
    options = ("--file", str(tmp_path / "mesh.yaml"), "--yes", "--output", "json")
    empty.meshkit("lab", "up", own)
    empty.meshkit("up", *options)
    assert empty.get(new, "-n", "shop", "configmap/shop")
    assert json.loads(empty.meshkit("up", *options).stdout)["changes"] == []
    empty.meshkit("down", *options)
    assert {node.name for node in cluster_registry.list_clusters()} & {own, new} == {own}
    assert empty.get(own, "-n", "shop", "configmap/shop")
    assert empty.kubectl(own, "get", "namespace/consul", "--ignore-not-found") == ""
