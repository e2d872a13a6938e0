"""Delete a cluster's load balancers and volumes through Kubernetes.

OpenTofu doesn't know them. They would outlive the cluster, cost money and prevent the deletion of the network.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import get_claim_names, get_value
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.session import AnySession
from meshkit.provision import losses
from meshkit.provision.losses import CLAIM, HINT, NAMES, POLICY
from meshkit.provision.records import Record

GATEWAYS = "gateways.v1.gateway.networking.k8s.io"


def empty(session: AnySession, record: Record, *, force: bool) -> tuple[str, ...]:
    """Delete the objects, wait for the cloud, and return what stays. With ``force``, a timeout is not an error.

    Raise UnplannedError as soon as the cluster has a claim or a volume that the session's approvals lack.
    """
    kube = session.kube[record.name]

    def check() -> tuple[Deletion, ...]:
        found = losses.read(kube, record).deletions
        losses.require(session.approvals, found)
        return found

    def delete_balancers() -> list[str]:
        return _delete(kube, _list_balancers(kube))

    def delete_volumes() -> list[str]:
        claims = [each for each in check() if each.kind == CLAIM]
        # The session's guard doesn't read volumes, so it treats the deletion of each claim as final.
        session.approvals.add(replace(each, is_final=True) for each in claims)
        return _delete_volumes(kube, [Ref(CLAIM, each.name, each.namespace) for each in claims])

    def pending(delete: Callable[[], list[str]]) -> str:
        left = delete()
        return f"not deleted yet: {', '.join(left)}" if left else ""

    check()
    # Volumes are last, because the controller that releases a load balancer may need a pod with a volume.
    for delete in (delete_balancers, delete_volumes):
        try:
            session.wait("delete cluster", record.name, partial(pending, delete), hint=HINT)
        except DeadlineError:
            if not force:
                raise
    check()
    staying = (each for each in losses.list_volumes(kube) if not losses.find_container(record, each))
    volumes = (f"{_name_volume(each)} with reclaim policy {get_value(each, POLICY)}" for each in staying)
    return (*map(_describe, (*_list_balancers(kube), *_list(kube, CLAIM))), *volumes)


def describe_failure(record: Record, error: MeshkitError) -> str:
    """Return the leftover of a cluster that could not be emptied."""
    group = losses.get_node_group(record)
    outside = f" outside the resource group {group}" if group else ""
    return f"its load balancers and volumes{outside}, if it had any ({error.text})"


def list_leftovers(record: Record) -> tuple[str, ...]:
    """Return what stays after a cluster's deletion. Older versions also recorded volumes that Azure deletes."""
    group = losses.get_node_group(record).lower()
    marks = (f"/resourcegroups/{group}/", f"volume {group}#") if group else ()
    return tuple(each for each in record.leftovers if not any(mark in each.lower() for mark in marks))


def _delete_volumes(kube: Kube, claims: list[Ref]) -> list[str]:
    left = _delete(kube, claims)
    for pod in _list_pods_with_claims(kube, claims):
        kube.delete(pod)
    return [*left, *map(_name_volume, filter(losses.is_reclaimed, losses.list_volumes(kube)))]


def _delete(kube: Kube, found: list[Ref]) -> list[str]:
    """Request the deletion of objects, and return their names."""
    for namespace in {ref.namespace for ref in found}:
        _forbid_new_ones(kube, namespace)
    for ref in found:
        kube.delete(ref)
    return [_describe(ref) for ref in found]


def _list(kube: Kube, kind: str) -> list[Ref]:
    try:
        return [_refer(kind, each) for each in kube.list(kind, only=NAMES)]
    except NotFoundError:  # the Gateway API is optional
        return []


def _list_balancers(kube: Kube) -> list[Ref]:
    """Return the objects for which controllers create load balancers in the cloud."""
    services = kube.list("Service", only=(*NAMES, "spec.type"))
    found = [_refer("Service", each) for each in services if get_value(each, "spec.type") == "LoadBalancer"]
    return [*found, *_list(kube, "Ingress"), *_list(kube, GATEWAYS)]


def _list_pods_with_claims(kube: Kube, claims: list[Ref]) -> list[Ref]:
    """Return the pods that use one of the claims. Kubernetes deletes an ephemeral volume's claim with its pod."""
    found = []
    for pod in kube.list("Pod", only=(*NAMES, "spec.volumes")):
        ref = _refer("Pod", pod)
        if any(Ref(CLAIM, name, ref.namespace) in claims for name in get_claim_names(pod)):
            found.append(ref)
    return found


def _name_volume(volume: Manifest) -> str:
    return f"volume {losses.get_handle(volume)}"


def _forbid_new_ones(kube: Kube, namespace: str) -> None:
    """Keep StatefulSets, operators and GitOps from re-creating what was deleted."""
    counted = ("count/ingresses.networking.k8s.io", "count/gateways.gateway.networking.k8s.io")
    limits = dict.fromkeys(("services.loadbalancers", "persistentvolumeclaims", *counted), "0")
    metadata = {"name": "meshkit-down", "namespace": namespace}
    with suppress(ForbiddenError, NotFoundError):  # the namespace is being deleted
        kube.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": limits}})


def _refer(kind: str, found: Manifest) -> Ref:
    return Ref(kind, found["metadata"]["name"], found["metadata"]["namespace"])


def _describe(ref: Ref) -> str:
    return f"{ref} in namespace {ref.namespace}"
