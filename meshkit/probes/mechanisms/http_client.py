"""Send one HTTP request over a new connection, directly or through a proxy, and measure its phases.

The exchange runs on the probes' loop. HTTP/1.1 is here, and ``http2_exchange`` is loaded only for HTTP/2, so that
other probes don't need its libraries.
"""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import replace
from typing import Any, NamedTuple

from meshkit.base.protocols.http1_parser import InvalidResponseError, ResponseParser
from meshkit.probes.mechanisms import probe_connections
from meshkit.probes.mechanisms.http_messages import Body, HttpRequest, HttpResponse, format_authority
from meshkit.probes.mechanisms.probe_connections import ByteStream, TcpStream
from meshkit.probes.mechanisms.tls import check_alpn
from meshkit.probes.mechanisms.tls_connections import HandshakeOptions, Peer, TlsOptions, open_stream
from meshkit.probes.reasons import ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import ITEMS_PER_TURN, Wait, wait_for_next_turn
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route

VERSIONS = {"1.1": ("http/1.1",), "2": ("h2",)}
"""HTTP versions and their ALPN names."""


class HttpClient(NamedTuple):
    """Where and how to connect for a request."""

    peer: Peer
    trust: TlsOptions
    version: str = "1.1"

    def send(
        self, resources: ProbeResources, record: Sample, request: HttpRequest, body: Body
    ) -> Generator[Wait, Any, HttpResponse]:
        """Return the response to a request."""
        alpn = VERSIONS[self.version]
        route = self.peer.route
        stream: ByteStream
        if route and route.proxy and not request.secure:
            stream, request = yield from self._open_without_tls(resources, record, request, route)
        else:
            offer = HandshakeOptions(self.trust, request.host, alpn) if request.secure else None
            stream = yield from open_stream(resources, record, self.peer, offer)
        try:
            if self.version == "1.1":
                return (yield from exchange_http1(stream, record, request, body))
            from meshkit.probes.mechanisms import http2_exchange  # noqa: PLC0415, h2 uses 6 MB, and most agents don't need it

            check_alpn(stream, alpn)
            return (yield from http2_exchange.exchange(stream, record, request, body))
        finally:
            stream.close()

    def _open_without_tls(
        self, resources: ProbeResources, record: Sample, request: HttpRequest, route: Route
    ) -> Generator[Wait, Any, tuple[ByteStream, HttpRequest]]:
        """Return a stream and the request for it. Most proxies refuse CONNECT to port 80, so they get the whole URL.

        A tunnel is needed for HTTP/2, for another Host header, and for secret headers that the proxy would forward.
        """
        host, port, _ = self.peer
        proxy = route.find_proxy(host, "http")
        if proxy is None:
            direct = Peer(host, port, Route(route.ip, route.source))
            return (yield from open_stream(resources, record, direct, None)), request
        fields = probe_connections.create_proxy_fields(resources, record, route, proxy)
        has_own_host = request.authority != format_authority(request.secure, host, port)
        if self.version != "1.1" or has_own_host or any(name != probe_connections.LOGIN_HEADER for name, _ in fields):
            tunnel = yield from probe_connections.open_tunnel(resources, record, route, proxy, (host, port))
            return TcpStream(tunnel), request
        connection = yield from probe_connections.connect_to_proxy(resources, record, route, proxy)
        return TcpStream(connection), replace(
            request.add_fields((*fields, probe_connections.KEEP_ALIVE)),
            path=f"http://{request.authority}{request.path}",
        )


def exchange_http1(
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
