"""Call the gRPC health check (grpc.health.v1.Health/Check) over HTTP/2."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar

from meshkit.base.protocols import grpc
from meshkit.base.protocols.urls import HEALTH_CHECK
from meshkit.probes.mechanisms import http2_exchange
from meshkit.probes.mechanisms.http import UNAUTHORIZED, is_denial
from meshkit.probes.mechanisms.http_auth import Auth
from meshkit.probes.mechanisms.http_messages import Body, HttpRequest, HttpResponse, format_authority
from meshkit.probes.mechanisms.tls import RBAC_DENIED, check_alpn
from meshkit.probes.mechanisms.tls_connections import HandshakeOptions, Peer, TlsOptions, open_stream
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route

ALPN = ("h2",)
FIELDS = (*grpc.FIELDS, ("user-agent", "meshkit-probe"))
MESSAGE_LIMIT = 65536
HTTP_OK = 200


@dataclass(frozen=True)
class GrpcTarget(TlsOptions):
    """A host, a port and a service. An empty service means the whole server."""

    host: str
    port: int
    service: str = ""
    tls: bool = False
    auth: Auth | None = None
    route: Route | None = None
    mechanism: ClassVar[str] = "grpc"

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.tls:
            self.require_tls("tls: true")

    @cached_property
    def _request(self) -> HttpRequest:
        name = self.server_name or format_authority(self.tls, self.host, self.port)
        return HttpRequest(
            method="POST",
            secure=self.tls,
            host=self.host,
            port=self.port,
            authority=name,
            path=HEALTH_CHECK,
            fields=FIELDS,
            body=grpc.encode_request(self.service),
        )

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake."""
        return self.tls

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Check the service's health."""
        answer = yield from self._call(resources, record)
        if is_denial(answer):
            raise ProbeFailed("denied", format_one_line(RBAC_DENIED.decode()))
        if answer.status == UNAUTHORIZED and self.auth:
            self.auth.note_refusal(resources, record)
        if answer.status != HTTP_OK:
            raise ProbeFailed("http_status", f"status {answer.status}")
        try:
            code, message = grpc.parse_trailers(answer.trailers or answer.headers)
            if code == "UNAUTHENTICATED" and self.auth:
                self.auth.note_refusal(resources, record)
            _check_status(record, code, message)
            state = grpc.parse_state(answer.body)
        except ValueError as error:
            raise ProbeFailed("grpc_status", str(error)) from error
        if state != "SERVING":
            raise ProbeFailed("grpc_not_serving", state)

    def _call(self, resources: ProbeResources, record: Sample) -> Generator[Wait, Any, HttpResponse]:
        login = (yield from self.auth.log_in(resources, record, self.route)) if self.auth else ()
        offer = HandshakeOptions(self, self.host, ALPN) if self.tls else None
        stream = yield from open_stream(resources, record, Peer(self.host, self.port, self.route), offer)
        try:
            check_alpn(stream, ALPN)
            body = Body(MESSAGE_LIMIT, MESSAGE_LIMIT)
            return (yield from http2_exchange.exchange(stream, record, self._request.add_fields(login), body))
        finally:
            stream.close()


def _check_status(record: Sample, code: str, message: str) -> None:
    """Raise ProbeFailed unless the call succeeded."""
    if code == "OK":
        return
    if message.startswith(RBAC_DENIED.decode()):
        raise ProbeFailed("denied", format_one_line(record.quote(message)))
    raise ProbeFailed("grpc_status", format_one_line(f"{code} {record.quote(message)}"))
