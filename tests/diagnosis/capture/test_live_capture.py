"""Test captures at mesh gateways."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from diagnosis.capture.traffic import tls
from fakes.captures import _Program, counts, packet
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from linux_only import needs_linux
from meshkit.base.errors import ConflictError, DeadlineError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.clusters.backends import kube_errors
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.programs.ephemeral_containers import MAX_ATTEMPTS
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.diagnosis.capture import capture_container, live_capture
from meshkit.diagnosis.capture.capture_session import CaptureSession, Result
from meshkit.diagnosis.capture.live_capture import Capture
from meshkit.diagnosis.capture.pcap_files import CaptureWriter
from meshkit.diagnosis.capture.pod import captured_packets

POD = "consul-mesh-gateway-6d5f8b9c4-0"
SECOND = "consul-mesh-gateway-6d5f8b9c4-1"
PACKETS = tls(out=True, server_port=443).packets
SHORT_S = 0.01

DENIED = 'admission webhook "{}" denied the request: {}'.format
REFUSALS = [
    (
        400,
        DENIED(
            "warden-validating.common-webhooks.networking.gke.io", '{"[denied by autogke-default-linux-capabilities]"'
        ),
        "GKE Autopilot",
        "the other datacenter's gateway",
    ),
    (403, DENIED("validation.gatekeeper.sh", "[capabilities] disallowed"), "Gatekeeper", "get constraints"),
    (400, DENIED("validate.kyverno.svc-fail", "disallow-capabilities"), "Kyverno", "PolicyException"),
    (400, DENIED("pods.example.com", "{no}"), "admission webhook pods.example.com", "allow root and NET_RAW"),
    (
        422,
        "ValidatingAdmissionPolicy 'no-root' with binding 'all' denied request: no",
        "ValidatingAdmissionPolicy no-root",
        "get validatingadmissionpolicy no-root -o yaml",
    ),
    (403, "is forbidden: unable to validate against any security context constraint: []", "OpenShift", "NET_RAW"),
]
"""The HTTP status and the message of a refusal, the policy's name and a part of the hint."""


@pytest.fixture
def cluster(mesh: FakeFederation) -> FakeCluster:
    return mesh.clusters["aks"]


def found(mesh: FakeFederation, **options: Any) -> capture_container.CaptureTarget:
    return capture_container.find_capture_target(mesh.context(), mesh.federation.datacenters[0], **options)


def capture(
    mesh: FakeFederation,
    writer: CaptureWriter | None = None,
    for_s: float | None = SHORT_S,
) -> tuple[Result, list[MeshkitError]]:
    where = found(mesh)
    run = Capture(mesh.context(), where, CaptureSession("aks", "", where.ports, writer))
    return run.run(for_s, lambda _result, _seconds: None), run.failures


def containers(cluster: FakeCluster, pod: str = POD) -> list[dict[str, Any]]:
    manifest = cluster.find(Ref("Pod", pod, "consul"))
    assert manifest
    return list(manifest["spec"].get("ephemeralContainers") or ())


def two_pods(cluster: FakeCluster) -> None:
    manifest = cluster.find(Ref("Pod", POD, "consul"))
    assert manifest
    manifest["metadata"]["name"] = SECOND
    cluster.put(manifest)


class TestPlace:
    """Test finding the pods, ports and names for a capture."""

    def test_finds_pods_ports_and_names(self, mesh: FakeFederation) -> None:
        where = found(mesh)
        assert (where.pods, where.ports) == ((POD,), {8443, 443})
        assert where.names["203.0.113.2"] == "gateway of eks"
        assert "10.42.0.9" in where.names

    def test_accepts_additional_ports_and_image(self, mesh: FakeFederation) -> None:
        where = found(mesh, ports=(20000,), image="registry.example/python:3.12")
        assert (where.ports, where.image) == ({8443, 443, 20000}, "registry.example/python:3.12")

    def test_uses_image_of_probe_agent(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        assert found(mesh).image == DEFAULT_IMAGE
        (probe,) = cluster.list("Pod", "consul", selector="app=mesh-probe")
        probe["spec"]["containers"].append({"name": "agent", "image": "registry.example/python:3.13-slim"})
        cluster.put({"kind": "Pod", **probe})
        assert found(mesh).image == "registry.example/python:3.13-slim"

    def test_resolves_host_name_of_load_balancer(self, mesh: FakeFederation) -> None:
        name = "mesh.elb.eu-west-1.amazonaws.com"
        mesh.names[name] = ("198.51.100.1", "198.51.100.2")
        service = mesh.clusters["eks"].find(Ref("Service", "meshkit-mesh-gateway", "consul"))
        assert service
        mesh.clusters["eks"].put(service | {"status": {"loadBalancer": {"ingress": [{"hostname": name}]}}})
        assert {found(mesh).names[address] for address in mesh.names[name]} == {"gateway of eks"}

    def test_finds_port_by_name(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        # The official chart's Service refers to the container port by its name.
        pod = cluster.find(Ref("Pod", POD, "consul"))
        service = cluster.find(Ref("Service", "meshkit-mesh-gateway", "consul"))
        assert pod
        assert service
        pod["spec"]["containers"][0]["ports"] = [
            {"name": "metrics", "containerPort": 9},
            {"name": "g", "containerPort": 7443},
        ]
        service["spec"]["ports"][0]["targetPort"] = "g"
        cluster.put(pod)
        cluster.put(service)
        assert found(mesh).ports == {7443, 443}

    def test_error_without_running_gateway(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.remove(Ref("Pod", POD, "consul"))
        with pytest.raises(MeshkitError, match="aks: no mesh gateway pod is running") as caught:
            found(mesh)
        assert "get pods -l app=consul,component=mesh-gateway" in caught.value.hint

    def test_ignores_terminating_pod(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        two_pods(cluster)
        manifest = cluster.find(Ref("Pod", POD, "consul"))
        assert manifest
        manifest["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        cluster.put(manifest)
        assert found(mesh).pods == (SECOND,)

    def test_unreachable_cluster_only_lacks_name(self, mesh: FakeFederation) -> None:
        mesh.clusters["eks"].faults.unreachable = True
        assert "gateway of eks" not in found(mesh).names.values()


class TestContainer:
    """Test the ephemeral container in which a capture runs."""

    def test_container_has_only_net_raw(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        capture(mesh)
        (made,) = containers(cluster)
        assert made["name"] == "meshkit-capture"
        security = made["securityContext"]
        assert security["capabilities"] == {"drop": ["ALL"], "add": ["NET_RAW"]}
        assert (security["readOnlyRootFilesystem"], security["allowPrivilegeEscalation"]) == (True, False)

    def test_running_container_is_reused(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        for _ in range(3):
            capture(mesh)
        assert len(containers(cluster)) == 1

    def test_container_with_other_image_is_not_reused(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        images = ["registry.example/python:3.12", DEFAULT_IMAGE, "registry.example/python:3.12"]
        names = [capture_container.ensure_container(mesh.context(), found(mesh, image=image), POD) for image in images]
        assert names == ["meshkit-capture", "meshkit-capture-2", "meshkit-capture"]
        assert [each["image"] for each in containers(cluster)] == images[:2]

    def test_ended_container_is_replaced(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        capture(mesh)
        ended = [{"name": "meshkit-capture", "state": {"terminated": {"reason": "Completed"}}}]
        cluster.patch(
            Ref("Pod", POD, "consul"), {"status": {"ephemeralContainerStatuses": ended}}, subresource="status"
        )
        capture(mesh)
        assert [each["name"] for each in containers(cluster)] == ["meshkit-capture", "meshkit-capture-2"]

    def test_other_container_is_kept(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        theirs = {"name": "debugger-x", "securityContext": {"capabilities": {"add": []}}}
        body = {"spec": {"ephemeralContainers": [theirs]}}
        cluster.patch(Ref("Pod", POD, "consul"), body, subresource="ephemeralcontainers")
        capture(mesh)
        assert [each["name"] for each in containers(cluster)] == ["debugger-x", "meshkit-capture"]

    def test_retries_when_pod_changes(
        self, mesh: FakeFederation, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        patch, tries = cluster.patch, list[int]()

        def sometimes(*arguments: Any, **options: Any) -> Any:
            tries.append(1)
            if len(tries) < MAX_ATTEMPTS:
                raise ConflictError("pod has been modified", scope="aks")
            return patch(*arguments, **options)

        monkeypatch.setattr(cluster, "patch", sometimes)
        capture(mesh)
        assert len(tries) == MAX_ATTEMPTS

    def test_error_when_pod_security_forbids_capture(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.captures.pod_security = "baseline:latest"
        with pytest.raises(ForbiddenError, match="Pod Security forbids packet captures") as caught:
            capture(mesh)
        assert "--read" in caught.value.hint
        assert "pod-security.kubernetes.io/enforce=privileged" in caught.value.hint
        assert "baseline:latest" in caught.value.detail

    @pytest.mark.parametrize(("status", "message", "policy", "hint"), REFUSALS)
    def test_error_names_admission_policy(  # noqa: PLR0913, PLR0917 - the columns of the table
        self, mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, status: int, message: str, policy: str, hint: str
    ) -> None:
        def refuse(*_: Any, **__: Any) -> None:
            raise kube_errors.create_status_error("aks", status, json.dumps({"message": message}).encode(), "", None)

        monkeypatch.setattr(FakeCluster, "patch", refuse)
        with pytest.raises(ForbiddenError, match=f"^aks: {policy} forbids packet captures") as caught:
            capture(mesh)
        assert hint in caught.value.hint
        assert "patch pods" not in caught.value.hint
        assert caught.value.detail == message

    def test_error_when_permission_is_missing(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.faults.forbid("patch", "pods/ephemeralcontainers")
        with pytest.raises(ForbiddenError, match="pods/ephemeralcontainers") as caught:
            capture(mesh)
        assert "create pods/exec" in caught.value.hint

    @pytest.mark.parametrize(
        ("reason", "error"), [("ErrImageNeverPull", MeshkitError), ("ImagePullBackOff", DeadlineError)]
    )
    def test_error_contains_image_that_cant_be_pulled(
        self, mesh: FakeFederation, cluster: FakeCluster, reason: str, error: type[MeshkitError]
    ) -> None:
        cluster.captures.waiting = reason
        with pytest.raises(error, match=f"pod {POD}: can't pull image .*: {reason}") as caught:
            capture(mesh)
        assert type(caught.value) is error
        assert f"describe pod {POD}" in caught.value.hint

    def test_container_with_missing_image_is_replaced(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.captures.waiting = "ErrImageNeverPull"
        with pytest.raises(MeshkitError):
            capture(mesh)
        cluster.captures.waiting = ""
        capture(mesh)
        assert [each["name"] for each in containers(cluster)] == ["meshkit-capture", "meshkit-capture-2"]

    def test_error_when_pod_is_deleted(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        where = found(mesh)
        cluster.remove(Ref("Pod", POD, "consul"))
        with pytest.raises(NotFoundError, match=f"pod {POD} no longer exists"):
            capture_container.ensure_container(mesh.context(), where, POD)


class TestRun:
    """Test a whole capture, from start to end."""

    def test_captures_packets_of_all_pods(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        two_pods(cluster)
        cluster.captures.packets = {POD: PACKETS, SECOND: tls(client_port=41000).packets}
        cluster.captures.lost = 7
        result, failures = capture(mesh, for_s=1.0)
        assert failures == []
        assert {(c.pod, c.direction, c.traffic_type.label) for c in result.connections} == {
            (POD, "out", "service backend in aks"),
            (SECOND, "in", "service backend in aks"),
        }
        assert result.lost == 14
        assert sorted(cluster.captures.stopped) == sorted(cluster.captures.left) == [POD, SECOND]

    def test_request_has_ports_and_deadline(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        capture(mesh, for_s=2.0)
        assert cluster.captures.requests[POD] == {"ports": [443, 8443], "longest_s": 62.0}

    def test_ctrl_c_returns_result_and_stops_program(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.captures.packets = {POD: PACKETS}
        where = found(mesh)

        def interrupt(result: Result, _: float) -> None:
            if result.packets == len(PACKETS):
                raise KeyboardInterrupt

        run = Capture(mesh.context(), where, CaptureSession("aks", "", where.ports))
        assert run.run(None, interrupt).packets == len(PACKETS)
        assert (run.failures, cluster.captures.stopped, cluster.captures.left) == ([], [POD], [POD])

    def test_lost_pod_doesnt_stop_others(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        two_pods(cluster)
        lost = MeshkitError("the connection to the pod is lost", scope="aks")
        cluster.captures.raw = {POD: [counts(), packet(PACKETS[0]), lost]}
        cluster.captures.packets = {SECOND: tls(client_port=41000).packets}
        result, failures = capture(mesh, for_s=1.0)
        assert failures == [lost]
        assert result.packets == 1 + len(PACKETS)
        assert result.notes == (lost.message,)
        assert cluster.captures.stopped == [SECOND]

    def test_bug_in_one_tap_ends_capture(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        two_pods(cluster)
        cluster.captures.raw = {POD: [counts(), KeyError("bug")]}
        with pytest.raises(KeyError):
            capture(mesh, for_s=None)
        assert cluster.captures.stopped == [SECOND]

    def test_capture_ends_when_all_pods_are_lost(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.captures.raw = {POD: [counts(), MeshkitError("lost", scope="aks")]}
        _, failures = capture(mesh, for_s=None)
        assert [error.message for error in failures] == ["aks: lost"]

    @pytest.mark.parametrize(
        ("said", "message", "hint"),
        [
            ([captured_packets.pack_message(errno=1, error="not permitted")], "not permitted", "NET_RAW"),
            ([captured_packets.pack_message(errno=97, error="no such family")], "no such family", "tcpdump"),
            ([b"/bin/sh: python3: not found\n"], "can't parse capture data", "Python"),
        ],
    )
    def test_program_error_is_reported(
        self, mesh: FakeFederation, cluster: FakeCluster, said: list[bytes], message: str, hint: str
    ) -> None:
        cluster.captures.raw = {POD: said}
        _, failures = capture(mesh, for_s=None)
        assert [message in error.message and hint in error.hint for error in failures] == [True]

    def test_unexpected_end_of_program_is_reported(self, mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
        def ended(*_: Any) -> Iterator[bytes]:
            yield counts()

        monkeypatch.setattr(_Program, "chunks", ended)
        _, failures = capture(mesh, for_s=None)
        assert [error.message for error in failures] == [f"aks: the capture program in pod {POD} ended unexpectedly"]

    def test_connection_closes_when_program_doesnt_stop(
        self, mesh: FakeFederation, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:

        def deaf(*_: Any) -> Iterator[bytes]:
            yield counts()
            while True:
                yield b""

        monkeypatch.setattr(live_capture, "STOP_TIMEOUT_S", 0.0)
        monkeypatch.setattr(_Program, "chunks", deaf)
        _, failures = capture(mesh)
        assert (failures, cluster.captures.left) == ([], [POD])

    def test_sends_heartbeats(self, mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
        sent: list[bytes] = []
        send = _Program.send
        monkeypatch.setattr(_Program, "send", lambda self, data: (sent.append(data), send(self, data)))
        monkeypatch.setattr(live_capture, "HEARTBEAT_S", -1.0)
        capture(mesh)
        assert captured_packets.HEARTBEAT in sent[1:]
        assert sent[-1] == captured_packets.STOP

    @needs_linux("/dev/full")
    def test_full_disk_stops_all_pods(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        two_pods(cluster)
        cluster.captures.packets = {POD: PACKETS * 2000}
        with CaptureWriter(Path("/dev/full"), force=True) as writer:
            result, failures = capture(mesh, writer=writer, for_s=None)
        assert result.packets > 0
        assert ["No space left" in error.message for error in failures] == [True]
        assert SECOND in cluster.captures.stopped

    def test_error_when_cluster_is_unreachable(self, mesh: FakeFederation, cluster: FakeCluster) -> None:
        cluster.faults.unreachable = True
        with pytest.raises(MeshkitError, match="aks: can't connect to the API server"):
            capture(mesh)
