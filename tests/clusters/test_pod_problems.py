"""Test waiting for pods, and finding out why they don't start. Messages come from Kubernetes 1.34 and containerd 2."""

from __future__ import annotations

import math
from typing import Any

import pytest

from fakes.clock import FakeClock
from fakes.kube import FakeCluster
from meshkit.base.events import Event, Note, ignore
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.pod_problems import FINAL_S, PENDING_S, PodProblem, find_problem
from meshkit.mesh.federation.context import CONSUL_PODS

DC = Datacenter("aks", "aks", primary=True)
IMAGE = "registry.example/consul:9"
RESOLVE = f'failed to pull and unpack image "{IMAGE}": failed to resolve reference "{IMAGE}": '


def create_pod(status: dict[str, Any], **spec: Any) -> dict[str, Any]:
    containers = [{"name": "server", "image": IMAGE}]
    metadata = {"name": "consul-server-0", "namespace": "consul"}
    return {"kind": "Pod", "metadata": metadata, "spec": {"containers": containers} | spec, "status": status}


def wait_for(reason: str, message: str = "", **status: Any) -> dict[str, Any]:
    """Return the status of a pod whose container is waiting."""
    state = {"waiting": {"reason": reason, "message": message}}
    return {"phase": "Pending", "containerStatuses": [{"name": "server", "state": state, **status}]}


def add_event(cluster: FakeCluster, about: str, reason: str, message: str, at: int = 0) -> None:
    metadata = {"name": f"{about}-{reason}-{at}", "namespace": "consul"}
    kind = "Warning" if "Failed" in reason or reason == "Unhealthy" else "Normal"
    event = {"reason": reason, "message": message, "type": kind, "lastTimestamp": f"2026-01-01T12:00:{at:02}Z"}
    cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": {"name": about}, **event})


def find(pod: dict[str, Any], cluster: FakeCluster | None = None) -> PodProblem:
    problem = find_problem(cluster or FakeCluster("aks"), DC, pod, CONSUL_PODS)
    assert problem
    assert problem.hint
    return problem


@pytest.mark.parametrize(
    ("message", "answer", "limit_s"),
    [
        pytest.param(
            f"{RESOLVE}{IMAGE}: not found",
            f"{IMAGE}: not found",
            FINAL_S,
            id="missing image",
        ),
        pytest.param(
            f'{RESOLVE}failed to do request: Head "https://registry.example/v2/": dial tcp: lookup registry.example '
            "on 10.0.0.10:53: no such host",
            'Head "https://registry.example/v2/": dial tcp: lookup registry.example on 10.0.0.10:53: no such host',
            FINAL_S,
            id="unknown registry",
        ),
        pytest.param(
            f"{RESOLVE}pull access denied, repository does not exist or may require authorization",
            "pull access denied, repository does not exist or may require authorization",
            FINAL_S,
            id="no access",
        ),
        pytest.param(
            f'failed to pull and unpack image "{IMAGE}": failed to copy: httpReadSeeker: failed open: unexpected '
            "status code: 429 Too Many Requests - Server message: toomanyrequests: You have reached your pull rate "
            "limit.",
            "httpReadSeeker: failed open: unexpected status code: 429 Too Many Requests - Server message: "
            "toomanyrequests: You have reached your pull rate limit.",
            FINAL_S,
            id="rate limit of Docker Hub",
        ),
        pytest.param(
            f'{RESOLVE}failed to do request: Head "https://x/": tls: failed to verify certificate: x509: certificate '
            "signed by unknown authority",
            'Head "https://x/": tls: failed to verify certificate: x509: certificate signed by unknown authority',
            FINAL_S,
            id="untrusted registry",
        ),
        pytest.param(
            f'{RESOLVE}failed to do request: Head "https://x/": dial tcp 192.0.2.1:443: i/o timeout',
            'Head "https://x/": dial tcp 192.0.2.1:443: i/o timeout',
            PENDING_S,
            id="registry that may respond later",
        ),
    ],
)
def test_image_problem_contains_response_of_registry(message: str, answer: str, limit_s: float) -> None:
    text = f"pod consul-server-0: can't pull image {IMAGE}: {answer}"
    for reason, full in (
        ("ErrImagePull", f"rpc error: code = NotFound desc = {message}"),
        ("ImagePullBackOff", f'Back-off pulling image "{IMAGE}": ErrImagePull: {message}'),
    ):
        problem = find(create_pod(wait_for(reason, full)))
        assert (problem.text, problem.limit_s) == (text, limit_s)


def test_image_problem_uses_event_of_older_kubernetes() -> None:
    cluster = FakeCluster("aks")
    message = f'Failed to pull image "{IMAGE}": rpc error: code = NotFound desc = {RESOLVE}{IMAGE}: not found'
    add_event(cluster, "consul-server-0", "Failed", message)
    add_event(cluster, "consul-server-0", "Failed", "Error: ErrImagePull", 1)
    problem = find(create_pod(wait_for("ImagePullBackOff", f'Back-off pulling image "{IMAGE}"')), cluster)
    assert problem.text == f"pod consul-server-0: can't pull image {IMAGE}: {IMAGE}: not found"


def test_failed_pull_is_reported_before_status_has_it() -> None:
    cluster = FakeCluster("aks")
    add_event(cluster, "consul-server-0", "Failed", f'Failed to pull image "{IMAGE}": not found')
    add_event(cluster, "consul-server-0", "Failed", "Error: ErrImagePull", 1)
    assert f'"{IMAGE}": not found' in find(create_pod(wait_for("PodInitializing")), cluster).text


@pytest.mark.parametrize("reason", ["ErrImageNeverPull", "InvalidImageName"])
def test_image_problem_without_message(reason: str) -> None:
    problem = find(create_pod(wait_for(reason)))
    assert problem.text == f"pod consul-server-0: can't pull image {IMAGE}: {reason}"
    assert problem.limit_s == FINAL_S


def test_missing_secret_is_a_problem() -> None:
    problem = find(create_pod(wait_for("CreateContainerConfigError", 'secret "ca" not found')))
    assert problem.text == 'pod consul-server-0: can\'t create container server: secret "ca" not found'
    assert problem.limit_s == FINAL_S


@pytest.mark.parametrize(
    ("ended", "text"),
    [
        pytest.param({"exitCode": 1}, "exit code 1: ==> failed to load key", id="error"),
        pytest.param({"exitCode": 137, "reason": "OOMKilled"}, "exit code 137 (OOMKilled): ==> failed", id="memory"),
    ],
)
def test_crash_contains_last_log_line(ended: dict[str, Any], text: str) -> None:
    cluster = FakeCluster("aks")
    pod = create_pod(wait_for("CrashLoopBackOff", "back-off", lastState={"terminated": ended}, restartCount=3))
    cluster.put(pod)
    cluster.pod_logs["consul-server-0", "server"] = "==> starting\n==> failed to load key\n"
    problem = find(pod, cluster)
    assert problem.text.startswith(f"pod consul-server-0: container server crashed with {text}")
    assert problem.restarts == 3


def test_crash_without_log_contains_response_of_container_runtime() -> None:
    ended = {"exitCode": 128, "reason": "StartError", "message": 'exec: "envoy": no such file'}
    pod = create_pod(wait_for("CrashLoopBackOff", "back-off", lastState={"terminated": ended}))
    assert find(pod).text.endswith('crashed with exit code 128: exec: "envoy": no such file')


UNSCHEDULABLE = {
    "phase": "Pending",
    "conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1 nodes are available"}
    ],
}


def test_unschedulable_pod_is_a_problem() -> None:
    problem = find(create_pod(UNSCHEDULABLE))
    assert problem.text == "pod consul-server-0: can't be scheduled: 0/1 nodes are available"
    assert problem.limit_s == PENDING_S


@pytest.mark.parametrize("reason", ["TriggeredScaleUp", "Nominated"])
def test_new_nodes_may_help_unschedulable_pod(reason: str) -> None:
    cluster = FakeCluster("aks")
    add_event(cluster, "consul-server-0", reason, "pod triggered scale-up")
    assert find(create_pod(UNSCHEDULABLE), cluster).limit_s == math.inf


def test_unbound_volume_claim_is_a_problem() -> None:
    cluster = FakeCluster("aks")
    claim = {"name": "data-0", "namespace": "consul"}
    cluster.put({"kind": "PersistentVolumeClaim", "metadata": claim, "status": {"phase": "Pending"}})
    add_event(cluster, "data-0", "ProvisioningFailed", "quota of disks exceeded")
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data-0"}}, {"name": "tmp", "emptyDir": {}}]
    problem = find(create_pod(UNSCHEDULABLE, volumes=volumes), cluster)
    assert problem.text == "pod consul-server-0: volume claim data-0 is not bound: quota of disks exceeded"


@pytest.mark.parametrize(("reason", "is_endless"), [("Provisioning", True), ("ExternalProvisioning", False)])
def test_waiting_helps_only_if_provisioner_has_started(reason: str, *, is_endless: bool) -> None:
    cluster = FakeCluster("aks")
    claim = {"name": "data-0", "namespace": "consul"}
    cluster.put({"kind": "PersistentVolumeClaim", "metadata": claim, "status": {"phase": "Pending"}})
    add_event(cluster, "data-0", reason, "first")
    add_event(cluster, "data-0", "ExternalProvisioning", "waiting for the provisioner", 1)
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data-0"}}]
    assert (find(create_pod(UNSCHEDULABLE, volumes=volumes), cluster).limit_s == math.inf) is is_endless


WAITS_FOR_CLAIM = "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims. not found"


def find_with_claim(volume, phase, message):
    cluster = FakeCluster("aks")
    claim = {"name": "consul-server-0-data", "namespace": "consul"}
    cluster.put({"kind": "PersistentVolumeClaim", "metadata": claim, "status": {"phase": phase}})
    condition = UNSCHEDULABLE["conditions"][0] | {"message": message}
    return find(create_pod({"phase": "Pending", "conditions": [condition]}, volumes=[volume]), cluster)


@pytest.mark.parametrize(
    "volume",
    [
        pytest.param({"name": "data", "persistentVolumeClaim": {"claimName": "consul-server-0-data"}}, id="named"),
        pytest.param({"name": "data", "ephemeral": {"volumeClaimTemplate": {}}}, id="ephemeral"),
    ],
)
class TestSchedulerThatMissedBinding:
    """Test pods whose status still reports an unbound claim."""

    def test_wait_goes_on_if_claim_is_bound(self, volume):
        problem = find_with_claim(volume, "Bound", WAITS_FOR_CLAIM)
        assert "its volume claims are bound" in problem.text
        assert problem.limit_s == math.inf

    @pytest.mark.parametrize(
        ("phase", "message"), [("Pending", WAITS_FOR_CLAIM), ("Bound", "0/1 nodes are available: 1 Insufficient cpu.")]
    )
    def test_wait_ends_if_scheduler_is_right(self, volume, phase, message):
        problem = find_with_claim(volume, phase, message)
        assert problem.text == f"pod consul-server-0: can't be scheduled: {message}"
        assert problem.limit_s == PENDING_S


@pytest.mark.parametrize("reason", ["FailedMount", "Pulling"])
def test_latest_event_explains_pending_pod(reason: str) -> None:
    cluster = FakeCluster("aks")
    add_event(cluster, "consul-server-0", "Scheduled", "assigned to node-1", 1)
    add_event(cluster, "consul-server-0", reason, "the\n  reason", 2)
    problem = find(create_pod(wait_for("ContainerCreating")), cluster)
    assert (problem.text, problem.limit_s) == ("pod consul-server-0: the reason", math.inf)


@pytest.mark.parametrize(
    ("reason", "message", "is_normal"),
    [
        ("Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 503", True),
        ("Unhealthy", "Startup probe failed: dial tcp 10.1.0.2:9100: connect: connection refused", True),
        ("FailedMount", 'MountVolume.SetUp failed for volume "a" : failed to sync secret cache: timed out', True),
        ("FailedMount", 'MountVolume.SetUp failed for volume "a" : secret "a" not found', False),
        ("Unhealthy", "Liveness probe failed: HTTP probe failed with statuscode: 503", False),
    ],
)
def test_warnings_of_busy_kubelet_are_only_progress(reason, message, is_normal):
    cluster = FakeCluster("aks")
    add_event(cluster, "consul-server-0", reason, message)
    problem = find(create_pod(wait_for("PodInitializing")), cluster)
    assert (problem.text, problem.is_normal) == (f"pod consul-server-0: {message}", is_normal)


@pytest.mark.parametrize(
    "status",
    [
        pytest.param({"conditions": [{"type": "Ready", "status": "True"}]}, id="ready"),
        pytest.param({"phase": "Succeeded"}, id="completed"),
        pytest.param({"phase": "Failed", "containerStatuses": []}, id="failed"),
        pytest.param(wait_for("PodInitializing"), id="starting"),
        pytest.param(
            wait_for("CrashLoopBackOff") | {"containerStatuses": [{"name": "agent"}]}, id="optional container"
        ),
    ],
)
def test_other_pods_have_no_problem(status: dict[str, Any]) -> None:
    assert find_problem(FakeCluster("aks"), DC, create_pod(status), CONSUL_PODS) is None


@pytest.mark.parametrize(
    ("labels", "container", "hint"),
    [
        ({"component": "connect-injector"}, "sidecar-injector", "raise values.connectInject.resources.limits.memory"),
        ({"app": "mesh-probe"}, "sidecar", "raise probe.resources.limits.memory"),
        ({"component": "server"}, "backup", "raise the memory limit of container backup"),
    ],
)
def test_hint_for_oom_kill_names_limit(labels: dict[str, str], container: str, hint: str) -> None:
    ended = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    pod = create_pod(wait_for("CrashLoopBackOff", "back-off", lastState=ended))
    pod["status"]["containerStatuses"][0]["name"] = container
    pod["metadata"]["labels"] = labels
    cluster = FakeCluster("aks")
    cluster.put(pod)
    assert find(pod, cluster).hint.startswith(hint)


def workload(replicas: int = 3, generation: int = 2, **status: int) -> dict[str, Any]:
    """Return a StatefulSet whose three pods are ready, with changes to its status."""
    whole = {"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "readyReplicas": 3}
    return {"metadata": {"generation": generation}, "spec": {"replicas": replicas}, "status": whole | status}


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        pytest.param(workload(), "", id="all replicas ready and current"),
        pytest.param(None, "servers not created yet", id="no workload"),
        pytest.param(workload(generation=3), "servers not updated yet", id="new generation"),
        pytest.param(workload(readyReplicas=1), "1 of 3 servers ready", id="pods not ready"),
        pytest.param(workload(updatedReplicas=2), "2 of 3 servers updated", id="pods with the old template"),
        pytest.param(workload(replicas=1), "old servers not deleted yet", id="too many pods"),
        pytest.param(workload() | {"status": {}}, "servers not updated yet", id="no status"),
    ],
)
def test_get_unready_reason(found: dict[str, Any] | None, expected: str) -> None:
    assert pod_problems.get_unready_reason(found, "server") == expected


def create_cluster(**status: Any) -> FakeCluster:
    """Return a cluster with one server pod."""
    cluster = FakeCluster("aks")
    metadata = {"name": "consul-server-0", "namespace": "consul", "labels": {"app": "consul"}}
    cluster.put({"kind": "Pod", "metadata": metadata, "status": status})
    cluster.pod_logs["consul-server-0", "server"] = "".join(f"line {n}\n" for n in range(30))
    return cluster


@pytest.mark.parametrize(
    ("status", "lines"),
    [
        pytest.param({"conditions": [{"type": "Ready", "status": "True"}]}, [], id="ready pod"),
        pytest.param({}, ["pod consul-server-0: unknown"], id="pod without a status"),
        pytest.param(
            {"phase": "Pending", "initContainerStatuses": [{"name": "keys", "state": {"terminated": {"exitCode": 2}}}]},
            ["pod consul-server-0: Pending", "  container keys: ended with exit code 2"],
            id="failed init container",
        ),
        pytest.param(
            {"phase": "Pending", "initContainerStatuses": [{"name": "keys", "state": {"terminated": {"exitCode": 0}}}]},
            ["pod consul-server-0: Pending"],
            id="completed init container",
        ),
        pytest.param(
            {"phase": "Pending", "containerStatuses": [{"name": "x", "state": {"waiting": {}}}]},
            ["pod consul-server-0: Pending", "  container x: waiting"],
            id="waiting without a reason",
        ),
    ],
)
def test_describe_shows_only_unready_pods(status: dict[str, Any], lines: list[str]) -> None:
    assert list(pod_problems.describe_unready_pods(create_cluster(**status), DC, "app=consul")) == lines


def test_describe_shows_end_of_log() -> None:
    cluster = create_cluster(
        phase="Running", containerStatuses=[{"name": "server", "ready": False, "state": {"running": {}}}]
    )
    lines = list(pod_problems.describe_unready_pods(cluster, DC, "app=consul"))
    assert lines[:2] == ["pod consul-server-0: Running", "  container server: running, not ready"]
    assert lines[2:] == [f"  server | line {n}" for n in range(20, 30)]


def test_describe_shows_five_latest_events() -> None:
    cluster = create_cluster(phase="Pending")
    for number in range(8):
        about = {"name": "consul-server-0"}
        metadata = {"name": f"e{number}", "namespace": "consul"}
        cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": about, "message": f"{number}\n"})
    lines = list(pod_problems.describe_unready_pods(cluster, DC, "app=consul"))
    assert lines[1:] == [f"  event : {number}" for number in range(3, 8)]


def add_pod(cluster: FakeCluster, name: str, status: dict[str, Any], labels: dict[str, str], **metadata: str) -> None:
    held = {"name": name, "namespace": "consul", "labels": {"app": "consul", **labels}, **metadata}
    cluster.put({"kind": "Pod", "metadata": held, "status": status})


def with_state(phase: str, **state: Any) -> dict[str, Any]:
    """Return the status of a pod whose container has this state."""
    return {"phase": phase, "containerStatuses": [{"name": "main", "state": state}]}


def test_watcher_notes_each_problem_of_official_chart() -> None:
    """A Job's pod fails instead of restarting. The injector's missing certificate is normal."""
    cluster, clock, events = FakeCluster("aks"), FakeClock(), list[Event]()
    add_pod(cluster, "consul-connect-injector-x", {"phase": "Pending"}, {})
    event = {"type": "Warning", "reason": "FailedMount", "involvedObject": {"name": "consul-connect-injector-x"}}
    cluster.put({"kind": "Event", "metadata": {"name": "mount", "namespace": "consul"}, **event})
    add_pod(cluster, "job", with_state("Failed", terminated={"exitCode": 1}), {"job-name": "acl-init"})
    add_pod(cluster, "other", {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False"}]}, {})
    watcher = pod_problems.PodWatcher(cluster, DC, "app=consul", clock, events.append, rules=CONSUL_PODS)
    for _ in range(3):
        assert watcher.find_problem().startswith("pod other: ")
        clock.sleep(pod_problems.NOTE_S)
    assert events == [
        Note("pod job: container main crashed with exit code 1", "aks"),
        Note("pod other: can't be scheduled: no reason yet", "aks"),
    ]


@pytest.mark.parametrize(("broken", "is_reported"), [("1", False), ("2", True)])
def test_watcher_ignores_pods_of_earlier_replica_sets(broken: str, *, is_reported: bool) -> None:
    cluster = FakeCluster("aks")
    # The pod of the earlier revision is newer, as after an eviction.
    for kind, name, revision in (("Deployment", "gateway", "2"), *(("ReplicaSet", f"gateway-{n}", n) for n in "12")):
        metadata = {"name": name, "namespace": "consul", "annotations": {pod_problems.REVISION: revision}}
        cluster.put({"kind": kind, "metadata": metadata, "spec": {"replicas": 0, "template": {"spec": {}}}})
    for revision in "21":
        status = with_state("Pending", waiting={"reason": "ErrImagePull" if revision == broken else "PodInitializing"})
        owners = [{"kind": "ReplicaSet", "name": f"gateway-{revision}", "uid": revision}]
        add_pod(cluster, f"gateway-{revision}-x", status, {}, ownerReferences=owners)
    assert (
        bool(pod_problems.PodWatcher(cluster, DC, "app=consul", FakeClock(), ignore, rules=CONSUL_PODS).find_problem())
        is is_reported
    )
