"""Test that meshkit recognizes how Kubernetes reports pods that can't start. Each test has its own namespace."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest
from lab_clusters import Lab, pod

from meshkit.base.events import ignore
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.pod_problems import PodError, PodWatcher
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.federation.context import CONSUL_PODS

pytestmark = pytest.mark.lab

NAME, TIMEOUT_S = "watched", 120.0
NO_PODS = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}}


@dataclass(frozen=True)
class Place:
    """A namespace with a watcher for its pods."""

    lab: Lab
    namespace: str
    kube: KubeClient
    watcher: PodWatcher

    def kubectl(self, *arguments: str, text: str | None = None) -> str:
        """Run kubectl in the namespace."""
        return self.lab.kubectl(self.kube.context, "-n", self.namespace, *arguments, text=text)

    def create(self, manifest: Manifest) -> None:
        """Create an object."""
        self.kubectl("create", "-f", "-", text=json.dumps(manifest))

    def forbid_pods(self) -> None:
        """Create a quota that allows no pods, and wait until it applies."""
        self.create(NO_PODS)
        self.kubectl("wait", "resourcequota/none", "--for=jsonpath={.status.used.pods}=0")

    def wait_for(self, *parts: str) -> None:
        """Wait until the watcher reports a problem that contains all parts."""
        wait_until(lambda: all(part in self.watcher.find_problem() for part in parts), TIMEOUT_S, " and ".join(parts))


@pytest.fixture
def place(lab: Lab, namespace: Callable[[str], str], monkeypatch: pytest.MonkeyPatch) -> Place:
    monkeypatch.setattr(pod_problems, "CHECK_S", 0.2)
    context = lab.names[0]
    kube, datacenter = (
        KubeClient(context, str(lab.kubeconfig)),
        Datacenter(context, context, namespace=namespace(context)),
    )
    return Place(
        lab,
        datacenter.namespace,
        kube,
        PodWatcher(kube, datacenter, f"app={NAME}", SystemClock(), ignore, rules=CONSUL_PODS),
    )


def create_workload(kind: str, script: str = "sleep 3600", **more: Any) -> Manifest:
    """Return a workload with one pod. ``more`` are fields of the pod, as for ``clusters.pod``."""
    labels = {"app": NAME}
    template = {"metadata": {"labels": labels}, "spec": pod(NAME, script, **more)["spec"]}
    spec = {"template": template} | ({} if kind == "Job" else {"selector": {"matchLabels": labels}})
    version = "batch/v1" if kind == "Job" else "apps/v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": NAME, "labels": labels}, "spec": spec}


@pytest.mark.parametrize("kind", ["StatefulSet", "Deployment", "Job"])
def test_quota_is_reported_until_it_is_deleted(place: Place, kind: str) -> None:
    place.forbid_pods()
    place.create(create_workload(kind, restartPolicy="Never" if kind == "Job" else "Always"))
    place.wait_for(f"{kind.lower()}/{NAME} can't create pods: exceeded quota: none")

    place.kubectl("delete", "resourcequota", "none")
    pod_problems._retry_workload(place.kube, Ref(kind, NAME, place.namespace), SystemClock().now())

    wait_until(lambda: "can't create pods" not in place.watcher.find_problem(), TIMEOUT_S, "the end of the problem")
    assert place.kube.list("Pod", place.namespace)


def test_pod_security_stops_waiting(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_problems, "FINAL_S", 0.5)
    place.kubectl("label", "namespace", place.namespace, "pod-security.kubernetes.io/enforce=restricted")
    place.create(create_workload("Deployment"))

    with pytest.raises(PodError, match='violates PodSecurity "restricted') as raised:
        place.wait_for("an error")

    assert "--show-labels" in raised.value.hint


@pytest.mark.parametrize(
    ("script", "more", "parts"),
    [
        pytest.param(
            "true",
            {"container": {"resources": {"requests": {"cpu": "1000"}}}},
            ("pod watched-0: can't be scheduled: ", "Insufficient cpu"),
            id="no node",
        ),
        pytest.param(
            "echo starting; echo invalid setting; echo; exit 3",
            {},
            ("container main crashed with exit code 3: invalid setting",),
            id="crash",
        ),
    ],
)
def test_pod_that_does_not_start_is_reported(
    place: Place, script: str, more: dict[str, Any], parts: tuple[str, ...]
) -> None:
    place.create(create_workload("StatefulSet", script, **more))
    place.wait_for(*parts)


def create_server(storage_class: str) -> Manifest:
    """Return a StatefulSet whose pod needs a volume of this StorageClass."""
    workload = create_workload("StatefulSet")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    template = {"metadata": {"name": "data"}, "spec": claim | {"storageClassName": storage_class}}
    workload["spec"]["volumeClaimTemplates"] = [template]
    return workload


def test_volume_without_storage_class_is_reported(place: Place) -> None:
    place.create(create_server("absent"))
    place.wait_for("volume claim data-watched-0 is not bound: ", '"absent" not found')


def test_volume_without_provisioner_is_reported(place: Place, cleanup: list[tuple[str, ...]]) -> None:
    # Like an EKS cluster without the EBS driver. The default StorageClasses of all clouds use this mode.
    name = place.namespace
    settings = {"provisioner": "absent.example.com", "volumeBindingMode": "WaitForFirstConsumer"}
    cleanup.append((place.kube.context, "storageclass", name))
    place.create({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}, **settings})
    place.create(create_server(name))
    place.wait_for("volume claim data-watched-0 is not bound: ", "absent.example.com")
