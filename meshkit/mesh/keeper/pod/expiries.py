"""Report the ends of the certificates that Consul really uses."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Iterator

from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import names
from meshkit.mesh.keeper.pod.certificates import Validity, read_validity
from meshkit.mesh.keeper.pod.tasks import create_gauge

TIMEOUT_S = 3.0


class ServedCertificates:
    """Reads the certificate of each server, which differs from that in the Secret if the server doesn't reload it."""

    name = "server-certificates"

    def __init__(self, host: str = names.SERVERS, port: int = names.HTTPS_PORT) -> None:
        self._host = host
        self._port = port

    def run(self) -> Iterator[MetricFamily]:
        """Yield the first end. Skip servers that are down, because they read the Secret when they start."""
        first = min(self._read_validities(), key=lambda validity: validity.end, default=None)
        if first is None:
            return
        yield create_gauge(
            "meshkit_keeper_served_certificate_end_timestamp_seconds",
            "First end of a certificate that a running Consul server presents.",
            first.end,
        )
        if first.is_overdue(time.time()):
            end = time.strftime("%Y-%m-%d", time.gmtime(first.end))
            raise ProgramError(f"a Consul server still uses a certificate that is valid only until {end}")

    def _read_validities(self) -> Iterator[Validity]:
        try:
            found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except OSError:
            return
        for *_, address in found:
            try:
                pem = ssl.get_server_certificate((str(address[0]), self._port), timeout=TIMEOUT_S)
            except OSError:
                continue
            yield read_validity(pem)


class MeshCa:
    """Reads the root CA of proxies and sidecars, which Consul never renews. This needs no token."""

    name = "mesh-ca"

    def __init__(self, consul: ConsulClient) -> None:
        self._consul = consul

    def run(self) -> Iterator[MetricFamily]:
        """Yield the end of the active root."""
        for root in self._consul.request("GET", "/v1/connect/ca/roots?stale")["Roots"] or ():
            if root["Active"]:
                yield create_gauge(
                    "meshkit_keeper_mesh_ca_end_timestamp_seconds",
                    "End of the root CA of proxies and sidecars.",
                    read_validity(root["RootCert"]).end,
                )
