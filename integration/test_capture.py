"""Test ``meshkit capture`` on the gateways of a real federation."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import NAMESPACE, PROBE, SETTLED_S, Mesh, wait_for
from lab_clusters import CUTS_LINKS, DELAY_S, FIRST, SECOND, WAN
from pasting.shell import paste

from hint_commands import find_commands
from meshkit.lab.lab_processes import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]

REQUESTS = 8
RTT_S, SLACK_S, NEAR_S = 2 * DELAY_S, 0.035, 0.03
PATIENCE_S = "10"
"""Timeout of a request in seconds, because wget has none by default."""

POLICY = "no-ephemeral-containers"
CANARY = "canary-5c1f0d9b"
PROGRAM = "memfd_create"
"""Part of the command line that identifies meshkit's capture program in the pod."""

RUNNING = 5
"""Index of the column in /proc/net/packet that contains 1 if a socket is bound."""


@pytest.fixture(scope="module")
def federated(federated: Mesh) -> Iterator[Mesh]:
    """Return a federation in which the first datacenter's mesh probe may send requests to the second datacenter."""
    names = [f"mesh-probe-{name}" for name in federated.names]
    federated.meshkit("allow", *names)
    wait_for(lambda: federated.request(FIRST, SECOND) == SECOND, "a request through the mesh")
    yield federated
    federated.meshkit("intentions", "delete", *names)


class Capture:
    """A running ``meshkit capture``."""

    def __init__(self, mesh: Mesh, name: str, *options: str) -> None:
        self._mesh = mesh
        self.name = name
        # Background processes ignore SIGINT, and so would their children.
        command = ["env", "--default-signal=INT", str(Path(sys.executable).with_name("meshkit")), "capture", name]
        self.process = subprocess.Popen(
            [*command, "-o", "json", *options],
            env=mesh.lab.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def started(self) -> None:
        """Wait until the program in the pod captures packets."""
        wait_until(lambda: self.captures() or self.process.poll() is not None, SETTLED_S, "the program in the pod")
        assert self.process.poll() is None, self.process.communicate()[1]

    def captures(self) -> bool:
        """Return whether the program's packet socket is bound, which happens some time after its start."""
        if not self.programs():
            return False
        place = (gateway(self._mesh, self.name), containers(self._mesh, self.name)[-1])
        sockets = self._mesh.execute(self.name, place, "cat", "/proc/net/packet").splitlines()[1:]
        return any(line.split()[RUNNING] == "1" for line in sockets)

    def programs(self) -> int:
        """Return how many capture programs run in the gateway's pod."""
        pod = gateway(self._mesh, self.name)
        there = containers(self._mesh, self.name)
        if not there:
            return 0
        script = 'for p in /proc/[0-9]*; do tr "\\0" " " < $p/cmdline; echo; done'
        listed = self._mesh.execute(self.name, (pod, there[-1]), "sh", "-c", script, check=False)
        return sum(PROGRAM in line and "tr " not in line for line in listed.splitlines())

    def ended(self, number: int = signal.SIGINT) -> tuple[dict[str, Any], str]:
        """Interrupt the capture. Return its result and its output."""
        self.process.send_signal(number)
        out, said = self.process.communicate(timeout=SETTLED_S)
        assert self.process.returncode == 0, said
        return dict(json.loads(out)), said


@contextmanager
def capturing(mesh: Mesh, name: str, *options: str) -> Iterator[Capture]:
    """Run a capture, and kill it if the test does not end it."""
    capture = Capture(mesh, name, *options)
    with capture.process:
        try:
            capture.started()
            yield capture
        finally:
            capture.process.kill()


def gateway(mesh: Mesh, name: str) -> str:
    pods = mesh.lab.get(name, "-n", NAMESPACE, "pods", "-l", "component=mesh-gateway")["items"]
    (pod,) = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
    return str(pod["metadata"]["name"])


def containers(mesh: Mesh, name: str) -> list[str]:
    """Return the running ephemeral containers of a datacenter's gateway."""
    status = mesh.lab.get(name, "-n", NAMESPACE, "pod", gateway(mesh, name))["status"]
    return [c["name"] for c in status.get("ephemeralContainerStatuses", ()) if "running" in c["state"]]


def services(document: dict[str, Any], direction: str, name: str) -> list[dict[str, Any]]:
    """Return the connections to a datacenter's probe."""
    return [
        each
        for each in document["connections"]
        if (each["direction"], each["kind"], each.get("service")) == (direction, "service", f"mesh-probe-{name}")
    ]


def count_retransmissions(connections: list[dict[str, Any]]) -> int:
    return sum(each[side]["retransmissions"] for each in connections for side in ("client", "server"))


def read_probe_retransmissions(mesh: Mesh) -> int:
    """Return how many segments the first probe's pod has sent or received twice, according to its kernel.

    This also happens without loss: Linux repeats a FIN after a few milliseconds if the peer delays its acknowledgment.
    """
    lines = mesh.execute(FIRST, PROBE, "cat", "/proc/net/snmp", "/proc/net/netstat").splitlines()
    counters = {}
    for names, values in zip(lines[::2], lines[1::2], strict=True):
        counters.update(zip(names.split(), values.split(), strict=False))
    return int(counters["RetransSegs"]) + int(counters["TCPDSACKOldSent"])


def requests(mesh: Mesh, path: str = "/", *, count: int = REQUESTS, check: bool = True) -> None:
    """Send several requests through the mesh, each on a new connection.

    Without ``check``, requests may fail. The timeout is necessary because wget could wait forever for a lost packet.
    """
    port = mesh.upstream(FIRST, SECOND)
    wget = ("busybox", "timeout", PATIENCE_S, "busybox", "wget", "-qO-")
    for _ in range(count):
        mesh.execute(FIRST, PROBE, *wget, f"http://127.0.0.1:{port}{path}", check=check)


@pytest.mark.runs_alone
def test_requests_are_counted_at_both_gateways(federated: Mesh, tmp_path: Path) -> None:
    """The source's gateway has incoming and outgoing connections, and the destination's gateway has incoming ones.

    The handshake with the other cloud takes the link's round-trip time. tcpdump and meshkit can read the pcap file. No
    output contains data of the requests.
    """
    near_file = tmp_path / "near.pcap"
    before = read_probe_retransmissions(federated)
    with capturing(federated, FIRST, "-w", str(near_file)) as near, capturing(federated, SECOND) as far:
        requests(federated, f"/{CANARY}")
        (here, said), (there, _) = near.ended(), far.ended()
    arriving, leaving = (services(here, direction, SECOND) for direction in ("in", "out"))
    received = services(there, "in", SECOND)
    for found in (arriving, leaving, received):
        ports = [each["client_port"] for each in found]
        assert len(set(ports)) == len(ports) >= REQUESTS, ports  # the probe agents also connect every 30 s
    for each in (*arriving, *leaving, *received):
        assert each["destination"] == f"service mesh-probe-{SECOND} in {SECOND}"
        assert re.fullmatch(rf"mesh-probe-{SECOND}\.default\.{SECOND}\.internal\.[-0-9a-f]+\.consul", each["sni"])
        assert each["state"] != "refused"
    assert count_retransmissions(arriving) <= read_probe_retransmissions(federated) - before, arriving
    assert not any(each["client"]["retransmissions"] for each in (*leaving, *received))
    for each in leaving:
        assert RTT_S <= each["rtt_to_server"] <= RTT_S + SLACK_S
        assert each["rtt_to_client"] < NEAR_S
    for each in received:
        assert RTT_S <= each["rtt_to_client"] <= RTT_S + SLACK_S
        assert each["rtt_to_server"] < NEAR_S
    assert here["lost"] == there["lost"] == 0
    assert here["names"][federated.lab.get(SECOND, "nodes")["items"][0]["status"]["addresses"][0]["address"]]
    _check_file(federated, near_file, here)
    assert CANARY not in json.dumps(here) + json.dumps(there) + said


def _check_file(mesh: Mesh, file: Path, document: dict[str, Any]) -> None:
    shown = subprocess.run(["tcpdump", "-nr", str(file)], capture_output=True, text=True, check=True)
    assert len(shown.stdout.splitlines()) == document["packets"]
    assert CANARY.encode() not in file.read_bytes()
    again = json.loads(mesh.meshkit("capture", "--read", str(file), "-o", "json").stdout)
    assert again["packets"] == document["packets"]
    assert _kinds(again) == _kinds(document)


def _kinds(document: dict[str, Any]) -> Counter[tuple[str, str]]:
    return Counter((each["direction"], each["destination"]) for each in document["connections"] if each["sni"])


def test_server_connections_have_their_protocol(federated: Mesh) -> None:
    # WAN gossip and RPC connections live long, so the test restarts a server to capture new connections.
    wanted = {f"WAN gossip to {FIRST}", f"server RPC in {FIRST}"}
    with capturing(federated, FIRST, "--sni", "*.consul") as capture:
        federated.lab.delete_pods(SECOND, NAMESPACE, "consul-server-0")
        federated.kubectl(SECOND, "rollout", "status", "statefulset/consul-server", "--timeout=120s")
        federated.wait_until_healthy()
        document, _ = capture.ended()
    assert wanted <= {each["destination"] for each in document["destinations"] if each["direction"] == "in"}
    protocols = {p for each in document["connections"] for p in each["alpn"] or ()}
    assert protocols & {"consul/wan-gossip/packet", "consul/wan-gossip/stream"}
    assert "consul/rpc-multi" in protocols


@pytest.mark.runs_alone
def test_loss_on_link_causes_retransmissions(federated: Mesh) -> None:
    """Connections that cross the lossy link have retransmissions. Local ones have only those that the kernel counts."""
    lab = federated.lab
    before = read_probe_retransmissions(federated)
    lab.meshkit("lab", "link", FIRST, SECOND, "--delay", "35ms", "--loss", "15%")
    try:
        with capturing(federated, FIRST) as capture:
            with ThreadPoolExecutor(16) as pool:  # each lost packet delays its request
                list(pool.map(lambda _: requests(federated, count=1, check=False), range(16)))
            document, _ = capture.ended()
    finally:
        lab.meshkit("lab", "link", FIRST, SECOND, *WAN)
    crossing, local = (services(document, direction, SECOND) for direction in ("out", "in"))
    assert count_retransmissions(crossing) > 0
    assert local
    assert count_retransmissions(local) <= read_probe_retransmissions(federated) - before, local


def test_capture_leaves_no_process_and_reuses_container(federated: Mesh) -> None:
    """The capture program in the pod ends even if meshkit is killed.

    The next capture uses the same ephemeral container.
    """
    with capturing(federated, SECOND) as capture:
        before = containers(federated, SECOND)
        capture.process.kill()
        wait_for(lambda: capture.programs() == 0, "the program's end")
    with capturing(federated, SECOND) as capture:
        capture.ended()
        assert capture.programs() == 0
    assert containers(federated, SECOND) == before
    assert len(before) == 1


def test_deleted_pod_ends_capture(federated: Mesh) -> None:
    """The output has the results so far, and the exit code is not 0."""
    with capturing(federated, SECOND) as capture:
        requests(federated)
        federated.kubectl(SECOND, "delete", "pod", gateway(federated, SECOND), "--wait=false")
        out, said = capture.process.communicate(timeout=SETTLED_S)
    assert capture.process.returncode in (1, 3)  # 3: the connection to the pod was lost
    assert services(json.loads(out), "in", SECOND)
    assert re.search(rf"error: {SECOND}: .*consul-mesh-gateway", said)
    federated.kubectl(SECOND, "rollout", "status", "deployment/consul-mesh-gateway", "--timeout=120s")
    wait_for(lambda: federated.request(FIRST, SECOND) == SECOND, "a request through the new gateway")


def test_pod_security_that_forbids_capture_is_reported(federated: Mesh) -> None:
    # The namespace enforces Pod Security, and the gateway's pod has no ephemeral container from an earlier capture.
    label = "pod-security.kubernetes.io/enforce"
    federated.kubectl(SECOND, "rollout", "restart", "deployment/consul-mesh-gateway")
    federated.kubectl(SECOND, "rollout", "status", "deployment/consul-mesh-gateway", "--timeout=120s")
    federated.lab.kubectl(SECOND, "label", "namespace", NAMESPACE, f"{label}=baseline", "--overwrite")
    try:
        wait_for(lambda: _one_gateway(federated), "the old gateway's end")
        refused = federated.meshkit("capture", SECOND, "--for", "1s", check=False)
    finally:
        federated.lab.kubectl(SECOND, "label", "namespace", NAMESPACE, f"{label}-")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert re.search(rf"error: {SECOND}: .*Pod Security", refused.stderr)
    assert re.search("hint: .*tcpdump", refused.stderr)


def test_admission_policy_that_forbids_capture_is_reported(federated: Mesh) -> None:
    # A policy refuses with HTTP status 422, unlike Pod Security. The previous test left a pod without a capture.
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"]}
    specs = {
        "ValidatingAdmissionPolicy": {
            "matchConstraints": {"resourceRules": [rule | {"resources": ["pods/ephemeralcontainers"]}]},
            "validations": [{"expression": "false", "message": "ephemeral containers are not allowed"}],
        },
        "ValidatingAdmissionPolicyBinding": {"policyName": POLICY, "validationActions": ["Deny"]},
    }
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": POLICY}}
    try:
        federated.lab.apply(SECOND, NAMESPACE, *(common | {"kind": kind, "spec": spec} for kind, spec in specs.items()))
        wait_for(lambda: _is_container_refused(federated), "the policy's effect")
        refused = federated.meshkit("capture", SECOND, "--for", "1s", check=False)
        (command,) = find_commands(refused.stderr.partition("hint: ")[2].partition("\n")[0])
        shown = paste(federated.lab, command)
    finally:
        federated.lab.kubectl(SECOND, "delete", ",".join(specs), POLICY, "--ignore-not-found")
        wait_for(lambda: not _is_container_refused(federated), "the end of the policy")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert f"error: {SECOND}: ValidatingAdmissionPolicy {POLICY} forbids packet captures" in refused.stderr
    assert "ephemeral containers are not allowed" in refused.stderr
    assert "ephemeral containers are not allowed" in shown.stdout


def _is_container_refused(mesh: Mesh) -> bool:
    pod = mesh.lab.get(SECOND, "-n", NAMESPACE, "pods", "-l", "component=mesh-gateway")["items"][0]["metadata"]["name"]
    patch = json.dumps({"spec": {"ephemeralContainers": [{"name": "trial", "image": "trial"}]}})
    options = ("--subresource=ephemeralcontainers", "--dry-run=server", "-p", patch)
    return not mesh.lab.kubectl(SECOND, "-n", NAMESPACE, "patch", "pod", pod, *options, check=False)


def _one_gateway(mesh: Mesh) -> bool:
    return len(mesh.lab.get(SECOND, "-n", NAMESPACE, "pods", "-l", "component=mesh-gateway")["items"]) == 1
