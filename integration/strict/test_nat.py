"""Test meshkit behind the strict profile's NAT, which gives each node 64 ports for another cluster.

The tests continue each other. pytest's option -rP shows how many ports each step takes.
"""

import json
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
from federation.mesh import wait_for
from lab_clusters import FIRST, PAIR, SECOND

from meshkit.lab import cluster_registry, lab_network
from meshkit.lab.lab_processes import run
from meshkit.lab.strict import strict_profile
from meshkit.lab.traffic import cloud_rules

pytestmark = pytest.mark.lab

EXAMPLES = Path(__file__).parents[2] / "docs" / "guides" / "examples"
EXPOSED = (f"{FIRST}/shop", f"{SECOND}/shop/backend")
PROBES = (f"{FIRST}/mesh-probe-{FIRST}", f"{SECOND}/mesh-probe-{SECOND}")
ROOM = 48
"""The most ports that may be in use after a step. The rest is for the users."""

CALLERS = ("shop", *(f"team-{number}" for number in range(1, 10)))
SMALL_PROXIES = ("cpu=10m", "agentCpu=10m")
"""Twenty proxies fit on a node with two cores only with these requests, and without the profile's minimum."""

WATCH_S = 200
"""Longer than the NAT holds a closed connection's port, so that the count includes the renewed connections."""

CALL = "import urllib.request; print(urllib.request.urlopen('http://common:8080', timeout=20).status)"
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


@pytest.fixture
def callers(clusters):
    """Yield ten namespaces of the first cluster that can call the backend as ``common``."""
    frontend = (EXAMPLES / "frontend.yaml").read_text()
    others = {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": CALLERS[1:]}
    try:
        limit_minimum_requests(clusters, {"namespaceSelector": {"matchExpressions": [others]}})
        for name in CALLERS[1:]:
            clusters.kubectl(FIRST, "apply", "-f", "-", text=frontend.replace("shop", name))
            clusters.kubectl(FIRST, "label", "namespace", name, "meshkit.dev/lab-excluded=true")
        # Otherwise, expose would replace the serving proxies while the new ones connect to them.
        clusters.meshkit(
            "expose", "proxies", *(f"{name}/shop" for name in PAIR), *(f"--set={each}" for each in SMALL_PROXIES)
        )
        with counted("expose to ten namespaces"):
            settings = (f"--proxy-setting={each}" for each in SMALL_PROXIES)
            targets = (f"--to={FIRST}/{name}" for name in CALLERS)
            clusters.meshkit("expose", EXPOSED[1], "--as", "common", *targets, *settings)
        yield CALLERS
    finally:
        clusters.meshkit("expose", "delete", "common", "--yes", check=False)  # expose may have failed
        clusters.kubectl(FIRST, "delete", "namespace", *CALLERS[1:], "--ignore-not-found")
        limit_minimum_requests(clusters, None)


def limit_minimum_requests(lab, resources):
    """Choose the resources of the first cluster whose requests the profile raises. None stands for all."""
    patch = json.dumps({"spec": {"matchResources": resources}})
    lab.kubectl(FIRST, "patch", "mutatingadmissionpolicybinding", "lab-requests", "--type=merge", "-p", patch)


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


def test_idle_mesh_with_ten_calling_namespaces_fits(clusters, callers):
    free_ports()
    counts = []
    deadline = time.monotonic() + WATCH_S
    while time.monotonic() < deadline:
        time.sleep(5)
        counts.append(max(count_ports()))
    sys.stdout.write(f"{counts} ports of an idle mesh\n")
    assert max(counts) < strict_profile.get_nat().ports

    for name in callers:
        assert clusters.kubectl(FIRST, "-n", name, "exec", "deploy/frontend", "--", "python3", "-c", CALL) == "200\n"
    sys.stdout.write(f"{count_ports()} ports after a call from each namespace\n")


def test_cut_link_is_not_taken_for_exhausted_ports(clusters):
    clusters.meshkit("lab", "cut", *PAIR)
    try:
        assert get_code(trace(clusters, EXPOSED)) == "link_cut"
    finally:
        clusters.meshkit("lab", "heal", *PAIR)
