"""Test outages and their coincidences in a real cluster with two nodes and no mesh."""

import json
import subprocess
import time

import pytest
from federation.mesh import wait_for
from lab_clusters import PREFIX, WORKER, open_lab
from outages.world import SHOP, World

from meshkit.lab import toolchain

pytestmark = pytest.mark.lab
NAME = f"{PREFIX}{WORKER}-lone"


@pytest.fixture(scope="module")
def world():
    """Keep all pods on the first node, also those of DNS."""
    with open_lab((), (NAME,), "--nodes=2") as lab:
        made = World(lab, "meshkit-probes")
        lab.kubectl(NAME, "drain", "--ignore-daemonsets", made.clusters[NAME].nodes[1].name)
        made.install()
        yield made


def paste(world, error, value, folder):
    (folder / "FILE").write_text(value)
    environment = world.lab.environment
    environment["PATH"] += f":{toolchain.tool('kubectl').parent}"
    subprocess.run(["sh", "-ec", error.partition("then run: ")[2]], env=environment, cwd=folder, check=True)


def test_hints_repair_missing_and_invalid_secret(world, tmp_path):
    missing = world.schedule(2, "slack", check=False)
    assert (missing.returncode, "Secret probe-webhook does not exist" in missing.stderr) == (2, True)
    paste(world, missing.stderr, "canary", tmp_path)

    invalid = world.schedule(2, "slack", check=False)
    assert (invalid.returncode, "canary" in invalid.stderr) == (2, False)
    assert not world.kube[NAME].list("Deployment", world.namespace)
    paste(world, invalid.stderr, f"http://hook.{SHOP}.svc/\n", tmp_path)

    world.schedule(2, "slack")
    world.probe("schedule", "test")
    assert any(each["text"].startswith("Test: ") for each in world.read_messages(NAME))


def test_outage_lists_restart_rollout_and_lost_node_and_outlasts_schedule(world):
    node = world.clusters[NAME].nodes[1].name
    world.lab.meshkit("lab", "stop", node)
    world.lab.kubectl(NAME, "wait", f"node/{node}", "--for=condition=Ready=Unknown", "--timeout=5m")
    world.lab.kubectl(NAME, "-n", SHOP, "create", "deployment", "other", "--image=localhost/none")
    began = time.time()
    world.set_mode(NAME, "leaking")
    wait_for(lambda: "OOMKilled" in str(world.kube[NAME].list("Pod", SHOP, selector="app=web")), "a killed server")
    world.lab.kubectl(NAME, "-n", SHOP, "label", "pod", "web", "app-")
    wanted = f"node {node} was lost", f"rollout of Deployment {SHOP}/other", f"{SHOP}/web restarted (OOMKilled"
    world.wait_for_outage(began - 2, lambda each: all(part in str(each.coincidences) for part in wanted), "all changes")
    wait_for(lambda: f"Outage: {NAME} → web" in str(world.read_messages(NAME)), "a message")

    traced = world.lab.meshkit("trace", f"{NAME}/{SHOP}/hook", "http://web", "--via=objects", "-o", "json", check=False)
    assert f"{NAME} → web" in str(json.loads(traced.stdout)["recent_outages"])

    world.probe("schedule", "delete", "--yes")
    assert "mesh-probe" not in world.lab.kubectl(NAME, "get", "roles,rolebindings", "-A", "-o", "name")
    assert [each for each in world.read_outages(began - 2) if each.is_cut_off and "OOMKilled" in str(each.coincidences)]
