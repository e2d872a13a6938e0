"""Complete the handshake of MySQL or MariaDB without a password. A denied login is a success."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from meshkit.base.protocols import protocol_catalog
from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.probe_connections import TcpStream, connect
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Steps
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route


@dataclass(frozen=True)
class MysqlTarget:
    """A host and a port."""

    host: str
    port: int = 3306
    route: Route | None = None
    mechanism: ClassVar[str] = "mysql"

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Read the greeting, and log in until the server decides."""
        server = resources.servers[self.host, self.port]
        server.is_greeter = True
        resources.servers.admit(server, record)
        stream = TcpStream((yield from connect(resources, record, self.host, self.port, self.route)))
        record.enter("processing")
        greeting.pause_probes(resources.servers, server, record)
        listener = yield from greeting.answer_greeting(resources, record, server, stream)
        record.leave()
        if listener.protocol not in ("", "mysql"):
            raise ProbeFailed("wrong_protocol", f"the target speaks {protocol_catalog.TITLES[listener.protocol]}")
        if not listener.answer:
            reason = "timeout_processing" if record.phases["processing"] >= greeting.GREETER_S else "closed"
            raise ProbeFailed(reason, "the target did not complete the handshake")
