"""Choose the version of Consul for the light chart: the default, or the only one that a lab cluster has."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.federation import CONSUL_VERSION_LABEL, Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation.context import Context


def complete_settings(context: Context) -> Federation:
    """Return the federation with its default version of Consul, and with the version that each cluster needs."""
    federation = context.federation
    default = federation.default_consul or versions.DEFAULTS.consul
    chosen = context.each(lambda dc: _choose_consul(context, dc, default))
    datacenters = tuple(chosen[dc.name] for dc in federation.datacenters)
    return replace(federation, default_consul=default, datacenters=datacenters)


def _choose_consul(context: Context, datacenter: Datacenter, default: str) -> Datacenter:
    """Return the datacenter with the Consul version of its nodes, if they can't pull the light chart's image."""
    platform = get_platform(datacenter.platform)
    if not platform or not platform.fixed_consul or mesh_images.get_user_image(datacenter.values):
        return datacenter
    try:
        nodes = context.kube[datacenter.name].list_metadata("Node", "", selector=CONSUL_VERSION_LABEL)
    except MeshkitError:
        return datacenter
    version = nodes[0]["labels"][CONSUL_VERSION_LABEL] if nodes else default
    if version == default:
        return datacenter
    context.observe(Note(f"using Consul {version}, because the lab has no image of {default}", datacenter.name))
    values = mesh_images.pin_version(datacenter.values, version, context.federation.image_registry)
    return replace(datacenter, values=values, consul_version=version)
