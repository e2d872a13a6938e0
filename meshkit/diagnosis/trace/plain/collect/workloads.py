"""Find the workload that controls a pod."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest
from meshkit.diagnosis.trace.plain.collect.objects import WORKLOADS, Objects

KINDS = dict(zip(("Deployment", "StatefulSet", "DaemonSet", "Job"), WORKLOADS, strict=True))
"""The kinds of workloads, each with its name in the Kubernetes backend."""


def find_workload(objects: Objects, pod: Manifest) -> Manifest | None:
    """Return the Deployment, StatefulSet, DaemonSet or Job of a pod, or None if it has none that the user can read."""
    namespace = pod["metadata"]["namespace"]
    kind, name = get_controller(pod)
    if kind == "ReplicaSet":
        kind, name = get_controller(objects.get("ReplicaSet", name, namespace) or {})
    if kind in KINDS and (workload := objects.get(KINDS[kind], name, namespace)):
        return {**workload, "kind": kind}
    return None


def get_controller(manifest: Manifest) -> tuple[str, str]:
    """Return the kind and name of an object's controller. Other projects reuse the names of the built-in kinds."""
    for owner in manifest.get("metadata", {}).get("ownerReferences") or ():
        if owner.get("controller") and owner.get("apiVersion") in ("apps/v1", "batch/v1"):
            return owner["kind"], owner["name"]
    return "", ""
