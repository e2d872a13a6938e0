"""Detect that the cluster's DNS server no longer reaches Consul, as after the Service got another cluster IP."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from dataclasses import dataclass

from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import names
from meshkit.mesh.keeper.pod.objects import ClusterObjects
from meshkit.mesh.keeper.pod.tasks import create_gauge


@dataclass
class DnsForwarding:
    """Resolves the name of Consul's servers, if ``meshkit dns enable`` has created its Service."""

    objects: ClusterObjects
    name = "dns-forwarding"

    def run(self) -> Iterator[MetricFamily]:
        """Yield whether the lookup works."""
        if self.objects.find("services", names.DNS_SERVICE):
            text = "1 if the cluster's DNS server resolves the name of Consul's servers."
            yield create_gauge("meshkit_keeper_dns_up", text, int(_can_resolve(f"consul.service.{names.DOMAIN}.")))


def _can_resolve(name: str) -> bool:
    try:
        socket.gethostbyname(name)
    except OSError:
        return False
    return True
