"""Open a TCP connection along a probe's route: directly, or through an HTTP proxy with CONNECT (RFC 9110, 9.3.6)."""

from __future__ import annotations

from collections.abc import Generator
from http import HTTPStatus
from typing import Any

from meshkit.base.protocols.http1_parser import InvalidResponseError, ResponseParser
from meshkit.probes.mechanisms.addresses import connect_directly
from meshkit.probes.mechanisms.request import USER_AGENT
from meshkit.probes.mechanisms.stream import TcpStream
from meshkit.probes.reasons import PROBER_FAULTS, ProbeFailed, describe_failure, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.http_fields import Fields, format_head
from meshkit.probes.transport.loop import Expired, Wait, explain_failure
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.route import Proxy, Route

LOGIN_HEADER = "Proxy-Authorization"
KEEP_ALIVE = ("Proxy-Connection", "Keep-Alive")
"""curl sends this header to each proxy."""

STATUS_REASONS = {403: "prohibited", 500: "unreachable", 502: "unreachable", 503: "unreachable", 504: "unreachable"}
"""The answers to CONNECT that concern the target. Tinyproxy sends 500 if it can't connect."""


def connect(
    resources: ProbeResources, record: Sample, host: str, port: int, route: Route | None = None
) -> Generator[Wait, Any, Any]:
    """Return a non-blocking socket to the host, which the caller must close."""
    if route and (proxy := route.find_proxy(host)):
        return open_tunnel(resources, record, route, proxy, (host, port))
    return connect_directly(resources, record, host, port, route)


def connect_to_proxy(
    resources: ProbeResources, record: Sample, route: Route, proxy: Proxy
) -> Generator[Wait, Any, Any]:
    """Return a socket to the proxy. A failure has its own reason, because it doesn't show the state of the target."""
    try:
        connection = yield from connect_directly(resources, record, proxy.host, proxy.port, route)
    except (OSError, Expired, ProbeFailed) as error:
        reason, detail = explain_failure(error, record.phase)
        if reason in PROBER_FAULTS:
            raise
        text = f"can't reach the proxy {_join(proxy.host, proxy.port)}: {describe_failure(reason, detail)}"
        raise ProbeFailed("proxy_failed", format_one_line(text)) from error
    record.rtt_s = None  # it ends at the proxy
    record.rtt_source = ""
    record.address = ""
    return connection


def create_proxy_fields(resources: ProbeResources, record: Sample, route: Route, proxy: Proxy) -> Fields:
    """Return the headers that log in to the proxy."""
    if route.proxy_auth:
        return route.proxy_auth.create_fields(resources.secrets, record, LOGIN_HEADER)
    record.has_sent_secret |= bool(proxy.authorization)
    return ((LOGIN_HEADER, proxy.authorization),) if proxy.authorization else ()


def check_proxy_login(record: Sample, status: int) -> None:
    """Raise ProbeFailed if the proxy asks for a login."""
    if status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        record.is_login_refused = record.has_sent_secret
        raise ProbeFailed("proxy_failed", f"the proxy returned status {status}; route.proxy_auth is missing or wrong")


def open_tunnel(
    resources: ProbeResources, record: Sample, route: Route, proxy: Proxy, target: tuple[str, int]
) -> Generator[Wait, Any, Any]:
    """Return a socket that the proxy has connected to the target, in the phase ``proxy``."""
    authority = _join(*target)
    fields = (("Host", authority), *create_proxy_fields(resources, record, route, proxy), USER_AGENT, KEEP_ALIVE)
    connection = yield from connect_to_proxy(resources, record, route, proxy)
    try:
        record.enter("proxy")
        status = yield from _ask(connection, format_head(f"CONNECT {authority} HTTP/1.1", fields))
        check_proxy_login(record, status)
        _check_status(status, authority)
    except BaseException:
        connection.close()
        raise
    record.leave()
    return connection


def _ask(connection: Any, request: bytes) -> Generator[Wait, Any, int]:
    """Return the proxy's status. Bytes after its header stay in the socket, because they are the target's greeting."""
    stream = TcpStream(connection)
    parser = ResponseParser("CONNECT")
    head = None
    try:
        yield from stream.send(request)
        while head is None:
            data = yield from stream.peek()
            parser.add_received(data)
            head = parser.read_head()
            connection.recv(len(data) - parser.unread if head else len(data))
    except (OSError, EOFError, InvalidResponseError) as error:
        raise ProbeFailed("proxy_failed", "the proxy did not answer CONNECT with valid HTTP") from error
    return head.status


def _check_status(status: int, authority: str) -> None:
    if status not in range(200, 300):
        text = f"the proxy returned status {status} for CONNECT {authority}"
        raise ProbeFailed(STATUS_REASONS.get(status, "proxy_failed"), format_one_line(text))


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
