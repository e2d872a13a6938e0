"""Open a TCP connection, and optionally hold a conversation over it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.conversation import Conversation, Step, check_steps
from meshkit.probes.mechanisms.probe_connections import TcpStream, connect
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Expired, Steps
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route


@dataclass(frozen=True, slots=True)
class TcpTarget:
    """A host name or address, a port, and what to send and to expect."""

    host: str
    port: int
    steps: tuple[Step, ...] = ()
    route: Route | None = None
    mechanism: ClassVar[str] = "tcp"

    def __post_init__(self) -> None:
        check_steps(self.steps)
        if any(step.starttls for step in self.steps):
            raise ValueError("only tls probes support starttls, so replace tcp with tls")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Connect. Without steps, close with a reset, and let some connections first listen for a greeting."""
        server = resources.servers[self.host, self.port]
        if server.protocol:
            resources.servers.admit(server, record)
        try:
            connection = yield from connect(resources, record, self.host, self.port, self.route)
        except (OSError, Expired, ProbeFailed):
            server.expect_restart()
            raise
        if self.steps:
            stream = TcpStream(connection)
            stream.on_first_data = server.examine_reply
            try:
                yield from Conversation(resources, record, stream).hold(self.steps)
                yield from stream.finish()
            finally:
                stream.close()
        elif server.take_over:
            server.take_over(connection)
        elif server.credit:
            server.credit -= 1
            connection.close()
        else:
            yield from greeting.leave(resources, record, server, TcpStream(connection))
