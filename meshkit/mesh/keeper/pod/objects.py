"""Read the objects in Consul's namespace, and write the ConfigMap with the gateways' addresses."""

from __future__ import annotations

import ipaddress
import json
import socket

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import ApiClient, Object

OPTIONS = "meshkit.dev/gateway"


class ClusterObjects:
    """The objects in Consul's namespace. All methods can raise ProgramError."""

    def __init__(self, api: ApiClient, namespace: str) -> None:
        self._api = api
        self._path = f"/api/v1/namespaces/{namespace}"

    def find(self, resource: str, name: str) -> Object:
        """Return an object, or an empty one if it doesn't exist."""
        return self._api.find(f"{self._path}/{resource}/{name}") or {}

    def read_data(self, name: str) -> dict[str, str]:
        """Return the data of a ConfigMap, or nothing if it doesn't exist."""
        return self.find("configmaps", name).get("data") or {}

    def store(self, key: str, text: str) -> None:
        """Set a key in the ConfigMap with the addresses. An alert reports if that ConfigMap is missing."""
        found = self.find("configmaps", keeper_addresses.CONFIG_MAP)
        data = found.get("data") or {}
        if found and data.get(key, "") != text:
            changed = found | {"data": data | {key: text}}
            self._api.request("PUT", f"{self._path}/configmaps/{keeper_addresses.CONFIG_MAP}", changed)


def is_wrongly_public(service: Object, host: str) -> bool:
    """Return whether an internal load balancer has a public address, which ``federate`` refuses too."""
    options = (service["metadata"].get("annotations") or {}).get(OPTIONS) or "{}"
    try:
        if not json.loads(options).get("internal"):
            return False
        _, _, addresses = socket.gethostbyname_ex(host)
    except (OSError, ValueError) as error:
        raise ProgramError(f"can't check that the load balancer {host} is internal: {error}") from error
    return any(ipaddress.ip_address(address).is_global for address in addresses)
