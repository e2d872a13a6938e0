"""Listen for a server's greeting, and speak as much of its protocol as it takes to leave in order.

Servers that greet, such as MySQL and sshd, can block an address that connects and leaves. The exchanges come from
``meshkit.base.protocols``, and run on the probes' loop.

A task of its own holds the connection, so that a late greeting or the probe's deadline interrupts no handshake.
Listening belongs to no phase. Most connections to a silent server don't listen.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any

from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Receive, Send
from meshkit.probes.mechanisms.probe_connections import ByteStream, TcpStream
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Expired, Loop, Steps, Wait
from meshkit.probes.transport.probe_resources import GREETERS, GREETINGS, ProbeResources, Server, Servers

HELLO = Hello(client="meshkit-probe")

Secure = Callable[[], Generator[Wait, Any, ByteStream]]


def run_exchange(stream: ByteStream, exchange: Exchange, secure: Secure | None = None) -> Generator[Wait, Any, Answer]:
    """Return the server's answer, and prepare an orderly close. ``secure`` starts TLS. Raise EOFError or OSError."""
    try:
        step = next(exchange)
        while True:
            data = None
            try:
                if isinstance(step, Receive):
                    data = yield from stream.receive()
                elif isinstance(step, Send):
                    yield from stream.send(step.data)
                elif secure:
                    stream = yield from secure()
            except OSError as error:
                step = exchange.throw(error)
            else:
                step = exchange.send(data or b"")
    except StopIteration as stop:
        answer: Answer = stop.value
    yield from stream.finish()
    return answer


def ask(
    stream: ByteStream, record: Sample, protocol: str, hello: Hello = HELLO, secure: Secure | None = None
) -> Generator[Wait, Any, None]:
    """Run a protocol's exchange in the phase ``processing``. Raise ProbeFailed unless the server accepts clients."""
    record.enter("processing")
    try:
        answer = yield from run_exchange(stream, protocol_catalog.start(protocol, hello, Inbox()), secure)
    except EOFError:
        raise ProbeFailed("closed", "the target closed the connection before its answer") from None
    record.leave()
    if answer.outcome == "foreign":
        raise ProbeFailed("wrong_protocol", f"the target does not speak {protocol_catalog.TITLES[protocol]}")
    check_refusal(answer)
    record.answers = (format_one_line(answer.text),) if answer.text else ()


def check_refusal(answer: Answer | None) -> None:
    """Raise ProbeFailed with the server's own error if it has refused the client."""
    if answer and answer.outcome == "refused":
        raise ProbeFailed("server_error", format_one_line(answer.text))


PROMPT_S = 0.1
"""The time, after two round trips, for which a first probe waits for a greeting."""

SETTLE_S = 1.0
"""The longest pause of a target's probes while its first connection listens."""

SILENT_S = 3.0
GREETER_S = 10.0
"""The time for which a connection listens if a greeting is expected. It is MySQL's default for connect_timeout."""

FIRST_CREDIT = 50
CREDIT = 20
"""The connections that close unheard during the first listening, and between later ones. MySQL blocks at 100."""

MAX_LISTENERS = 256
"""The most connections to silent servers that one process keeps open for ``SILENT_S``."""


@dataclass(eq=False)
class Listener:
    """The task that owns a connection. ``protocol`` is empty without a greeting, and ``answer`` without an exchange."""

    servers: Servers
    server: Server
    stream: ByteStream
    protocol: str = ""
    answer: Answer | None = None
    has_ended: bool = False

    def start(self, loop: Loop, greeting: bytes = b"") -> None:
        """Start the task. A run waits for it only if a greeting is expected."""
        is_greeter = self.server.is_greeter
        spawn = loop.spawn if is_greeter else loop.spawn_background
        silent_s = SILENT_S if loop.in_background < MAX_LISTENERS else 2 * PROMPT_S
        deadline = monotonic() + (GREETER_S if is_greeter else silent_s)
        self.server.listeners += 1
        spawn(self._listen(greeting), Sample(), deadline, lambda _: self._end(loop))

    def wait(self, until: float = 0.0) -> Generator[Wait, Any, bool]:
        """Return whether the task has ended before ``until`` (monotonic time)."""
        return self.has_ended or bool((yield WAIT_FOR_KEY, self, until))

    def report(self, record: Sample) -> None:
        """Add the greeting to a sample. Raise ProbeFailed if the server has refused the client."""
        if self.protocol in protocol_catalog.RISKS or self.answer:
            self.server.is_reported = True
            version = [self.answer.text] if self.answer and self.answer.outcome != "refused" else []
            record.answers = (GREETINGS[self.protocol], *filter(None, version))
        check_refusal(self.answer)

    def _listen(self, greeting: bytes) -> Steps:
        try:
            greeting = greeting or (yield from self.stream.receive()) or b""
            self.protocol = protocol_catalog.recognize(greeting) if greeting else ""
            if self.protocol in protocol_catalog.RISKS or self.protocol in protocol_catalog.ANSWERABLE:
                self.server.remember(self.protocol)
            if self.protocol in protocol_catalog.ANSWERABLE:
                exchange = protocol_catalog.start(self.protocol, HELLO, Inbox(greeting))
                self.answer = yield from run_exchange(self.stream, exchange)
        finally:
            self.stream.close()

    def _end(self, loop: Loop) -> None:
        self.has_ended = True
        self.server.listeners -= 1
        self.servers.paused.pop(self.server.key, None)
        if not self.server.is_greeter:
            self.server.credit = CREDIT
        loop.notify(self, value=True)


def leave(resources: ProbeResources, record: Sample, server: Server, stream: TcpStream) -> Steps:
    """Close a connection over which the probe sends nothing. Fail only if the server's greeting is a refusal."""
    is_settling = pause_probes(resources.servers, server, record)
    if not (server.is_greeter or is_settling):
        server.credit = CREDIT
        if server.listeners or (resources.loop.in_background >= MAX_LISTENERS and not server.is_fresh):
            stream.close()
            return
    listener = Listener(resources.servers, server, stream)
    listener.start(resources.loop)
    with suppress(Expired):  # the connection has opened
        if server.is_fresh and not server.is_greeter:
            server.is_fresh = False
            yield from listener.wait(monotonic() + _get_prompt_s(record))
        if server.is_greeter:
            yield from listener.wait()
    listener.report(record)


def pause_probes(servers: Servers, server: Server, record: Sample) -> bool:
    """Return whether a target's first connection has just opened. Pause the target's probes if no credit is left."""
    now = monotonic()
    if not server.settled_at:
        server.settled_at = now + (record.timeout_s if server.is_greeter else SETTLE_S)
        server.credit = FIRST_CREDIT if servers.may_repeat and not server.is_greeter else 0
    elif not server.listeners:
        return False
    if now < server.settled_at and not server.credit and not server.protocol:
        servers.paused[server.key] = server.settled_at
    return now < server.settled_at


def get_patience_s(record: Sample, server: Server) -> float:
    """Return how long a probe listens before it speaks. Only the first connection to a silent server listens."""
    if server.is_greeter:
        return record.timeout_s / 2
    is_fresh = server.is_fresh
    server.is_fresh = False
    return min(_get_prompt_s(record), record.timeout_s / 4) if is_fresh else 0.0


def answer_greeting(
    resources: ProbeResources, record: Sample, server: Server, stream: ByteStream, greeting: bytes = b""
) -> Generator[Wait, Any, Listener]:
    """Pass a connection to a listener, which closes it. Return the listener when it has ended."""
    server.is_greeter = True
    listener = Listener(resources.servers, server, stream)
    listener.start(resources.loop, greeting)
    yield from listener.wait()
    listener.report(record)
    return listener


def require_silence(resources: ProbeResources, record: Sample, server: Server, stream: TcpStream, reason: str) -> Steps:
    """Listen before a probe speaks. If the server greets, fail with ``reason``. A failure closes the stream."""
    try:
        patience_s = get_patience_s(record, server)
        data = (yield from stream.peek(monotonic() + patience_s)) if patience_s else b""
    except BaseException:
        record.enter("connect")  # each reason of a failure needs a phase
        stream.close()
        raise
    if data and (protocol := protocol_catalog.recognize(data)) in GREETERS:
        with suppress(Expired):
            yield from answer_greeting(resources, record, server, stream)
        raise ProbeFailed(reason, f"the target speaks {protocol_catalog.TITLES[protocol]}")
    stream.on_first_data = server.examine_reply


def _get_prompt_s(record: Sample) -> float:
    return PROMPT_S + 2 * (record.rtt_s or 0.0)
