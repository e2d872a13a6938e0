"""Find replicas that share a node or a zone, although the scheduler could use others."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import OS_LABEL, get_labels, get_name, get_value, is_ready, is_selected
from meshkit.base.model.federation_state import Crowding, ReplicaGroup
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.node_states import get_zone

NODE_FIELDS = (
    *("metadata.name", "metadata.labels", "spec.unschedulable", "spec.taints"),
    *("status.conditions.type", "status.conditions.status"),
)
NODE_AFFINITY = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution"

MIN_SERVERS_TO_MOVE = 3
"""The smallest number of servers that keeps a quorum while one of them moves."""


@dataclass(frozen=True)
class ClusterNodes:
    """The nodes of a cluster by name, and the names of those that don't respond."""

    kube: Kube
    nodes: Mapping[str, Manifest]
    lost: Collection[str]

    def find_crowding(self, group: ReplicaGroup, listed: Sequence[Manifest]) -> Crowding | None:
        """Return the node or zone that all replicas share, or None. A single replica can't be spread."""
        pods = [pod for pod in listed if get_value(pod, "spec.nodeName") in self.nodes and _is_active(pod)]
        if len(pods) <= 1:
            return None
        names = {pod["spec"]["nodeName"] for pod in pods}
        zones = {get_zone(self.nodes[name]) for name in names}
        pod = max(pods, key=get_name)
        usable = [node for name, node in self.nodes.items() if name not in {*names, *self.lost} and can_run(pod, node)]
        elsewhere = [node for node in usable if get_zone(node) not in {*zones, ""}] if len(zones) == 1 else []
        shares_node = len(names) == 1 and bool(usable)
        if not shares_node and (not elsewhere or "" in zones):
            return None
        can_move = group != "servers" or (len(pods) >= MIN_SERVERS_TO_MOVE and all(map(is_ready, listed)))
        return Crowding(
            group,
            namespace=pod["metadata"]["namespace"],
            replicas=len(pods),
            domain="node" if shares_node else "zone",
            name=min(names if shares_node else zones),
            pod=get_name(pod) if can_move else "",
            claims=self._find_binding_claims(pod, elsewhere or usable),
        )

    def _find_binding_claims(self, pod: Manifest, targets: Sequence[Manifest]) -> tuple[str, ...]:
        """Return the claims whose volumes none of the target nodes can attach."""
        volumes = pod["spec"].get("volumes") or ()
        claims = filter(None, (get_value(volume, "persistentVolumeClaim.claimName") for volume in volumes))
        return tuple(claim for claim in claims if not self._can_attach(pod, claim, targets))

    def _can_attach(self, pod: Manifest, claim: str, targets: Sequence[Manifest]) -> bool:
        try:
            found = self.kube.get(Ref("PersistentVolumeClaim", claim, pod["metadata"]["namespace"]))
            name = get_value(found, "spec.volumeName")
            volume = self.kube.get(Ref("PersistentVolume", name)) if name else None
        except ForbiddenError:
            zone = get_zone(self.nodes[pod["spec"]["nodeName"]])
            return any(get_zone(node) == zone for node in targets)  # the clouds' default volumes are zonal
        return any(_matches(get_value(volume, "spec.nodeAffinity.required"), node) for node in targets)


def read_nodes(kube: Kube, lost: Collection[str]) -> ClusterNodes:
    """Return a cluster's nodes. Raise ForbiddenError if the user may not list them."""
    return ClusterNodes(kube, {get_name(node): node for node in kube.list("Node", only=NODE_FIELDS)}, lost)


def can_run(pod: Manifest, node: Manifest) -> bool:
    """Return whether a node is ready, and fits a pod's tolerations, node selector and node affinity."""
    labels = get_labels(node)
    if not is_ready(node) or get_value(node, "spec.unschedulable") or labels.get(OS_LABEL, "linux") != "linux":
        return False
    taints = [taint for taint in get_value(node, "spec.taints") or () if taint["effect"] != "PreferNoSchedule"]
    tolerations = pod["spec"].get("tolerations") or ()
    return (
        all(any(_tolerates(each, taint) for each in tolerations) for taint in taints)
        and is_selected({"matchLabels": pod["spec"].get("nodeSelector")}, labels)
        and _matches(get_value(pod, NODE_AFFINITY), node)
    )


def _is_active(pod: Manifest) -> bool:
    has_ended = get_value(pod, "status.phase") in ("Succeeded", "Failed")
    return not has_ended and not pod["metadata"].get("deletionTimestamp")


def _tolerates(toleration: Manifest, taint: Manifest) -> bool:
    has_value = toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", "")
    has_key = (toleration.get("key") or taint["key"]) == taint["key"]
    return bool(has_value and has_key and (toleration.get("effect") or taint["effect"]) == taint["effect"])


def _matches(selector: Manifest | None, node: Manifest) -> bool:
    """Return whether a node matches one of the terms of a NodeSelector. Without a selector, all nodes match."""
    if not selector:
        return True
    fields = {"metadata.name": get_name(node)}
    return any(
        is_selected(term, get_labels(node)) and is_selected({"matchExpressions": term.get("matchFields")}, fields)
        for term in selector.get("nodeSelectorTerms") or ()
    )
