"""Start a PostgreSQL session without a password. A request for a password is a success."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

from meshkit.base.protocols.exchange_steps import TlsMode
from meshkit.base.protocols.urls import NAME
from meshkit.probes.mechanisms.greeting import HELLO, ask
from meshkit.probes.mechanisms.tls_connections import HandshakeOptions, Peer, TlsOptions, TlsStream, open_tcp, start_tls
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route

SSL_MODES: dict[str, TlsMode] = {"prefer": "prefer", "require": "require", "disable": "disable"}


@dataclass(frozen=True)
class PostgresTarget(TlsOptions):
    """A host and a port. A rejection by pg_hba.conf is a failure only with a user and a database."""

    host: str
    port: int = 5432
    user: str = ""
    database: str = ""
    sslmode: str = "prefer"
    verify: str = field(default="none", kw_only=True)
    route: Route | None = None
    mechanism: ClassVar[str] = "postgres"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.sslmode not in SSL_MODES:
            raise ValueError("sslmode must be prefer, require or disable; to check the certificate, set verify")
        if self.sslmode != "require":
            self.require_tls("sslmode: require")
        if not (NAME.fullmatch(self.user) and NAME.fullmatch(self.database)):
            raise ValueError("user and database must have at most 63 letters, digits, dots and dashes")

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake."""
        return self.sslmode != "disable"

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Ask for TLS, send the startup message, and leave when the server asks for a password."""
        context = self.get_context(resources)
        hello = replace(HELLO, user=self.user, database=self.database, tls_mode=SSL_MODES[self.sslmode])
        stream = yield from open_tcp(resources, record, Peer(self.host, self.port, self.route), "wrong_protocol")

        def upgrade() -> Generator[Wait, Any, TlsStream]:
            secure = yield from start_tls(record, stream, context, HandshakeOptions(self, self.host))
            record.enter("processing")
            return secure

        try:
            yield from ask(stream, record, self.mechanism, hello, upgrade)
        finally:
            stream.close()
