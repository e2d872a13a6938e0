"""Test waiting for pods and describing them."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.clock import FakeClock
from fakes.kube import FakeCluster
from meshkit.base.events import Event, Note, ignore
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pods
from meshkit.mesh.federation.pod_rules import CONSUL_PODS

DC = Datacenter("aks", "aks", primary=True)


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
    assert pods.get_unready_reason(found, "server") == expected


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
    assert list(pods.describe_unready_pods(create_cluster(**status), DC, "app=consul")) == lines


def test_describe_shows_end_of_log() -> None:
    cluster = create_cluster(
        phase="Running", containerStatuses=[{"name": "server", "ready": False, "state": {"running": {}}}]
    )
    lines = list(pods.describe_unready_pods(cluster, DC, "app=consul"))
    assert lines[:2] == ["pod consul-server-0: Running", "  container server: running, not ready"]
    assert lines[2:] == [f"  server | line {n}" for n in range(20, 30)]


def test_describe_shows_five_latest_events() -> None:
    cluster = create_cluster(phase="Pending")
    for number in range(8):
        about = {"name": "consul-server-0"}
        metadata = {"name": f"e{number}", "namespace": "consul"}
        cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": about, "message": f"{number}\n"})
    lines = list(pods.describe_unready_pods(cluster, DC, "app=consul"))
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
    watcher = pods.PodWatcher(cluster, DC, "app=consul", clock, events.append, rules=CONSUL_PODS)
    for _ in range(3):
        assert watcher.find_problem().startswith("pod other: ")
        clock.sleep(pods.NOTE_S)
    assert events == [
        Note("pod job: container main crashed with exit code 1", "aks"),
        Note("pod other: can't be scheduled: no reason yet", "aks"),
    ]


@pytest.mark.parametrize(("broken", "is_reported"), [("1", False), ("2", True)])
def test_watcher_ignores_pods_of_earlier_replica_sets(broken: str, *, is_reported: bool) -> None:
    cluster = FakeCluster("aks")
    # The pod of the earlier revision is newer, as after an eviction.
    for kind, name, revision in (("Deployment", "gateway", "2"), *(("ReplicaSet", f"gateway-{n}", n) for n in "12")):
        metadata = {"name": name, "namespace": "consul", "annotations": {pods.REVISION: revision}}
        cluster.put({"kind": kind, "metadata": metadata, "spec": {"replicas": 0, "template": {"spec": {}}}})
    for revision in "21":
        status = with_state("Pending", waiting={"reason": "ErrImagePull" if revision == broken else "PodInitializing"})
        owners = [{"kind": "ReplicaSet", "name": f"gateway-{revision}", "uid": revision}]
        add_pod(cluster, f"gateway-{revision}-x", status, {}, ownerReferences=owners)
    assert (
        bool(pods.PodWatcher(cluster, DC, "app=consul", FakeClock(), ignore, rules=CONSUL_PODS).find_problem())
        is is_reported
    )
