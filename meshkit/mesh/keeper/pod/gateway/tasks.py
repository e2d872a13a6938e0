"""Choose the tasks for the addresses of mesh gateways."""

from __future__ import annotations

from meshkit.mesh.keeper.pod.gateway.catalog import GatewayCatalog
from meshkit.mesh.keeper.pod.gateway.moves import AddressList, MoveAnnouncement
from meshkit.mesh.keeper.pod.gateway.registration import GatewayRegistration
from meshkit.mesh.keeper.pod.gateway.relay import Relay
from meshkit.mesh.keeper.pod.gateway.status import GatewayStatus
from meshkit.mesh.keeper.pod.objects import ClusterObjects
from meshkit.mesh.keeper.pod.settings import Settings
from meshkit.mesh.keeper.pod.tasks import KeeperWork

TOKEN_FILE = "/secrets/gateway/value"  # noqa: S105 - a path


def create_gateway_tasks(settings: Settings, objects: ClusterObjects) -> list[KeeperWork]:
    """Return the tasks, and start the relay in a secondary of the light chart."""
    catalog = GatewayCatalog(settings.create_consul_client(TOKEN_FILE), settings.datacenter)
    tasks: list[KeeperWork] = [GatewayStatus(objects, settings)]
    relay = None
    if settings.registers_gateway:
        tasks.append(GatewayRegistration(objects, catalog))
        if settings.datacenter == settings.primary:
            tasks.append(MoveAnnouncement(objects, catalog))
        else:
            relay = Relay()
            relay.start()
    return [*tasks, AddressList(objects, catalog, settings.primary, relay)]
