"""Fake StatefulSets and Deployments, which become ready after some time if their dependencies exist."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from meshkit.clusters.backends.client_protocols import Manifest

SERVER_ADDRESS = "10.42.0.9"
"""Address of all pods."""

WORKLOADS = ("StatefulSet", "Deployment")


def at_once() -> str:
    """Return an empty string, because the workload has no dependencies."""
    return ""


@dataclass
class Rollout:
    """How the pods of a workload start.

    The pods are not ready for the first ``polls`` calls of ``look``. Then ``waits_for`` returns the reason why they are
    not ready, or an empty string. ``changes`` replaces fields of the pods' status.
    """

    polls: int = 0
    waits_for: Callable[[], str] = at_once
    image_missing: bool = False
    changes: Mapping[str, Any] = field(default_factory=dict)

    def look(self) -> str:
        """Return why the workload's pods are not ready, or an empty string.

        Each call advances the start of the pods.
        """
        if self.image_missing:
            return "ErrImageNeverPull"
        if self.polls > 0:
            self.polls -= 1
            return "ContainerCreating"
        return self.waits_for()


def status(manifest: Manifest, reason: str) -> Manifest:
    """Return the status of a workload. Without a reason, all replicas are ready."""
    replicas = manifest["spec"]["replicas"]
    ready = 0 if reason else replicas
    return {
        "observedGeneration": manifest["metadata"]["generation"],
        "replicas": replicas,
        "updatedReplicas": replicas,
        "readyReplicas": ready,
        "availableReplicas": ready,
    }


def pod_names(manifest: Manifest) -> list[str]:
    """Return pod names as Kubernetes creates them: ordinals for a StatefulSet, and random names for a Deployment."""
    name, replicas = manifest["metadata"]["name"], manifest["spec"]["replicas"]
    infix = "" if manifest["kind"] == "StatefulSet" else "6d5f8b9c4-"
    start = manifest["spec"].get("ordinals", {}).get("start", 0)
    return [f"{name}-{infix}{start + place}" for place in range(replicas)]


def pod(manifest: Manifest, name: str, reason: str, changes: Mapping[str, Any]) -> Manifest:
    """Return one of a workload's pods."""
    metadata = manifest["metadata"]
    containers = manifest["spec"]["template"]["spec"]["containers"]
    names = [container["name"] for container in containers]
    state = {"waiting": {"reason": reason}} if reason else {"running": {}}
    service = manifest["spec"].get("serviceName")
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": metadata["namespace"],
            "labels": dict(manifest["spec"]["template"]["metadata"]["labels"]),
            "annotations": dict(manifest["spec"]["template"]["metadata"].get("annotations", {})),
            "ownerReferences": [{"kind": manifest["kind"], "name": metadata["name"], "uid": metadata["uid"]}],
        },
        "spec": {
            "containers": [{key: each[key] for key in ("name", "image") if key in each} for each in containers],
            "volumes": manifest["spec"]["template"]["spec"].get("volumes", []),
            **({"hostname": name, "subdomain": service} if service else {}),
        },
        "status": {
            "phase": "Pending" if reason else "Running",
            "podIP": SERVER_ADDRESS,
            "conditions": [{"type": "Ready", "status": "False" if reason else "True"}],
            "containerStatuses": [{"name": each, "ready": not reason, "state": state} for each in names],
            **changes,
        },
    }
