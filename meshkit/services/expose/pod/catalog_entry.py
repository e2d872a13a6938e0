"""Keep the proxies in Consul's catalog after their Service got another address, or the servers lost their data."""

from __future__ import annotations

import time
from contextlib import closing

from meshkit.base.pod.consul import ConsulConnection
from meshkit.base.pod.errors import ProgramError
from meshkit.services.expose.pod import consul_api
from meshkit.services.expose.pod.names import MESH_PORT, PROXY
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.task_errors import MISSING
from meshkit.services.expose.pod.view import Json

INTERVAL_S = 10.0


def create_writes(identity: str, address: str) -> tuple[Json, Json]:
    """Return a preliminary registration and the final one.

    In older versions of Consul, a gateway's watch misses the write during which it starts (hashicorp/consul#16871).
    A new service starts such a watch. Of two different writes, the watch always gets one.
    """
    node: Json = {"Node": identity, "Address": address}
    service = {"ID": identity, "Service": identity, "Address": address, "Port": MESH_PORT, "Connect": {"Native": True}}
    return node | {"Service": service | {"Meta": {"meshkit-write": "first"}}}, node | {"Service": service}


class Registrar:
    """Registers the Service of serving proxies if the catalog lacks its address."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._due = 0.0

    def __call__(self) -> None:
        """Compare the catalog with the Service if that is due."""
        snapshot = self._state.get()
        view = snapshot.view
        service = view.services.get(PROXY)
        # After an error of the task services, the address may be outdated.
        if service is None or not view.credentials or "services" in snapshot.errors or time.monotonic() < self._due:
            return
        address = service.get("clusterIP", "None")
        if address == "None":
            raise ProgramError(f"Service {PROXY} {MISSING}")
        try:
            with closing(consul_api.connect(view)) as api:
                _register(api, view.config["identity"], address)
        except ProgramError:
            if "consul" not in self._state.get().errors:  # otherwise, that task reports the cause
                raise
        self._due = time.monotonic() + INTERVAL_S


def _register(api: ConsulConnection, identity: str, address: str) -> None:
    found = api.request("GET", f"/v1/catalog/service/{identity}")
    if all((each["ServiceAddress"], each["ServicePort"]) != (address, MESH_PORT) for each in found):
        for write in create_writes(identity, address):
            api.request("PUT", "/v1/catalog/register", write)
