"""Register the proxies of a namespace in Consul's catalog, from which the mesh gateways get their routes."""

from __future__ import annotations

from meshkit.base.model.exposure import Place
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.mesh.consul import capabilities
from meshkit.mesh.federation.server_versions import find_oldest_version
from meshkit.services.expose.planning.configs import get_identity
from meshkit.services.expose.pod.consul_tasks import create_writes


def register(consul: Consul, place: Place, address: str) -> None:
    """Register the address of the proxies' Service, which stays valid while pods come and go."""
    preliminary, final = create_writes(get_identity(place), address)
    version = find_oldest_version(consul.lan_members(), place.datacenter)
    if capabilities.EVENTS_AFTER_COMMIT.is_missing_in(version):
        consul.register(preliminary)
    consul.register(final)
