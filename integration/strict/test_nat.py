"""Test meshkit behind the strict profile's NAT, which gives each node 64 ports for another cluster.

The tests continue each other. pytest's option -rP shows how many ports each step takes.
"""

import json
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from federation.mesh import wait_for
from lab_clusters import FIRST, PAIR, SECOND

from meshkit.lab import cluster_registry, lab_network
from meshkit.lab.lab_processes import run
from meshkit.lab.traffic import cloud_rules

pytestmark = pytest.mark.lab

EXAMPLES = Path(__file__).parents[2] / "docs" / "guides" / "examples"
EXPOSED = (f"{FIRST}/shop", f"{SECOND}/shop/backend")
PROBES = (f"{FIRST}/mesh-probe-{FIRST}", f"{SECOND}/mesh-probe-{SECOND}")
ROOM = 48
"""The most ports that may be in use after a step. The rest is for the users."""

CONNECT = """
import socket, time
held = [socket.create_connection(("raw", 8080)) for _ in range(80)]
time.sleep(5)
"""


@pytest.fixture(scope="module")
def clusters(unfederated, strict):
    """Yield strict clusters in which the first one can call the second one's backend."""
    for name, file in ((FIRST, "frontend.yaml"), (SECOND, "backend.yaml")):
        strict.kubectl(name, "apply", "-f", str(EXAMPLES / file))
        strict.kubectl(name, "create", "namespace", "consul", check=False)
        strict.kubectl(name, "label", "namespace", "shop", "consul", "meshkit.dev/lab-excluded=true")
    with counted("federate and expose"):
        strict.meshkit("federate", *PAIR, "--chart", "light", "--yes")
        for name in PAIR:
            strict.kubectl(name, "-n", "shop", "wait", "deploy", "--all", "--for=condition=Available", "--timeout=5m")
        strict.meshkit("expose", EXPOSED[1], "--to", EXPOSED[0])
    yield strict
    unfederated.destroy()
    for name in PAIR:
        strict.kubectl(name, "delete", "namespace", "shop", "consul", "--ignore-not-found")


def list_nodes():
    return [cluster_registry.find(name).nodes[0] for name in PAIR]


def count_ports():
    """Return the used ports of each cluster's node."""
    return [max(cloud_rules.count_used_ports(node).values(), default=0) for node in list_nodes()]


def free_ports():
    """Free the ports of closed connections, instead of waiting for two minutes. Open ones take theirs again."""
    for node in list_nodes():
        run(*lab_network.enter(node), "nft", "flush", "set", "ip", f"meshkit_{cloud_rules.NAT_TABLE}", "used_ports")


@contextmanager
def counted(step):
    free_ports()
    yield
    sys.stdout.write(f"{count_ports()} ports after {step}\n")


def trace(lab, ends):
    found = json.loads(lab.meshkit("trace", *ends, "-o", "json", check=False).stdout)
    sys.stdout.write(f"{found['verdict']}: {found['cause']}\n")
    return found


def get_code(found):
    return found["cause"] and found["cause"]["code"]


def test_five_traces_of_exposure_leave_room(clusters):
    with counted("five traces"):
        verdicts = [trace(clusters, EXPOSED)["verdict"] for _ in range(5)]
    assert verdicts == ["healthy"] * 5
    assert max(count_ports()) <= ROOM


def test_three_traces_between_sidecars_leave_room(clusters):
    with counted("three traces"):
        found = [trace(clusters, PROBES) for _ in range(3)]
    assert not [each for each in found if each["first_broken"] == "network"]
    assert max(count_ports()) <= ROOM


def test_two_matrices_leave_room(clusters):
    with counted("two matrices"):
        for _ in range(2):
            clusters.meshkit("probe", "matrix")
    assert max(count_ports()) <= ROOM


def test_trace_finds_packet_loss_with_few_connections(clusters):
    try:
        clusters.meshkit("lab", "link", *PAIR, "--loss", "5%")
        with counted("a trace of a lossy link"):
            found = trace(clusters, EXPOSED)
    finally:
        clusters.meshkit("lab", "link", *PAIR, "--loss", "0%")
    assert get_code(found) == "packet_loss"
    assert max(count_ports()) <= ROOM


def test_trace_names_ports_that_closed_connections_hold(clusters):
    clusters.meshkit("expose", EXPOSED[1], "--to", EXPOSED[0], "--as", "raw", "--protocol", "8080=tcp")
    try:
        with counted("80 connections of a user"):
            clusters.kubectl(FIRST, "-n", "shop", "exec", "deploy/frontend", "--", "python3", "-c", CONNECT)
        found = [trace(clusters, ends) for ends in (EXPOSED, PROBES)]
    finally:
        free_ports()
    assert list(map(get_code, found)) == ["nat_ports_exhausted"] * 2
    assert f"lab up {FIRST} --no-strict" in found[0]["cause"]["fix"]
    wait_for(lambda: trace(clusters, EXPOSED)["verdict"] == "healthy", "a healthy path")


def test_replacement_of_gateways_leaves_room(clusters):
    with counted("rotate tokens"):
        clusters.meshkit("rotate", "tokens", "--yes")
    assert max(count_ports()) <= ROOM


def test_cut_link_is_not_taken_for_exhausted_ports(clusters):
    clusters.meshkit("lab", "cut", *PAIR)
    try:
        assert get_code(trace(clusters, EXPOSED)) == "link_cut"
    finally:
        clusters.meshkit("lab", "heal", *PAIR)
