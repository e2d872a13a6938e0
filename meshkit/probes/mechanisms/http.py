"""Send an HTTP/1.1 or HTTP/2 request over a new connection, so that the phases before the request are measured.

Each redirect opens another connection. The phases add up, and the round-trip time is that of the last connection.
"""

from __future__ import annotations

import re
from collections.abc import Generator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, ClassVar

from meshkit.probes.loop import Steps, Wait
from meshkit.probes.mechanisms import compression, http1, pattern
from meshkit.probes.mechanisms.request import REDIRECTS, HttpRequest, build_request
from meshkit.probes.mechanisms.response import Body, HttpResponse
from meshkit.probes.mechanisms.secure import HandshakeOptions, TlsOptions, open_stream
from meshkit.probes.mechanisms.tls import RBAC_DENIED, check_alpn
from meshkit.probes.probe_resources import ProbeResources
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample

MAX_BYTES = 1 << 20
FORBIDDEN = 403
KEPT_BYTES = 256
"""Number of bytes of the body to keep if the probe does not search it."""

VERSIONS = {"1.1": "http/1.1", "2": "h2"}
"""HTTP versions and their ALPN names."""


@dataclass(frozen=True)
class HttpTarget(TlsOptions):
    """A URL, the request and the expected response.

    ``headers`` are lines such as ``Name: value``. ``connect_host`` and ``connect_port`` replace the URL's address.
    Empty ``statuses`` accept 200 to 299. The body must contain ``contains`` and the regular expression
    ``matches``. ``redirects`` is the maximum number of redirects to follow. With 0, a redirect is the final response.
    With TLS, version 2 is negotiated with ALPN. Without TLS, the server must support HTTP/2 with prior knowledge.
    """

    url: str
    method: str = "GET"
    headers: tuple[str, ...] = ()
    body: str = ""
    version: str = "1.1"
    statuses: tuple[int, ...] = ()
    contains: str = ""
    matches: str = ""
    max_bytes: int = MAX_BYTES
    redirects: int = 0
    connect_host: str = ""
    connect_port: int = 0
    mechanism: ClassVar[str] = "http"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.version not in VERSIONS:
            raise ValueError(f"version must be {' or '.join(VERSIONS)}, not {self.version!r}")
        try:
            re.compile(self.matches)
        except (re.error, OverflowError, RecursionError) as error:
            raise ValueError(f"matches is not a regular expression: {error}") from error
        _ = self._request

    @cached_property
    def _request(self) -> HttpRequest:
        return build_request(self.method, self.url, self.headers, self.body)

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send the request, follow redirects and check the final response."""
        request = self._request
        for _ in range(self.redirects + 1):
            answer = yield from self._exchange(resources, record, request)
            if not self.redirects or not (location := _get_location(answer)):
                self._check_status(answer)
                if self.contains or self.matches:
                    yield from self._check_body(answer)
                return
            try:
                request = request.follow(answer.status, location)
            except ValueError as error:
                detail = f"can't follow the redirect to {_describe_location(location)}"
                raise ProbeFailed("http_garbage", detail) from error
        raise ProbeFailed("http_redirects", f"the target sent more than {self.redirects} redirects")

    def _exchange(
        self, resources: ProbeResources, record: Sample, request: HttpRequest
    ) -> Generator[Wait, Any, HttpResponse]:
        host = request.host
        port = request.port
        alpn = (VERSIONS[self.version],)
        trust = self if host == self._request.host else replace(self, server_name="")
        if host == self._request.host:
            host = self.connect_host or host
            if port == self._request.port:
                port = self.connect_port or port
        offer = HandshakeOptions(trust, request.host, alpn) if request.secure else None
        stream = yield from open_stream(resources, record, host, port, offer)
        try:
            body = Body(self.max_bytes, self.max_bytes if self.contains or self.matches else KEPT_BYTES)
            if self.version == "1.1":
                return (yield from http1.exchange(stream, record, request, body))
            from meshkit.probes.mechanisms import http2  # noqa: PLC0415, h2 uses 6 MB, and most agents don't need it

            check_alpn(stream, alpn)
            return (yield from http2.exchange(stream, record, request, body))
        finally:
            stream.close()

    def _check_status(self, answer: HttpResponse) -> None:
        status = answer.status
        if status in (self.statuses or range(200, 300)):
            return
        if is_denial(answer):
            raise ProbeFailed("denied", format_one_line(RBAC_DENIED.decode()))
        detail = f"the target returned status {status}"
        if location := _get_location(answer):
            detail += f", a redirect to {_describe_location(location)}; set redirects or statuses"
        raise ProbeFailed("http_status", detail)

    def _check_body(self, answer: HttpResponse) -> Steps:
        body = yield from compression.decompress(answer, self.max_bytes)
        if self.contains.encode() not in body:
            raise ProbeFailed("http_body", format_one_line(f"the body does not contain {self.contains!r}"))
        if self.matches and not pattern.search(self.matches, body.decode(errors="replace")):
            raise ProbeFailed("http_body", format_one_line(f"the body does not match {self.matches!r}"))


def _get_location(answer: HttpResponse) -> str:
    return answer.headers.get("location", "") if answer.status in REDIRECTS else ""


def _describe_location(location: str) -> str:
    """Return a location without credentials and parameters, which can be secret."""
    without_parameters = re.split(r"[?#;]", location[:4096])[0]
    return format_one_line(re.sub(r"(?<=//)[^/]*@", "", without_parameters), 80)


def is_denial(answer: HttpResponse) -> bool:
    """Return whether Envoy denied the request because of the mesh's intentions."""
    return answer.status == FORBIDDEN and answer.body.startswith(RBAC_DENIED)
