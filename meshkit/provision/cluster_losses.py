"""List the data that is deleted with a cluster, and delete its load balancers and volumes through Kubernetes.

A plan names the cluster, its claims, and each volume that doesn't outlive it. Whether a volume does depends on its
reclaim policy, and on where it is stored. Azure deletes the resource group of the nodes with everything in it.

OpenTofu doesn't know load balancers and volumes. They would outlive the cluster, cost money and prevent the deletion of
the network. ``empty_cluster`` deletes them first, and stops as soon as it finds data that the plan did not name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import get_claim_names, get_value
from meshkit.base.model.changes import Approvals, Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.protected_objects import CLAIM
from meshkit.clusters.session import AnySession
from meshkit.provision.clouds import LAB
from meshkit.provision.cluster_records import Record

CLUSTER = "Cluster"
VOLUME = "PersistentVolume"
POLICY = "spec.persistentVolumeReclaimPolicy"
NAMES = ("metadata.name", "metadata.namespace")
HINT = "correct the cause and run the command again, or add --force to delete the cluster anyway"
AZURE_SHARES = ("file.csi.azure.com", "blob.csi.azure.com")


class UnplannedError(MeshkitError):
    """A cluster has data that the plan did not name. ``--force`` doesn't skip this error."""


@dataclass(frozen=True)
class Losses:
    """What is deleted with a cluster. ``obstacle`` is the error that stops the deletion without ``--force``."""

    deletions: tuple[Deletion, ...]
    obstacle: MeshkitError | None = None


def read(kube: Kube, record: Record) -> Losses:
    """Return the cluster, its claims, and the volumes that don't outlive it."""
    kube.version()  # don't wait for an unreachable cluster
    claims = kube.list(CLAIM, only=(*NAMES, "spec.volumeName"))
    volumes = _list_volumes(kube)
    deletions = (
        name_cluster(record),
        *_name_claims(record, claims, volumes),
        *_name_volumes(record, volumes),
    )
    retained = [each for each in volumes if get_value(each, POLICY) == "Retain" and _is_in_node_group(record, each)]
    return Losses(deletions, _refuse_retained(record, retained) if retained else None)


def describe_unreadable(record: Record, error: MeshkitError) -> Losses:
    """Return the losses of a cluster whose volumes can't be listed."""
    cluster = name_cluster(record, "with everything in it, including volumes that could not be listed")
    if record.spec.cloud == LAB or record.removal in ("forced", "emptied"):
        return Losses((cluster,))
    hint = error.hint if isinstance(error, ForbiddenError) else ""  # such as the command to log in
    obstacle = MeshkitError(f"can't list the volumes: {error.text}", hint or HINT, error.detail, scope=record.name)
    return Losses((cluster,), obstacle)


def name_cluster(record: Record, why: str = "with everything in it") -> Deletion:
    """Return the deletion of the cluster itself."""
    return Deletion(record.name, CLUSTER, record.cloud_name, why=why)


def require(approvals: Approvals, deletions: Iterable[Deletion]) -> None:
    """Raise UnplannedError unless the plan has named all these deletions."""
    try:
        approvals.require(deletions)
    except MeshkitError as error:
        raise UnplannedError(error.text, error.hint, scope=error.scope) from error


def _list_volumes(kube: Kube) -> Sequence[Manifest]:
    """Return the PersistentVolumes of a cluster."""
    return kube.list(VOLUME, only=(*NAMES, "spec"))


def _is_reclaimed(volume: Manifest) -> bool:
    """Return whether Kubernetes deletes a volume. It applies the reclaim policy only to volumes that had a claim."""
    return get_value(volume, POLICY) == "Delete" and bool(get_value(volume, "spec.claimRef"))


def _find_container(record: Record, volume: Manifest) -> str:
    """Return the part of the cluster that stores a volume, or an empty string if the volume can outlive the cluster."""
    if _is_in_node_group(record, volume):
        return f"the resource group {_get_node_group(record)}"
    is_on_node = record.spec.cloud == LAB or volume["spec"].keys() & {"local", "hostPath"}
    return "its node" if is_on_node else ""


def _get_node_group(record: Record) -> str:
    """Return the resource group that Azure deletes with a cluster, or an empty string in other clouds.

    https://learn.microsoft.com/azure/aks/delete-cluster
    """
    return f"{record.cloud_name}-nodes" if record.spec.cloud == "azure" else ""


def _get_handle(volume: Manifest) -> str:
    """Return a volume's name in the cloud."""
    handle = get_value(volume, "spec.csi.volumeHandle") or get_value(volume, "spec.azureDisk.diskURI")
    return str(handle or volume["metadata"]["name"])


def _name_claims(record: Record, claims: Sequence[Manifest], volumes: Sequence[Manifest]) -> Iterator[Deletion]:
    staying = {each["metadata"]["name"]: _get_handle(each) for each in volumes if not _find_cause(record, each)}
    for claim in claims:
        handle = staying.get(get_value(claim, "spec.volumeName"))
        why = f"its volume {handle} stays" if handle else ""
        metadata = claim["metadata"]
        yield Deletion(
            cluster=record.name,
            kind=CLAIM,
            name=metadata["name"],
            namespace=metadata["namespace"],
            why=why,
            is_final=not handle,
        )


def _name_volumes(record: Record, volumes: Sequence[Manifest]) -> Iterator[Deletion]:
    for volume in volumes:
        if cause := _find_cause(record, volume):
            yield Deletion(record.name, VOLUME, volume["metadata"]["name"], why=cause)


def _find_cause(record: Record, volume: Manifest) -> str:
    """Return why a volume is deleted, or an empty string if it stays."""
    if _is_reclaimed(volume):
        claim = volume["spec"]["claimRef"]
        return f"with its claim {claim.get('namespace')}/{claim.get('name')}"
    if not (container := _find_container(record, volume)):
        return ""
    despite = ", despite its reclaim policy Retain" if get_value(volume, POLICY) == "Retain" else ""
    return f"with {container}{despite}"


def _is_in_node_group(record: Record, volume: Manifest) -> bool:
    """Return whether a volume is in the resource group of an AKS cluster's nodes. Azure ignores the case of names."""
    if not (group := _get_node_group(record).lower()):
        return False
    handle = _get_handle(volume).lower()
    if get_value(volume, "spec.csi.driver") not in AZURE_SHARES:
        return f"/resourcegroups/{group}/" in handle or "azureFile" in volume["spec"]
    # The handle is GROUP#ACCOUNT#SHARE or any other text. The drivers' default is the group of the nodes.
    attributes = {key.lower(): value for key, value in (get_value(volume, "spec.csi.volumeAttributes") or {}).items()}
    in_handle = handle.partition("#")[0] if "#" in handle else ""
    return (attributes.get("resourcegroup") or in_handle or group).lower() == group


def _refuse_retained(record: Record, volumes: Sequence[Manifest]) -> MeshkitError:
    return MeshkitError(
        f"Azure would delete volumes with the reclaim policy Retain, which are in the group {_get_node_group(record)}",
        hint="copy their data to another resource group. Then add --force to delete them with the cluster",
        detail="\n".join(f"persistentvolume/{each['metadata']['name']}: {_get_handle(each)}" for each in volumes),
        scope=record.name,
    )


GATEWAYS = "gateways.v1.gateway.networking.k8s.io"


def empty_cluster(session: AnySession, record: Record, *, force: bool) -> tuple[str, ...]:
    """Delete the objects, wait for the cloud, and return what stays. With ``force``, a timeout is not an error.

    Raise UnplannedError as soon as the cluster has a claim or a volume that the session's approvals lack.
    """
    kube = session.kube[record.name]

    def check() -> tuple[Deletion, ...]:
        found = read(kube, record).deletions
        require(session.approvals, found)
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
    staying = (each for each in _list_volumes(kube) if not _find_container(record, each))
    volumes = (f"{_name_volume(each)} with reclaim policy {get_value(each, POLICY)}" for each in staying)
    return (*map(_describe, (*_list_balancers(kube), *_list(kube, CLAIM))), *volumes)


def describe_unemptied(record: Record, error: MeshkitError) -> str:
    """Return the leftover of a cluster that could not be emptied."""
    group = _get_node_group(record)
    outside = f" outside the resource group {group}" if group else ""
    return f"its load balancers and volumes{outside}, if it had any ({error.text})"


def list_leftovers(record: Record) -> tuple[str, ...]:
    """Return what stays after a cluster's deletion. Older versions also recorded volumes that Azure deletes."""
    group = _get_node_group(record).lower()
    marks = (f"/resourcegroups/{group}/", f"volume {group}#") if group else ()
    return tuple(each for each in record.leftovers if not any(mark in each.lower() for mark in marks))


def _delete_volumes(kube: Kube, claims: list[Ref]) -> list[str]:
    left = _delete(kube, claims)
    for pod in _list_pods_with_claims(kube, claims):
        kube.delete(pod)
    return [*left, *map(_name_volume, filter(_is_reclaimed, _list_volumes(kube)))]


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
    return f"volume {_get_handle(volume)}"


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
