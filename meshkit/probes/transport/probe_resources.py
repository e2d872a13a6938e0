"""Hold what all probes of a process share: the loop, the sockets, the credentials and the knowledge about servers.

Each mechanism gets the same ``ProbeResources``. The name resolver and the ICMP sockets are created on first use.
``Servers`` remembers which targets greet their clients, because such servers can block an address that connects and
leaves.
"""

from __future__ import annotations

import math
import socket
from collections import defaultdict
from collections.abc import Callable, Collection, Generator, Mapping
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any

from meshkit.base.protocols import protocol_catalog
from meshkit.probes.reasons import SPARED, ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport import timed_sockets
from meshkit.probes.transport.host_names import Address, NameResolver, parse_address
from meshkit.probes.transport.icmp_sockets import PingSocket
from meshkit.probes.transport.probe_loop import Loop, Wait
from meshkit.probes.transport.probe_route import FAMILIES, DirectRoute
from meshkit.probes.transport.search_workers import SearchWorkers
from meshkit.probes.transport.secret_values import SecretValues, Token
from meshkit.probes.transport.tls_contexts import MeshCertificate, TlsContexts

GREETERS = frozenset({"mysql", "ssh", "smtp"})
"""The protocols whose servers always speak first."""

GREETINGS = {protocol: f"greeting of {title}" for protocol, title in protocol_catalog.TITLES.items()}
"""The first entry of a sample's answers, by protocol. Released versions refuse results with a new field."""

SSH_INTERVAL_S = 2.0
SSH_BURST = 5
"""OpenSSH adds a penalty of 1 s for each connection without a login, and enforces it from 15 s (sshd_config(5))."""

ServerKey = tuple[str, int]


@dataclass(slots=True)
class Server:
    """What earlier connections have shown about a target. Times are monotonic.

    ``credit`` is the number of connections that may close without listening. ``is_fresh`` means that no connection has
    listened since the start or the last failure. ``is_reported`` means that a probe's sample names the protocol.
    """

    key: ServerKey
    is_greeter: bool
    protocol: str = ""
    credit: float = 0
    listeners: int = 0
    is_fresh: bool = True
    is_reported: bool = False
    settled_at: float = 0.0
    paid_until: float = 0.0
    take_over: Callable[[Any], None] | None = None
    """A function that gets the open connections of TCP probes, and closes them."""

    def remember(self, protocol: str) -> None:
        """Make all later connections listen."""
        self.protocol = protocol
        self.is_greeter = True
        self.credit = 0

    def expect_restart(self) -> None:
        """Make the next connection listen, because another server may start at this address."""
        if self.credit != math.inf:
            self.credit = 0
            self.is_fresh = True

    def examine_reply(self, data: bytes) -> None:
        """Remember a greeting that arrived only after the probe had spoken."""
        if (protocol := protocol_catalog.recognize(data)) in GREETERS:
            self.remember(protocol)


class Servers(dict[ServerKey, Server]):
    """The servers by host and port. Without ``may_repeat``, a server that counts connections gets only one probe."""

    def __init__(self, *, may_repeat: bool) -> None:
        super().__init__()
        self.may_repeat = may_repeat
        self.paused: dict[ServerKey, float] = {}
        """The time until which no probe of a server starts, because its first connection still listens."""

    def __missing__(self, key: ServerKey) -> Server:
        server = self[key] = Server(key, is_greeter=key[1] in protocol_catalog.GREETING_PORTS)
        return server

    def exempt(self, target: object) -> None:
        """Let TCP probes never listen to this target."""
        self[_get_key(target)].credit = math.inf

    def is_paused(self, target: object) -> bool:
        """Return whether a probe of this target must start later."""
        key = _get_key(target)
        if self.paused.get(key, math.inf) <= monotonic():
            del self.paused[key]
        return key in self.paused

    def admit(self, server: Server, record: Sample) -> None:
        """End a probe without a sample if its connection could get this address blocked."""
        if server.protocol in protocol_catalog.RISKS and not self.may_repeat:
            if server.is_reported:
                raise ProbeFailed(SPARED)
            # The greeting came after its probe had ended. This probe is the last one, even if it gets no answer.
            server.is_reported = True
            record.answers = (GREETINGS[server.protocol],)
        if server.protocol == "ssh":
            now = monotonic()
            if server.paid_until - now > (SSH_BURST - 1) * SSH_INTERVAL_S:
                raise ProbeFailed(SPARED)
            server.paid_until = max(server.paid_until, now) + SSH_INTERVAL_S


def _get_key(target: object) -> ServerKey:
    return getattr(target, "host", ""), getattr(target, "port", 0)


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
        self._stamping = timed_sockets.enable_timestamps_globally()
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
