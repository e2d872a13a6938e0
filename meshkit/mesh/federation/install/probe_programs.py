"""Store the programs of the mesh probe's release in ConfigMaps, which would be too large for Helm values."""

from __future__ import annotations

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.federation.context import Context
from meshkit.mesh.keeper.keeper_program import KEEPER, get_archive_name
from meshkit.probes.control import agent_config_maps

KEEPER_LABELS = {"app": "mesh-probe", "component": "keeper"}
KEEPER_SELECTOR = "app=mesh-probe,component=keeper"


def create_config_maps(context: Context, datacenter: Datacenter, release: ReleaseSpec) -> None:
    """Create the missing ConfigMaps of the agent and the keeper."""
    agent_config_maps.create_config_maps(context, datacenter, release.values)
    if is_keeper_missing(context, datacenter):
        archive = mesh_manifests.create_object("ConfigMap", get_archive_name(), datacenter)
        archive["metadata"]["labels"] |= KEEPER_LABELS
        archive |= {"immutable": True, "binaryData": KEEPER.binary_data}
        kube = context.kube[datacenter.name]
        unlabeled = kube.get(Ref("ConfigMap", get_archive_name(), datacenter.namespace))
        kube.apply(KEEPER.keep_stored_archive(archive, unlabeled))


def is_keeper_missing(context: Context, datacenter: Datacenter) -> bool:
    """Return whether a datacenter needs the ConfigMap with this version's keeper, and lacks it."""
    return datacenter.has_keeper and get_archive_name() not in _list_keepers(context, datacenter)


def delete_old_archives(context: Context, datacenter: Datacenter) -> None:
    """Delete the programs of earlier versions."""
    agent_config_maps.delete_old_archives(context, datacenter)
    for name in _list_keepers(context, datacenter):
        if name != get_archive_name():
            context.kube[datacenter.name].delete(Ref("ConfigMap", name, datacenter.namespace))


def _list_keepers(context: Context, datacenter: Datacenter) -> list[str]:
    found = context.kube[datacenter.name].list_metadata("ConfigMap", datacenter.namespace, selector=KEEPER_SELECTOR)
    return [metadata["name"] for metadata in found]
