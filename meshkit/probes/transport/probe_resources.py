"""Create the resources that all probes of a process share.

The name resolver and the ICMP sockets are created on first use.
"""

from __future__ import annotations

import socket
from collections import defaultdict
from collections.abc import Collection, Generator, Mapping
from pathlib import Path
from typing import Any

from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport import packet_timestamps
from meshkit.probes.transport.icmp_sockets import PingSocket
from meshkit.probes.transport.identity import MeshCertificate, TlsContexts
from meshkit.probes.transport.loop import Loop, Wait
from meshkit.probes.transport.names import Address, NameResolver, parse_address
from meshkit.probes.transport.route import FAMILIES, DirectRoute
from meshkit.probes.transport.search_workers import SearchWorkers
from meshkit.probes.transport.secret_values import SecretValues, Token
from meshkit.probes.transport.servers import Servers


class ProbeResources:
    """Event loop, name resolver, ICMP sockets, TLS contexts, secrets and the workers for patterns.

    ``identity`` is the directory of the agent's mesh certificate. ``identities`` maps other services to their
    certificates. Without ``may_repeat``, a server that counts connections gets only one probe.
    """

    def __init__(
        self,
        identity: Path | None = None,
        identities: Mapping[str, MeshCertificate] | None = None,
        *,
        may_repeat: bool = True,
    ) -> None:
        self.loop = Loop()
        self.servers = Servers(may_repeat=may_repeat)
        self._stamping = packet_timestamps.enable_globally()
        self.identity = identity
        self.contexts = TlsContexts(identity, identities or {})
        self._names: NameResolver | None = None
        self._pings: dict[tuple[socket.AddressFamily, bool, str], PingSocket] = {}
        self.secrets = SecretValues()
        self.tokens: defaultdict[str, Token] = defaultdict(Token)
        self.searches = SearchWorkers()
        self.private_ports: Collection[int] = ()
        """Ports on loopback to which probes must not connect."""

    def close(self) -> None:
        """Close sockets and stop threads."""
        for pings in self._pings.values():
            pings.close()
        if self._names:
            self._names.close()
        self.loop.close()
        self.searches.close()
        self._stamping.close()

    def resolve_all(
        self, record: Sample, host: str, port: int, route: DirectRoute | None = None
    ) -> Generator[Wait, Any, list[Address]]:
        """Return a host's addresses that suit the route. IP addresses need no lookup, and have no phase ``resolve``."""
        if literal := parse_address(host, port):
            found = [literal]
        else:
            self._names = self._names or NameResolver(self.loop)
            found = yield from self._names.resolve(record, host, port)
        if route and route.version:
            found = [each for each in found if each[0] == FAMILIES[route.version]]
            if not found:
                raise ProbeFailed("name_no_data", format_one_line(f"{host} has no IPv{route.version} address"))
        return found

    def resolve(
        self, record: Sample, host: str, port: int, route: DirectRoute | None = None
    ) -> Generator[Wait, Any, Address]:
        """Return a host's preferred address, for mechanisms without a connection."""
        first, *others = yield from self.resolve_all(record, host, port, route)
        record.address = first[1][0] if others else ""
        return first

    def pings(self, family: socket.AddressFamily, *, dont_fragment: bool = False, source: str = "") -> PingSocket:
        """Return the shared ICMP socket for an IP version. A ``dont_fragment`` socket never fragments packets."""
        key = (family, dont_fragment, source)
        if key not in self._pings:
            self._pings[key] = PingSocket(self.loop, family, dont_fragment=dont_fragment, source=source)
        return self._pings[key]
