"""Remember which targets greet their clients, because such servers can block an address that connects and leaves."""

from __future__ import annotations

import math
from dataclasses import dataclass
from time import monotonic

from meshkit.base.protocols import protocol_catalog
from meshkit.probes.reasons import SPARED, ProbeFailed
from meshkit.probes.sample import Sample

GREETERS = frozenset({"mysql", "ssh", "smtp"})
"""The protocols whose servers always speak first."""

GREETINGS = {protocol: f"greeting of {title}" for protocol, title in protocol_catalog.TITLES.items()}
"""The first entry of a sample's answers, by protocol. Released versions refuse results with a new field."""

SSH_INTERVAL_S = 2.0
SSH_BURST = 5
"""OpenSSH adds a penalty of 1 s for each connection without a login, and enforces it from 15 s (sshd_config(5))."""

Key = tuple[str, int]


@dataclass(slots=True)
class Server:
    """What earlier connections have shown about a target. Times are monotonic.

    ``credit`` is the number of connections that may close without listening. ``is_fresh`` means that no connection has
    listened since the start or the last failure. ``is_reported`` means that a probe's sample names the protocol.
    """

    key: Key
    is_greeter: bool
    protocol: str = ""
    credit: float = 0
    listeners: int = 0
    is_fresh: bool = True
    is_reported: bool = False
    settled_at: float = 0.0
    paid_until: float = 0.0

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


class Servers(dict[Key, Server]):
    """The servers by host and port. Without ``may_repeat``, a server that counts connections gets only one probe."""

    def __init__(self, *, may_repeat: bool) -> None:
        super().__init__()
        self.may_repeat = may_repeat
        self.paused: dict[Key, float] = {}
        """The time until which no probe of a server starts, because its first connection still listens."""

    def __missing__(self, key: Key) -> Server:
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


def _get_key(target: object) -> Key:
    return getattr(target, "host", ""), getattr(target, "port", 0)
