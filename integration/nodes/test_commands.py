"""Test the commands while a node or a zone has no power, and the hints for replicas that are not spread."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from federation.mesh import NAMESPACE, Mesh, wait_for
from lab_clusters import service, web
from pasting import shell

from hint_commands import find_commands
from meshkit.base.kubernetes import get_name, is_ready
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.node_states import get_zone

pytestmark = pytest.mark.lab

SERVING = "shop"
CALLING = "front"
GATEWAYS = "component=mesh-gateway"
PROXIES = "meshkit.dev/proxy=true"
PROBE = "app=mesh-probe,release=mesh-probe"
SERVERS = "component=server"


class Zones(Mesh):
    """A federation whose first cluster has three nodes. Both clusters serve ``web`` to the first one."""

    @property
    def near(self):
        return self.names[0]

    @property
    def far(self):
        return self.names[1]

    def list_nodes(self):
        return {get_name(node): node for node in self.lab.get(self.near, "nodes")["items"]}

    def list_pods(self, selector, namespace=NAMESPACE):
        pods = self.lab.get(self.near, "-n", namespace, "pods", "-l", selector)["items"]
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def locate(self, selector, namespace=NAMESPACE):
        return {get_name(pod): pod["spec"].get("nodeName") for pod in self.list_pods(selector, namespace)}

    def describe(self, node):
        return f"node {node} in zone {get_zone(self.list_nodes()[node])} doesn't respond"

    def wait_for_replacement(self, old, selector, namespace=NAMESPACE):
        """Wait until a pod is gone, and all others are ready."""

        def is_replaced():
            pods = self.lab.get(self.near, "-n", namespace, "pods", "-l", selector)["items"]
            return all(is_ready(pod) and pod["metadata"]["uid"] != old["metadata"]["uid"] for pod in pods)

        wait_for(is_replaced, f"the replacement of {get_name(old)}")

    def move(self, pod, selector, nodes, namespace=NAMESPACE):
        """Replace a pod and its volumes while only these nodes accept pods."""
        others = sorted(self.list_nodes().keys() - nodes)
        volumes = (each.get("persistentVolumeClaim") for each in pod["spec"]["volumes"])
        objects = [*(f"pvc/{each['claimName']}" for each in volumes if each), f"pod/{get_name(pod)}"]
        self.lab.kubectl(self.near, "cordon", *others)
        try:
            self.lab.kubectl(self.near, "-n", namespace, "delete", *objects, "--wait=false")
            self.wait_for_replacement(pod, selector, namespace)
        finally:
            self.lab.kubectl(self.near, "uncordon", *others)

    def find_leader_node(self):
        leader = next(each["name"] for each in self.status()["datacenters"][0]["servers"] if each["leader"])
        return self.locate(SERVERS)[leader]

    def wait_for_not_ready(self, node):
        def is_reported():
            return not any(is_ready(pod) for pod in self.list_pods("app") if pod["spec"].get("nodeName") == node)

        wait_for(is_reported, f"the pods on {node} are not ready")

    @contextmanager
    def started_afterwards(self, place):
        """Start a node or a zone after the ``with`` block, and wait until no check fails without another command."""
        try:
            yield
        finally:
            self.meshkit("lab", "start", place)
        self.wait_for_checks(lambda result: result["verdict"] in ("pass", "warn"))

    def stop_during(self, node, pattern, *arguments):
        """Run meshkit, and stop a node when the output matches the pattern. Return the exit code and the output."""
        command = [str(Path(sys.executable).with_name("meshkit")), "--verbose", *arguments]
        options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "encoding": "utf-8"}
        with subprocess.Popen(command, env=self.lab.environment, **options) as run:
            assert any(re.search(pattern, line) for line in run.stderr), f"meshkit never printed {pattern}"
            self.meshkit("lab", "stop", node)
            rest = run.stderr.read()
        return run.returncode, rest


@pytest.fixture(scope="module")
def mesh(zoned):
    made = Zones(zoned)
    # Servers answer queries about gossip keys only over UDP, which the lab's firewall drops.
    made.meshkit("lab", "up", made.near, "--open-port", "8301/udp", "--open-port", "8302/udp")
    made.federate()
    for name in made.names:
        namespaces = [
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": each}} for each in (SERVING, CALLING)
        ]
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "web"}}
        server = web()
        server["spec"]["serviceAccountName"] = "web"  # Kubernetes creates the default account later
        zoned.apply(name, SERVING, *namespaces, account, server, service("web", "ClusterIP", 80))
    made.meshkit("expose", *(f"{name}/{SERVING}/web" for name in made.names), "--to", f"{made.near}/{CALLING}")
    made.meshkit("allow", f"mesh-probe-{made.near}", f"mesh-probe-{made.far}")
    return made


def run_commands(mesh, drain_options):
    """Run the commands at the same time, so that all of them start before Kubernetes notices a loss."""
    commands = {
        "status": ("status", "-o", "json"),
        "check": ("check", "-o", "json"),
        "mesh": ("trace", f"{mesh.near}/mesh-probe-{mesh.near}", f"{mesh.far}/mesh-probe-{mesh.far}", "-o", "json"),
        "exposed": ("trace", f"{mesh.near}/{CALLING}", f"{mesh.far}/{SERVING}/web", "-o", "json"),
        "drain": ("drain", mesh.near, "--timeout", "2m", *drain_options),
    }
    results = call_each(lambda arguments: mesh.meshkit(*arguments, check=False), commands.values())
    return dict(zip(commands, results, strict=True))


def assert_commands_name(mesh, node, *, is_reported):
    lost = mesh.describe(node)
    # Right after the loss, health checks through the lost gateway can time out. Then no other datacenter is healthy.
    done = run_commands(mesh, () if is_reported else ("--force",))
    for result in done.values():
        print(result.args, result.stdout, result.stderr)  # noqa: T201 - pytest shows it after a failure
    assert done["drain"].returncode == 0
    assert lost in done["drain"].stderr
    assert lost in mesh.meshkit("undrain", mesh.near).stderr

    here = json.loads(done["status"].stdout)["datacenters"][0]
    assert [(each["name"], each["not_ready"]) for each in here["lost_nodes"]] == [(node, is_reported)]
    assert sorted((each["healthy"], each["leader"]) for each in here["servers"]) == [
        (False, False),
        (True, False),
        (True, True),
    ]
    checks = {each["code"]: each for each in json.loads(done["check"].stdout)}
    assert lost in checks["node_not_responding"]["detail"]
    assert checks["server_not_responding"]["verdict"] == "pass"
    for name in ("mesh", "exposed"):
        traced = json.loads(done[name].stdout)
        # Until Kubernetes notices the loss, the test request can vanish on the node. The trace then has no main cause.
        is_undecided = not is_reported and traced["verdict"] == "unknown"
        assert lost in (traced["other_findings"][0] if is_undecided else traced["cause"])["evidence"]


def test_commands_name_lost_zone_of_leader(mesh):
    node = mesh.find_leader_node()
    if node in mesh.locate(PROBE).values():
        mesh.move(mesh.list_pods(PROBE)[0], PROBE, mesh.list_nodes().keys() - {node})
    for selector, namespace in ((GATEWAYS, NAMESPACE), (PROXIES, CALLING)):
        if node not in mesh.locate(selector, namespace).values():
            mesh.move(mesh.list_pods(selector, namespace)[0], selector, {node}, namespace)
    zone = get_zone(mesh.list_nodes()[node])

    with mesh.started_afterwards(zone):
        mesh.meshkit("lab", "stop", zone)
        assert_commands_name(mesh, node, is_reported=False)
        mesh.wait_for_not_ready(node)
        wait_for(lambda: all(link["healthy"] for link in mesh.status()["links"]), "healthy links")
        assert_commands_name(mesh, node, is_reported=True)
        for source, destination in (
            (f"mesh-probe-{mesh.near}", f"mesh-probe-{mesh.far}"),
            (CALLING, f"{SERVING}/web"),
        ):
            done = mesh.meshkit("trace", f"{mesh.near}/{source}", f"{mesh.far}/{destination}", "-o", "json")
            traced = json.loads(done.stdout)
            assert (traced["verdict"], traced["cause"]["code"]) == ("degraded", "node_lost")
        assert node in shell.paste(mesh.lab, next(iter(find_commands(traced["cause"]["fix"])))).stdout


@pytest.mark.parametrize("secret", ["tokens", "gossip-key"])
def test_rotation_finishes_after_return_of_node(mesh, secret):
    node = mesh.find_leader_node()
    lost = mesh.describe(node)
    with mesh.started_afterwards(node):
        code, output = mesh.stop_during(node, r"backup \(about", "rotate", secret, "--yes")
        assert code != 0
        assert lost in output, output
        assert lost in mesh.meshkit("rotate", secret, "--yes", check=False).stderr
        assert any(each["leader"] for each in mesh.status()["datacenters"][0]["servers"])

    mesh.meshkit("rotate", secret, "--yes")
    assert mesh.status()["unfinished_rotations"] == []


def test_federate_restarts_no_server_and_finishes_after_return_of_node(mesh):
    nodes = list(mesh.locate(SERVERS).values())
    node = min(nodes, key=nodes.count)  # the first server with its own node; a rolling restart begins with the last one
    lost = mesh.describe(node)
    change = ("federate", *mesh.names, "--gateways", "3", "--yes")
    with mesh.started_afterwards(node):
        code, output = mesh.stop_during(node, r"preflight", "federate", *mesh.names, "--yes")
        assert code == 0 or lost in output, output  # a run without changes can end before it needs the node
        before = {pod["metadata"]["uid"] for pod in mesh.list_pods(SERVERS)}
        refused = mesh.meshkit(*change, check=False).stderr
        assert lost in refused
        assert "did not update Helm release consul" in refused
        assert {pod["metadata"]["uid"] for pod in mesh.list_pods(SERVERS)} == before

    mesh.meshkit(*change)
    assert len(mesh.list_pods(GATEWAYS)) == 3


@pytest.mark.parametrize(
    ("code", "selector", "namespace"),
    [("replicas_not_spread", PROXIES, CALLING), ("servers_not_spread", SERVERS, NAMESPACE)],
)
def test_pasted_hint_spreads_replicas(mesh, code, selector, namespace):
    def get_result():
        return next(each for each in mesh.checks() if each["code"] == code)

    first, *others = mesh.list_pods(selector, namespace)
    node = first["spec"]["nodeName"]
    for pod in others:
        mesh.move(pod, selector, {node}, namespace)
        mesh.wait_until_healthy()
    result = get_result()
    assert result["verdict"] == "warn"
    assert f"run on node {node}" in result["detail"]

    (command,) = find_commands(result["hint"])
    moved = next(pod for pod in mesh.list_pods(selector, namespace) if f"pod/{get_name(pod)}" in command)
    done = shell.paste(mesh.lab, command)
    assert done.returncode == 0, done.stderr
    mesh.wait_for_replacement(moved, selector, namespace)
    mesh.wait_until_healthy()
    assert len(set(mesh.locate(selector, namespace).values())) == 2
    assert get_result()["verdict"] == "pass"
