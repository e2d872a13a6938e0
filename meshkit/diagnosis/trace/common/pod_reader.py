"""Read the pods of a hop."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_condition, get_value, is_ready
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.node_states import get_lost_node
from meshkit.clusters.pod_problems import find_unready_containers
from meshkit.diagnosis.trace.common.evidence import Pod
from meshkit.mesh.consul import envoy_admin


def list_pods(kube: Kube, namespace: str, selector: str) -> list[Manifest]:
    """Return the matching pods that are not being deleted. Ended pods, such as evicted ones, count only if all are."""
    found = [
        pod for pod in kube.list("Pod", namespace, selector=selector) if "deletionTimestamp" not in pod["metadata"]
    ]
    return [pod for pod in found if get_value(pod, "status.phase") not in ("Failed", "Succeeded")] or found


def parse_pod(found: Manifest) -> Pod:
    """Return the fields of a pod that a trace needs."""
    scheduled = get_condition(found, "PodScheduled")
    node = get_lost_node(found)
    reasons = (
        *([f"not scheduled: {scheduled.get('message', '')}"] if scheduled.get("status") == "False" else ()),
        *(f"{container}: {reason}" for container, reason in find_unready_containers(found)),
    )
    return Pod(
        name=str(found["metadata"]["name"]),
        namespace=str(found["metadata"]["namespace"]),
        address=str(found.get("status", {}).get("podIP", "")),
        ready=is_ready(found) and not found["metadata"].get("deletionTimestamp"),
        not_ready_reasons=(f"{node} doesn't respond",) if node else reasons,
        containers=envoy_admin.list_containers(found),
        lost_node=node,
        manifest=found,
    )
