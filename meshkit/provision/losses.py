"""List the data that is deleted with a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import Approvals, Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.provision.clouds import LAB
from meshkit.provision.records import Record

CLUSTER = "Cluster"
CLAIM = "PersistentVolumeClaim"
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
    volumes = list_volumes(kube)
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


def list_volumes(kube: Kube) -> Sequence[Manifest]:
    """Return the PersistentVolumes of a cluster."""
    return kube.list(VOLUME, only=(*NAMES, "spec"))


def is_reclaimed(volume: Manifest) -> bool:
    """Return whether Kubernetes deletes a volume. It applies the reclaim policy only to volumes that had a claim."""
    return get_value(volume, POLICY) == "Delete" and bool(get_value(volume, "spec.claimRef"))


def find_container(record: Record, volume: Manifest) -> str:
    """Return the part of the cluster that stores a volume, or an empty string if the volume can outlive the cluster."""
    if _is_in_node_group(record, volume):
        return f"the resource group {get_node_group(record)}"
    is_on_node = record.spec.cloud == LAB or volume["spec"].keys() & {"local", "hostPath"}
    return "its node" if is_on_node else ""


def get_node_group(record: Record) -> str:
    """Return the resource group that Azure deletes with a cluster, or an empty string in other clouds.

    https://learn.microsoft.com/azure/aks/delete-cluster
    """
    return f"{record.cloud_name}-nodes" if record.spec.cloud == "azure" else ""


def get_handle(volume: Manifest) -> str:
    """Return a volume's name in the cloud."""
    handle = get_value(volume, "spec.csi.volumeHandle") or get_value(volume, "spec.azureDisk.diskURI")
    return str(handle or volume["metadata"]["name"])


def _name_claims(record: Record, claims: Sequence[Manifest], volumes: Sequence[Manifest]) -> Iterator[Deletion]:
    staying = {each["metadata"]["name"]: get_handle(each) for each in volumes if not _find_cause(record, each)}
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
    if is_reclaimed(volume):
        claim = volume["spec"]["claimRef"]
        return f"with its claim {claim.get('namespace')}/{claim.get('name')}"
    if not (container := find_container(record, volume)):
        return ""
    despite = ", despite its reclaim policy Retain" if get_value(volume, POLICY) == "Retain" else ""
    return f"with {container}{despite}"


def _is_in_node_group(record: Record, volume: Manifest) -> bool:
    """Return whether a volume is in the resource group of an AKS cluster's nodes. Azure ignores the case of names."""
    if not (group := get_node_group(record).lower()):
        return False
    handle = get_handle(volume).lower()
    if get_value(volume, "spec.csi.driver") not in AZURE_SHARES:
        return f"/resourcegroups/{group}/" in handle or "azureFile" in volume["spec"]
    # The handle is GROUP#ACCOUNT#SHARE or any other text. The drivers' default is the group of the nodes.
    attributes = {key.lower(): value for key, value in (get_value(volume, "spec.csi.volumeAttributes") or {}).items()}
    in_handle = handle.partition("#")[0] if "#" in handle else ""
    return (attributes.get("resourcegroup") or in_handle or group).lower() == group


def _refuse_retained(record: Record, volumes: Sequence[Manifest]) -> MeshkitError:
    return MeshkitError(
        f"Azure would delete volumes with the reclaim policy Retain, which are in the group {get_node_group(record)}",
        hint="copy their data to another resource group. Then add --force to delete them with the cluster",
        detail="\n".join(f"persistentvolume/{each['metadata']['name']}: {get_handle(each)}" for each in volumes),
        scope=record.name,
    )
