"""Send one HTTP request over a new connection, directly or through a proxy."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import replace
from typing import Any, NamedTuple

from meshkit.probes.mechanisms import connections, http1
from meshkit.probes.mechanisms.request import HttpRequest, format_authority
from meshkit.probes.mechanisms.response import Body, HttpResponse
from meshkit.probes.mechanisms.secure import HandshakeOptions, Peer, open_stream
from meshkit.probes.mechanisms.stream import ByteStream, TcpStream
from meshkit.probes.mechanisms.tls import check_alpn
from meshkit.probes.mechanisms.tls_options import TlsOptions
from meshkit.probes.sample import Sample
from meshkit.probes.transport.loop import Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.route import Route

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
                return (yield from http1.exchange(stream, record, request, body))
            from meshkit.probes.mechanisms import http2  # noqa: PLC0415, h2 uses 6 MB, and most agents don't need it

            check_alpn(stream, alpn)
            return (yield from http2.exchange(stream, record, request, body))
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
        fields = connections.create_proxy_fields(resources, record, route, proxy)
        has_own_host = request.authority != format_authority(request.secure, host, port)
        if self.version != "1.1" or has_own_host or any(name != connections.LOGIN_HEADER for name, _ in fields):
            tunnel = yield from connections.open_tunnel(resources, record, route, proxy, (host, port))
            return TcpStream(tunnel), request
        connection = yield from connections.connect_to_proxy(resources, record, route, proxy)
        return TcpStream(connection), replace(
            request.add_fields((*fields, connections.KEEP_ALIVE)), path=f"http://{request.authority}{request.path}"
        )
