"""Detect two faults that leave all pods ready, and that only a command can repair.

The Consul servers can lose their data, for example together with their volumes. The cluster's DNS server can stop
reaching Consul, as after the Service got another cluster IP.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus

from meshkit.base.pod.log import StatusError
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import consul_names
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, Settings, create_gauge

UNKNOWN_TOKEN = "ACL not found"  # noqa: S105 - Consul's error message


class ConsulData:
    """Looks for two things that only commands and new pods write: the keeper's token, and the mesh probe's entry."""

    name = "consul-data"

    def __init__(self, settings: Settings, consul: ConsulClient) -> None:
        self._settings = settings
        self._consul = consul

    def run(self) -> Iterator[MetricFamily]:
        """Yield which data is missing. Only the primary can lose tokens, because secondaries replicate them again."""
        service = consul_names.probe_service(self._settings.datacenter)
        try:
            entries = self._consul.request("GET", f"/v1/catalog/service/{service}")
        except StatusError as error:
            is_unknown = error.status == HTTPStatus.FORBIDDEN and UNKNOWN_TOKEN in str(error)
            if not is_unknown or self._settings.datacenter != self._settings.primary:
                raise
            yield _create_metric("tokens", is_missing=True)
        else:
            yield _create_metric("catalog", is_missing=not entries)


def _create_metric(data: str, *, is_missing: bool) -> MetricFamily:
    text = "1 if the primary lacks the keeper's token, or if the catalog lacks the mesh probe."
    return create_gauge("meshkit_keeper_consul_data_missing", text, int(is_missing), data=data)


@dataclass
class DnsForwarding:
    """Resolves the name of Consul's servers, if ``meshkit dns enable`` has created its Service."""

    objects: ClusterObjects
    name = "dns-forwarding"

    def run(self) -> Iterator[MetricFamily]:
        """Yield whether the lookup works."""
        if self.objects.find("services", consul_names.DNS_SERVICE):
            text = "1 if the cluster's DNS server resolves the name of Consul's servers."
            yield create_gauge(
                "meshkit_keeper_dns_up", text, int(_can_resolve(f"consul.service.{consul_names.DOMAIN}."))
            )


def _can_resolve(name: str) -> bool:
    try:
        socket.gethostbyname(name)
    except OSError:
        return False
    return True
