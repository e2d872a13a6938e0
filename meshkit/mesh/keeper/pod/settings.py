"""Read the keeper's settings, which the chart passes as JSON."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from meshkit.base.pod.pod_consul import ConsulClient, read_credentials
from meshkit.mesh.consul import names


@dataclass(frozen=True)
class Settings:
    """The keeper's datacenter, and the name of the federation's primary."""

    datacenter: str
    primary: str
    namespace: str
    registers_gateway: bool = False
    follows_service: bool = False
    """Whether the gateway's public address is that of its load balancer, and not one from the user."""
    port: int = 9100
    consul_url: str = f"https://{names.SERVER_API}:{names.HTTPS_PORT}"
    ca_file: str = "/consul/tls/ca/ca.crt"

    @property
    def server_name(self) -> str:
        """Return the name that the certificates of the datacenter's servers must contain."""
        return f"server.{self.datacenter}.{names.DOMAIN}"

    def create_consul_client(self, token_file: str = "") -> ConsulClient:
        """Return a client for the datacenter's servers."""
        return ConsulClient(self.consul_url, self.server_name, partial(read_credentials, self.ca_file, token_file))
