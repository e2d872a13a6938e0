"""Repeat some of the scripts of integration/datapath across the lab's link, with Consul's gateways."""

import json
from pathlib import Path

import pytest
from datapath.sockets import Server
from datapath.test_tcp_scripts import play_through
from expose.apps import CALLING, RESTRICTED, SERVING
from expose.mesh_pods import find_relay_bugs
from expose.scripts_program import PORT, create_lab_script
from federation.mesh import wait_for
from lab_clusters import pod

from meshkit.lab import lab_images

pytestmark = pytest.mark.lab
SEEDS = 30
PROGRAM = "PYTHONPATH=/program python3 -u /program/datapath/scripts_program.py"
FILES = ("datapath/sockets.py", "datapath/tcp_scripts.py", "expose/scripts_program.py")


def create_objects(script):
    data = {Path(name).name: (Path(__file__).parents[1] / name).read_text() for name in FILES}
    container = {
        "image": lab_images.PYTHON,
        "securityContext": RESTRICTED | {"runAsUser": 100},
        "workingDir": "/tmp",  # noqa: S108 - in the pod
        "volumeMounts": [{"name": "program", "mountPath": "/program/datapath"}],
    }
    player = pod("scripts", script, container=container)
    player["spec"]["volumes"] = [{"name": "program", "configMap": {"name": "scripts"}}]
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "scripts"}, "data": data}, player


def expose_scripts(store):
    """Start the server in the far datacenter, and the client's pod in the near one."""
    spec = {"selector": {"app": "scripts"}, "ports": [{"port": PORT}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "scripts"}, "spec": spec}
    store.apply(store.far, SERVING, *create_objects(PROGRAM), service)
    store.apply(store.near, CALLING, *create_objects("sleep 9999"))
    store.expose("scripts", only_far=True)


def run_client(store, seeds):
    return store.run(f"{PROGRAM} scripts.{CALLING} {seeds.start} {seeds.stop}", name="scripts").splitlines()


def read_server(store):
    return store.kubectl(store.far, SERVING, "logs", "scripts").splitlines()


def test_ends_observe_what_they_do_on_a_direct_connection(store):
    expose_scripts(store)
    compare_with_direct(client=run_client(store, range(SEEDS)), read_server=lambda: read_server(store))
    assert find_relay_bugs(store.lab) == []


def play_directly(seeds):
    """Return what both ends of each script observe on loopback."""
    with Server() as server:
        return play_through({seed: create_lab_script(seed) for seed in seeds}, server, server.port)


def compare_with_direct(client, read_server, seeds=range(SEEDS)):
    """Assert that the lines of both ends equal what the same scripts observe on loopback."""
    direct = play_directly(seeds)
    assert len(client) == len(seeds), client
    assert find_differences(client, {seed: ends[0] for seed, ends in direct.items()}) == {}
    wait_for(lambda: len(read_server()) >= len(seeds), "the server's observations")
    assert len(read_server()) == len(seeds)
    assert find_differences(read_server(), {seed: ends[1] for seed, ends in direct.items()}) == {}


def find_differences(lines, expected):
    """Return the observed and the expected values of the seeds at which one end differs."""
    observed = {seed: tuple(received) for seed, received in map(json.loads, lines)}
    return {seed: (observed.get(seed), each) for seed, each in expected.items() if observed.get(seed) != each}
