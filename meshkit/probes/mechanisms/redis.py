"""Send PING to Redis or Valkey. A request for a password is a success."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from meshkit.probes.mechanisms.greeting import ask
from meshkit.probes.mechanisms.tls_connections import HandshakeOptions, Peer, TlsOptions, open_stream
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Steps
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route


@dataclass(frozen=True)
class RedisTarget(TlsOptions):
    """A host and a port."""

    host: str
    port: int = 6379
    tls: bool = False
    route: Route | None = None
    mechanism: ClassVar[str] = "redis"

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.tls:
            self.require_tls("tls: true")

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake."""
        return self.tls

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send PING, and QUIT after the reply."""
        offer = HandshakeOptions(self, self.host) if self.tls else None
        stream = yield from open_stream(
            resources, record, Peer(self.host, self.port, self.route), offer, "wrong_protocol"
        )
        try:
            yield from ask(stream, record, self.mechanism)
        finally:
            stream.close()
