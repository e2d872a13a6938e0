"""Perform a TLS handshake, and check whether the target keeps the connection open.

TLS 1.3 servers check the client's certificate after the handshake. Sidecars check intentions when they receive the
first bytes. So the probe can send a greeting and wait. Envoy's 403 means that the mesh denied access. If the probe
uses a mesh certificate, a closed connection means the same.

The probe can first ask a server to continue with TLS: SMTP (RFC 3207), IMAP (RFC 9051, 6.2.1) and PostgreSQL
(SSLRequest). Each upgrade gets an inbox of its own, so that no bytes from before the handshake count as a later reply.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any, ClassVar, NamedTuple

from meshkit.base.protocols import postgres, protocol_catalog, smtp
from meshkit.base.protocols.exchange_steps import Answer, Exchange, Inbox, Send, decode
from meshkit.base.protocols.exchange_steps import Step as ExchangeStep
from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.conversation import Conversation, Step, check_steps
from meshkit.probes.mechanisms.greeting import run_exchange
from meshkit.probes.mechanisms.probe_connections import ByteStream, TcpStream, connect
from meshkit.probes.mechanisms.tls_connections import (
    HandshakeOptions,
    Peer,
    TlsOptions,
    TlsStream,
    open_stream,
    start_tls,
)
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait
from meshkit.probes.transport.probe_resources import GREETERS, ProbeResources, Server
from meshkit.probes.transport.probe_route import Route

MAX_LINES = 100
READY = Answer("served")


def _ask_smtp(inbox: Inbox) -> Exchange:
    if not smtp.GREETING.match((yield from inbox.peek(len(b"220 ")))):
        raise ProbeFailed("wrong_protocol", "the target does not speak SMTP")
    yield from _read_smtp_reply(inbox, b"220", "server_error")
    yield Send(b"EHLO meshkit-probe.invalid\r\n")
    if b"STARTTLS" not in (yield from _read_smtp_reply(inbox, b"250", "server_error")):
        yield Send(UPGRADES["smtp"].farewell)
        raise ProbeFailed("tls_missing", "the server does not offer STARTTLS")
    yield Send(b"STARTTLS\r\n")
    yield from _read_smtp_reply(inbox, b"220", "tls_missing")
    return READY


def _read_smtp_reply(inbox: Inbox, code: bytes, reason: str) -> Generator[ExchangeStep, bytes, list[bytes]]:
    """Return the texts of a reply's lines in uppercase. Fail with ``reason`` if the reply has another code."""
    lines = yield from _read_lines(inbox, lambda line: line[3:4] != b"-")
    _require_start(lines[-1], code, reason)
    return [line[4:].strip().upper() for line in lines]


def _ask_imap(inbox: Inbox) -> Exchange:
    if not (yield from inbox.peek(len(b"* "))).startswith(b"* "):
        raise ProbeFailed("wrong_protocol", "the target does not speak IMAP")
    _require_start((yield from inbox.take_line()), b"* OK", "server_error")
    yield Send(b"tls STARTTLS\r\n")
    lines = yield from _read_lines(inbox, lambda line: not line.startswith(b"* "))
    _require_start(lines[-1].removeprefix(b"tls "), b"OK", "tls_missing")
    return READY


def _ask_postgres(inbox: Inbox) -> Exchange:
    yield Send(postgres.TLS_REQUEST)
    choice = yield from inbox.peek(1)
    if choice == b"N":
        raise ProbeFailed("tls_missing", "the server does not support TLS")
    if choice.startswith(b"E"):
        raise ProbeFailed("server_error", "the server answered the request for TLS with an error")
    if choice != b"S":
        raise ProbeFailed("wrong_protocol", "the target does not speak PostgreSQL")
    return READY


def _read_lines(inbox: Inbox, is_last: Callable[[bytes], bool]) -> Generator[ExchangeStep, bytes, list[bytes]]:
    lines = []
    for _ in range(MAX_LINES):
        lines.append((yield from inbox.take_line()))
        if is_last(lines[-1]):
            return lines
    raise ProbeFailed("reply_unexpected", f"the reply has more than {MAX_LINES} lines")


def _require_start(line: bytes, start: bytes, reason: str) -> None:
    if not line.upper().startswith(start):
        raise ProbeFailed(reason, format_one_line(decode(line)))


class Upgrade(NamedTuple):
    """The exchange before the handshake, and the command that ends a session."""

    ask: Callable[[Inbox], Exchange]
    farewell: bytes = b""


UPGRADES = {
    "smtp": Upgrade(_ask_smtp, b"QUIT\r\n"),
    "imap": Upgrade(_ask_imap, b"end LOGOUT\r\n"),
    "postgres": Upgrade(_ask_postgres),
}


ALERT_S = 0.1
"""The time, in addition to that of two handshakes, for which a probe waits for a late alert."""

RBAC_DENIED = b"RBAC: access denied"
"""Body of Envoy's 403 response (source/extensions/filters/http/rbac)."""


@dataclass(frozen=True)
class TlsTarget(TlsOptions):
    """A host and port. If ``alpn`` lists protocols, the target must choose one.

    With ``linger_s``, the probe sends ``greeting`` and checks for that many seconds whether the target closes the
    connection. If a server greets first, such as MySQL behind a sidecar, the probe answers that server instead.
    ``steps`` run after the handshake, except for those before a step with ``starttls``.
    """

    host: str
    port: int
    alpn: tuple[str, ...] = ()
    greeting: str = ""
    linger_s: float = 0.0
    starttls: str = ""
    steps: tuple[Step, ...] = ()
    route: Route | None = None
    mechanism: ClassVar[str] = "tls"

    def __post_init__(self) -> None:
        super().__post_init__()
        check_steps(self.steps)
        if self.starttls not in ("", *UPGRADES):
            raise ValueError(f"starttls must be one of {', '.join(UPGRADES)}, not {self.starttls!r}")
        if bool(self.starttls) + sum(step.starttls for step in self.steps) > 1:
            raise ValueError("expected starttls only once")
        if (self.starttls or self.steps) and (self.greeting or self.linger_s):
            raise ValueError("greeting and linger_s can't be combined with starttls or steps")

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake."""
        return True

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Perform the handshake, and check whether the target denies access afterwards."""
        server = resources.servers[f"{self.server_name}@{self.host}", self.port]  # behind a gateway, the SNI selects it
        resources.servers.admit(server, record)
        if self.starttls or self.steps:
            yield from self._converse(resources, record, server)
            return
        peer = Peer(self.host, self.port, self.route)
        stream = yield from open_stream(resources, record, peer, HandshakeOptions(self, self.host, self.alpn))
        heard = None
        try:
            check_alpn(stream, self.alpn)
            if self.linger_s:
                heard = yield from self._check_connection(stream, server, greeting.get_patience_s(record, server))
            elif self.client:
                yield from _wait_for_alert(stream, record)
        finally:
            if not heard:
                stream.close()
        if heard:
            with suppress(Expired):
                if not (yield from greeting.answer_greeting(resources, record, server, stream, heard)).answer:
                    raise self._create_failure("closed", "the target closed the connection after its greeting")

    def _converse(self, resources: ProbeResources, record: Sample, server: Server) -> Steps:
        """Run the steps before the handshake, the handshake, and the steps after it."""
        context = self.get_context(resources, self.alpn)
        place = next((place for place, step in enumerate(self.steps) if step.starttls), 0)
        later = [step for step in self.steps[place:] if not step.starttls]
        stream = TcpStream((yield from connect(resources, record, self.host, self.port, self.route)))
        stream.on_first_data = server.examine_reply
        try:
            if self.starttls:
                record.enter("processing")
                yield from run_exchange(stream, UPGRADES[self.starttls].ask(Inbox()))
            yield from Conversation(resources, record, stream).hold(self.steps[:place])
            secure = yield from start_tls(record, stream, context, HandshakeOptions(self, self.host, self.alpn))
            check_alpn(secure, self.alpn)
            yield from Conversation(resources, record, secure).hold(later)
            if self.starttls and not later:
                yield from secure.send(UPGRADES[self.starttls].farewell)
            if not any(step.expect or step.expect_hex for step in later):
                yield from _wait_for_alert(secure, record)
            yield from secure.finish()
        except EOFError:
            raise ProbeFailed("closed", "the target closed the connection before the TLS handshake") from None
        finally:
            stream.close()

    def _check_connection(self, stream: Any, server: Server, patience_s: float) -> Generator[Wait, Any, bytes | None]:
        """Raise ProbeFailed if the target denies access. Return the server's greeting if the probe has sent nothing."""
        answer = None
        try:
            if self.greeting and patience_s:
                answer = yield from stream.receive(monotonic() + patience_s)
            if answer and protocol_catalog.recognize(answer) in GREETERS:
                return bytes(answer)
            if self.greeting and answer != b"":
                yield from stream.send(self.greeting.encode())
            if answer is None:
                answer = yield from stream.receive(monotonic() + self.linger_s)
        except Expired:
            return None  # the target had not refused anything before the probe's deadline
        except ConnectionError as error:
            raise self._create_failure("reset", "the target reset the connection after the handshake") from error
        if answer == b"":
            raise self._create_failure("closed", "the target closed the connection after the handshake")
        if answer and RBAC_DENIED in answer:
            raise ProbeFailed("denied", format_one_line(RBAC_DENIED.decode()))
        server.examine_reply(answer or b"")
        return (
            bytes(answer) if answer and not self.greeting and protocol_catalog.recognize(answer) in GREETERS else None
        )

    def _create_failure(self, reason: str, detail: str) -> ProbeFailed:
        """Return the failure for a connection that closed after the handshake.

        With a mesh certificate, the reason is ``denied``, because sidecars close connections that intentions deny.
        """
        return ProbeFailed("denied" if self.verify == "mesh" or self.identity else reason, detail)


def _wait_for_alert(stream: ByteStream, record: Sample) -> Steps:
    """Raise ProbeFailed if the server refuses the client's certificate, which TLS 1.3 reports after the handshake."""
    with suppress(Expired):
        yield from stream.receive(monotonic() + ALERT_S + 2 * record.phases["tls"])


def check_alpn(stream: Any, offered: tuple[str, ...]) -> None:
    """Raise ProbeFailed if the target chose none of the offered protocols."""
    if offered and isinstance(stream, TlsStream) and stream.session.selected_alpn_protocol() is None:
        raise ProbeFailed("tls_alpn", f"the target does not support {' or '.join(offered)}")
