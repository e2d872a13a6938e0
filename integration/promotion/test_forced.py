"""Lose the primary of three clusters, promote a survivor, and let the former primary return.

The tests share one federation, and run in this order. scripts/bench-rotate measures the time without service.
"""

import json
import shutil
import sys
import time

import pytest
from bench.lost_cluster import create_kubeconfig
from expose.apps import SERVING
from lab_clusters import FIRST, SECOND, THIRD
from promotion.world import HTTP, TCP, create_route, open_world, read_roles

pytestmark = pytest.mark.lab

OLD = FIRST
NEW = SECOND
SURVIVORS = (SECOND, THIRD)


@pytest.fixture(scope="module")
def world(unfederated, third, tmp_path_factory):
    with open_world(unfederated, tmp_path_factory.mktemp("forced")) as made:
        unfederated.federate(third, "--service-exports")
        made.use_single_proxies(OLD, *SURVIVORS)
        made.install(OLD, *SURVIVORS)
        made.export(*SURVIVORS)
        yield made
        change_links(made, "heal")  # after a failed test


@pytest.fixture(scope="module")
def teammate(world):
    """Return the federation with a copy of the state directory from before the promotion."""
    return world.mesh.elsewhere(shutil.copytree(world.lab.state, world.folder / "teammate"))


@pytest.fixture(scope="module")
def without_old(world):
    """Yield the federation with a kubeconfig that can't reach the API server of the old primary."""
    with create_kubeconfig(world.lab.kubeconfig, OLD) as kubeconfig:
        yield world.mesh.elsewhere(world.lab.state, kubeconfig)


def change_links(world, action):
    for name in SURVIVORS:
        world.lab.meshkit("lab", action, OLD, name)


def find_problems(mesh, code):
    return [each for each in mesh.status()["problems"] if each["code"] == code]


def read_generations(world):
    """Return the generation of each workload in the survivors' namespaces of Consul and the applications."""
    return {
        (name, namespace, each["metadata"]["name"]): each["metadata"]["generation"]
        for name in SURVIVORS
        for namespace in ("consul", SERVING)
        for each in world.lab.get(name, "-n", namespace, "statefulsets,deployments")["items"]
    }


@pytest.mark.usefixtures("teammate")
def test_forced_promotion_is_refused_while_primary_answers(world, without_old):
    """First the primary's API server answers, and then only its Consul."""
    for mesh in (world.mesh, without_old):
        refused = mesh.meshkit("promote", NEW, "--unreachable", "--yes", check=False)
        assert refused.returncode
        assert OLD in refused.stderr
    world.assert_settled(OLD)


@pytest.mark.usefixtures("teammate")
def test_survivors_recover_after_forced_promotion(world, without_old):
    since = time.time()
    world.forget(OLD)
    change_links(world, "cut")

    without_old.meshkit("promote", NEW, "--unreachable", "--yes")

    world.clients.wait_until_working()
    outages = world.clients.list_outages(since)
    sys.stdout.write("\n".join(["outages between the survivors:", *(outages or ["none"]), ""]))
    world.wait_for_sidecars()
    world.clients.assert_no_intrusion(since)
    assert read_roles(without_old) == {NEW: True, THIRD: False}


def test_former_primary_and_old_state_directory_change_nothing(world, teammate):
    commands = [
        ("federate", "--yes"),
        ("expose", f"{THIRD}/{SERVING}/servers", f"--to={NEW}", "--as=unwanted", "--yes"),
        ("leave", NEW, "--yes"),
    ]
    before = read_generations(world)
    with world.without_failures():
        change_links(world, "heal")
        for command in commands:
            refused = teammate.meshkit(*command, check=False)
            assert refused.returncode, command
            assert f"meshkit promote {NEW}" in refused.stderr
        assert find_problems(teammate, "primary_differs")
    assert read_generations(world) == before
    assert "unwanted" not in world.lab.kubectl(NEW, "-n", SERVING, "get", "services")
    assert read_roles(world.mesh) == {NEW: True, THIRD: False}


def test_teammate_follows_with_promote(world, teammate):
    before = read_generations(world)
    teammate.meshkit("promote", NEW, "--yes")
    assert read_roles(teammate) == {NEW: True, THIRD: False}
    assert find_problems(teammate, "primary_differs") == []
    assert read_generations(world) == before


def test_former_primary_rejoins_as_status_says(world):
    (warning,) = find_problems(world.mesh, "former_primary_left")
    assert f"meshkit leave {OLD}" in json.dumps(warning)
    assert f"meshkit federate {OLD}" in json.dumps(warning)

    with world.clients.without_failures():
        world.mesh.meshkit("leave", OLD, "--yes")
        world.mesh.meshkit("federate", OLD)
        world.add_servers(OLD)
        world.expose(OLD, f"--to={NEW}")
        world.expose(THIRD, f"--to={OLD}")  # expose would fail for NEW, which has the denied caller
        world.schedule_probes()

    world.clients.start([create_route(OLD, THIRD, HTTP), create_route(NEW, OLD, TCP)])
    world.clients.wait_until_working()
    world.wait_for_sidecars()
    assert find_problems(world.mesh, "secrets_leaked")
    world.mesh.meshkit("rotate", "ca", "gossip-key", "tokens", "mesh-ca", "--yes")
    world.assert_settled(NEW)
    assert find_problems(world.mesh, "former_primary_left") == []
