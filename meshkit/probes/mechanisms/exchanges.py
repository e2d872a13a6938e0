"""Run the exchanges of ``meshkit.base.protocols`` on the probes' loop."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any

from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Receive, Send
from meshkit.probes.mechanisms.stream import ByteStream
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.loop import Wait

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
