"""Send an HTTP/1.1 request on the probes' loop, and measure its phases."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

from meshkit.base.protocols.http1_parser import InvalidResponseError, ResponseParser
from meshkit.probes.mechanisms.request import HttpRequest
from meshkit.probes.mechanisms.response import Body, HttpResponse
from meshkit.probes.mechanisms.stream import ByteStream
from meshkit.probes.reasons import ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.transport.loop import ITEMS_PER_TURN, Wait, wait_for_next_turn


def exchange(
    stream: ByteStream, record: Sample, request: HttpRequest, body: Body
) -> Generator[Wait, Any, HttpResponse]:
    """Send a request and read the response. The phases are ``write``, ``processing`` and ``transfer``."""
    record.enter("write")
    yield from stream.send(request.as_http1)
    record.enter("processing")
    parser = ResponseParser(request.method)
    try:
        parser.add_received((yield from stream.receive()) or b"")
        record.enter("transfer")
        while (head := parser.read_head()) is None:
            parser.add_received((yield from stream.receive()) or b"")
        yield from _read_body(stream, parser, body)
    except EOFError:
        raise ProbeFailed("closed", "the target closed the connection before the end of the response") from None
    except InvalidResponseError as error:
        what = record.quote(quote_start(error.data, 40)) if error.data else error.text
        raise ProbeFailed("http_garbage", format_one_line(f"invalid HTTP/1.1 response: {what}")) from error
    record.leave()
    if head.headers.get("connection") != "close":  # the server waits for the next request
        yield from stream.end_sending()
    return HttpResponse(head.status, head.headers, bytes(body.kept), {}, head.fields, is_cut=body.is_cut)


def _read_body(stream: ByteStream, parser: ResponseParser, body: Body) -> Generator[Wait, Any, None]:
    parts = 0
    while not parser.has_ended:
        if part := parser.read_body():
            body.add(part)
            parts += 1
            if parts % ITEMS_PER_TURN == 0:
                yield wait_for_next_turn()
        elif not parser.has_ended:
            body.expect(parser.missing)
            parser.add_received((yield from stream.receive()) or b"")
