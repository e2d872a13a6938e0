"""Replace ``meshkit.probes.mechanisms.http_client.exchange_http1`` with a version that parses responses with h11.

h11 does as little as possible. It neither builds nor checks the request, so this version can't send HEAD requests.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import h11

from meshkit.base.protocols.http1_parser import HEAD_LIMIT, Headers
from meshkit.probes.mechanisms.http_messages import Body, HttpRequest, HttpResponse
from meshkit.probes.mechanisms.probe_connections import ByteStream
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Wait


def exchange(
    stream: ByteStream, record: Sample, request: HttpRequest, body: Body
) -> Generator[Wait, Any, HttpResponse]:
    """Send a request and read the response. The phases are ``write``, ``processing`` and ``transfer``."""
    record.enter("write")
    yield from stream.send(request.as_http1)
    record.enter("processing")
    connection = h11.Connection(h11.CLIENT, HEAD_LIMIT)
    connection.receive_data((yield from stream.receive()) or b"")
    record.enter("transfer")
    status = 0
    headers: Headers = {}
    try:
        while type(event := connection.next_event()) is not h11.EndOfMessage:  # isinstance is slow for h11's events
            if event is h11.NEED_DATA:
                connection.receive_data((yield from stream.receive()) or b"")
            elif type(event) is h11.Data:
                body.add(event.data)
            elif type(event) is h11.Response:
                status = event.status_code
                headers = {name.decode().lower(): value.decode("latin-1") for name, value in event.headers.raw_items()}
            elif type(event) is h11.ConnectionClosed:
                raise ProbeFailed("closed")
    except h11.RemoteProtocolError as error:
        raise ProbeFailed("http_garbage") from error
    record.leave()
    return HttpResponse(status, headers, bytes(body.kept), {})
