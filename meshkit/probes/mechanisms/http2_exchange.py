"""Send an HTTP/2 request on the probes' loop, and measure its phases."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

from meshkit.base.protocols.http1_parser import HEAD_LIMIT, merge_headers
from meshkit.base.protocols.http2 import Call, CallError
from meshkit.probes.mechanisms.http_messages import Body, HttpRequest, HttpResponse
from meshkit.probes.mechanisms.probe_connections import ByteStream
from meshkit.probes.reasons import ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import ITEMS_PER_TURN, Wait, wait_for_next_turn

REASONS = {"invalid": "http_garbage", "reset": "reset", "closed": "closed"}


def exchange(
    stream: ByteStream, record: Sample, request: HttpRequest, body: Body
) -> Generator[Wait, Any, HttpResponse]:
    """Send a request and read the response. The phases are ``write``, ``processing`` and ``transfer``."""
    record.enter("write")
    call = Call(request.as_http2, request.body, body.add, HEAD_LIMIT)
    yield from stream.send(call.get_outgoing())
    record.enter("processing")
    while not call.ended:
        data = yield from stream.receive()
        if not data:
            raise ProbeFailed("closed", "the target closed the connection before the end of the response")
        call.add_received(data)
        while True:
            began = call.status
            more = _process_frames(call, record)
            if not began and call.status:
                record.enter("transfer")
            if answer := call.get_outgoing():
                yield from stream.send(answer)
            if not more:
                break
            yield wait_for_next_turn()
    record.leave()
    headers = merge_headers(call.headers)
    trailers = merge_headers(call.trailers)
    return HttpResponse(call.status, headers, bytes(body.kept), trailers, call.headers, is_cut=body.is_cut)


def _process_frames(call: Call, record: Sample) -> bool:
    """Process some received frames, and return whether there may be more."""
    try:
        return call.process_frames(ITEMS_PER_TURN)
    except CallError as error:
        detail = f"{error.text}: {quote_start(error.data, 40)}" if error.data else error.text
        raise ProbeFailed(REASONS[error.kind], "" if record.has_sent_secret else format_one_line(detail)) from error
