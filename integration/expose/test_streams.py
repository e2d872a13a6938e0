"""Repeat some of the scripts of integration/datapath across the lab's link, with Consul's gateways."""

import json
from pathlib import Path

import pytest
from datapath.sockets import Server
from datapath.tcp_scripts import play
from expose.apps import CALLING, RESTRICTED, SERVING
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
        "volumeMounts": [{"name": "program", "mountPath": "/program/datapath"}],
    }
    player = pod("scripts", script, container=container)
    player["spec"]["volumes"] = [{"name": "program", "configMap": {"name": "scripts"}}]
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "scripts"}, "data": data}, player


def test_ends_observe_what_they_do_on_a_direct_connection(store):
    spec = {"selector": {"app": "scripts"}, "ports": [{"port": PORT}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "scripts"}, "spec": spec}
    store.apply(store.far, SERVING, *create_objects(PROGRAM), service)
    store.apply(store.near, CALLING, *create_objects("sleep 9999"))
    store.expose("scripts", only_far=True)
    compare_with_direct(
        client=store.run(f"{PROGRAM} scripts.{CALLING} {SEEDS}", name="scripts").splitlines(),
        read_server=lambda: store.kubectl(store.far, SERVING, "logs", "scripts").splitlines(),
    )


def compare_with_direct(client, read_server):
    """Assert that the lines of both ends equal what the same scripts observe on loopback."""
    with Server() as server:
        direct = [play(create_lab_script(seed), server.connect(server.port), server.accept()) for seed in range(SEEDS)]
    assert len(client) == SEEDS, client
    wait_for(lambda: len(read_server()) >= SEEDS, "the server's observations")
    for end, lines in enumerate((client, read_server())):
        assert sorted(map(json.loads, lines)) == [[seed, list(each[end])] for seed, each in enumerate(direct)]
