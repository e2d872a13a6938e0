"""Send the tagged request, and read the Envoys of its path before and after it.

The request goes through a port forward into the source's pod, and from there to the sidecar, as the service's own
requests do. The counters that increase meanwhile show how far it gets. Its tag lets users find it in logs.

Databases, SSH and mail servers get an exchange in their own protocol. HTTP would look like an attack, or get no
answer.
"""

from __future__ import annotations

import socket
import ssl
import uuid
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from time import monotonic
from typing import Any, TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.base.process.repeats import repeated
from meshkit.base.protocols import conversations, http1_parser, protocol_catalog
from meshkit.base.protocols.exchange_steps import Answer, Hello, Inbox
from meshkit.base.protocols.header_fields import override
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Kube, Reply
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.consul_catalog import Upstream
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, Pod
from meshkit.diagnosis.trace.common.user_headers import Headers
from meshkit.diagnosis.trace.mesh.collect.consul_view_reader import Unavailable
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Ended, PathEnd, TaggedRequest
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.envoy_admin import Proxy
from meshkit.mesh.federation.context import Context

ADMIN_TIMEOUT_S = 4.0
"""The timeout in seconds for reading an Envoy's admin interface through a slow API server."""

READY_REQUEST = b"GET /ready HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n\r\n"
FORWARDED = "x-envoy-upstream-service-time"
LOG_LINES = 50
Counters = Mapping[str, int]
T = TypeVar("T")

REQUEST_TIMEOUT_S = 3.0
"""The timeout in seconds for the tagged request.

It allows one second for the TLS handshakes in both clouds, and two seconds for the service.
"""


@dataclass(frozen=True)
class EnvoyLocation:
    """The pod in which an Envoy runs. ``name`` is the hop's name, such as ``source gateway``."""

    name: str
    datacenter: str
    pod: Pod


def read_counters(context: Context, places: Mapping[str, EnvoyLocation]) -> tuple[dict[str, Counters], Unavailable]:
    """Return the counters of each Envoy, and the errors of Envoys that did not respond."""
    return _read_all(places, {key: partial(_read_counters, context, place) for key, place in places.items()})


def read_proxies(
    context: Context, places: Mapping[str, EnvoyLocation], earlier: Mapping[str, Counters], began: datetime
) -> tuple[dict[str, Proxy], Unavailable]:
    """Return the state of each Envoy with its counter increases and response flags since ``began``."""
    calls = {key: partial(_read_proxy, context, place, earlier[key], began) for key, place in places.items()}
    return _read_all(places, calls)


def _read_all(
    places: Mapping[str, EnvoyLocation], calls: Mapping[str, Callable[[], Any]]
) -> tuple[dict[str, Any], Unavailable]:
    results, errors = call_all(calls, ADMIN_TIMEOUT_S)
    return results, {DataSource(places[key].name): error for key, error in errors.items()}


def _read_counters(context: Context, place: EnvoyLocation) -> Counters:
    text = _get(context.kube[place.datacenter], place, (envoy_admin.STATS,))[0]
    return _parse(place, lambda: envoy_admin.parse_counters(text))


def _read_proxy(context: Context, place: EnvoyLocation, earlier: Counters, began: datetime) -> Proxy:
    kube = context.kube[place.datacenter]
    paths = (envoy_admin.STATS, envoy_admin.SERVER_INFO, envoy_admin.CERTS, envoy_admin.CLUSTERS, envoy_admin.CONFIG)
    stats, *rest = _get(kube, place, paths)

    def parse() -> Proxy:
        data = envoy_admin.AdminData(*(envoy_admin.parse_document(text) for text in rest))
        return envoy_admin.parse_proxy(place.pod.name, data, earlier, envoy_admin.parse_counters(stats))

    flags = envoy_admin.parse_flags(_read_log(kube, place), began)
    return replace(_parse(place, parse), flags=flags, skew_s=_get_skew(context, place))


def _get_skew(context: Context, place: EnvoyLocation) -> float | None:
    """Return the seconds by which an Envoy's clock is ahead of this machine's clock.

    Return None if the response has no date.
    """
    kube = context.kube[place.datacenter]
    try:
        reply = kube.loopback_send(
            place.pod.name, place.pod.namespace, envoy_admin.ADMIN_PORT, READY_REQUEST, ADMIN_TIMEOUT_S
        )
    except (MeshkitError, OSError):
        return None
    date = envoy_admin.parse_date(reply.data)
    return (date - context.clock.now()).total_seconds() if date else None


def _read_log(kube: Kube, place: EnvoyLocation) -> str:
    """Return the last lines of the Envoy's log, or an empty string if the log can't be read."""
    for name in envoy_admin.CONTAINERS:
        if name in place.pod.containers:
            try:
                return kube.logs(place.pod.name, place.pod.namespace, name, lines=LOG_LINES)
            except MeshkitError:
                return ""
    return ""


def _get(kube: Kube, place: EnvoyLocation, paths: tuple[str, ...]) -> list[str]:
    return list(kube.loopback_get(place.pod.name, place.pod.namespace, envoy_admin.ADMIN_PORT, paths))


def _parse(place: EnvoyLocation, parse: Callable[[], T]) -> T:
    """Parse a response, or raise MeshkitError if it did not come from an Envoy."""
    try:
        return parse()
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        text = f"port {envoy_admin.ADMIN_PORT} of pod {place.pod.name} did not return an Envoy admin response"
        raise MeshkitError(text, detail=type(error).__name__, scope=place.datacenter) from error


def create_tag() -> str:
    """Return an ID by which users can find the request in access logs and the service's log."""
    return f"meshkit-trace-{uuid.uuid4().hex[:12]}"


@repeated
def send_request(  # noqa: PLR0913 - the sender and the parts of the request
    kube: Kube, pod: Pod, upstream: Upstream, tag: str, path: str, *, headers: Headers = ()
) -> TaggedRequest:
    """Send a GET request and return its result. Envoy closes the connection if Envoy can't forward the request."""
    defaults = {"Host": upstream.service, "User-Agent": tag, "x-request-id": tag, "Connection": "close"}
    lines = (f"GET {path} HTTP/1.1", *(f"{name}: {value}" for name, value in override(defaults.items(), headers)))
    payload = ("\r\n".join(lines) + "\r\n\r\n").encode()
    reply = kube.loopback_send(pod.name, pod.namespace, upstream.port, payload, REQUEST_TIMEOUT_S)
    head, body = _parse_start(reply.data)
    request = TaggedRequest(
        tag,
        ended=_get_end(reply),
        took_s=reply.took_s,
        status=http1_parser.parse_status(reply.data),
        head=_get_head(reply.data),
        port=upstream.port,
        path=path,
        body=_get_head(body),
        is_forwarded=FORWARDED in head.headers if head else None,
    )
    return _recognize_greeting(request, reply.data)


def _get_end(reply: Reply) -> Ended:
    if reply.data:
        return "answered"
    return "closed" if reply.ended else "timeout"


def _parse_start(data: bytes) -> tuple[http1_parser.Head | None, bytes]:
    """Return the head and the body of an HTTP response, as far as they have arrived and are valid."""
    parser = http1_parser.ResponseParser()
    head = None
    body = b""
    with suppress(EOFError, http1_parser.InvalidResponseError):
        parser.add_received(data)
        head = parser.read_head()
        while part := parser.read_body():
            body += part
    return head, body


def _get_head(data: bytes) -> str:
    """Return the start of a response as one printable line."""
    text = shorten(data.decode("ascii", errors="replace"), 400)
    return " ".join("".join(c if c.isprintable() else " " for c in text).split())


PORTS = {**protocol_catalog.GREETING_PORTS, 5432: "postgres", 6379: "redis"}
HELLO = Hello(client="meshkit-trace")
EXCHANGE_TIMEOUT_S = 4.0
"""The time for the port forward, the TLS handshakes in both clouds, and the exchange."""


def guess_protocol(source: PathEnd, destination: PathEnd) -> str:
    """Return the protocol that the port of a TCP service suggests, or an empty string."""
    instances = (destination.consul.instances if destination.consul else ()) or ()
    if source.chain and source.chain.protocol != "tcp":
        return ""
    return next((PORTS[each.port] for each in instances if each.port in PORTS), "")


def ask_server(kube: Kube, pod: Pod, port: int, tag: str, protocol: str) -> TaggedRequest:
    """Run one exchange with the upstream at a port of the source's sidecar."""
    request = TaggedRequest(tag, "closed", port=port)
    with kube.forward(pod.name, pod.namespace, port) as local_port, ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", local_port), EXCHANGE_TIMEOUT_S))
        began = monotonic()
        try:
            protocol, answer = _converse(stack, connection, protocol)
        except TimeoutError:
            return replace(request, ended="timeout", took_s=monotonic() - began)
        except (OSError, EOFError):
            return replace(request, took_s=monotonic() - began)
        return _add_answer(replace(request, ended="answered", took_s=monotonic() - began), protocol, answer)


def _recognize_greeting(request: TaggedRequest, data: bytes) -> TaggedRequest:
    """Add the protocol and the refusal of a server that has answered an HTTP request with its greeting."""
    protocol = protocol_catalog.recognize(data)
    if protocol not in protocol_catalog.GREETING_PORTS.values():
        return request
    try:
        next(protocol_catalog.start(protocol, HELLO, Inbox(data)))
    except StopIteration as stop:  # the greeting alone ends the exchange
        return _add_answer(request, protocol, stop.value)
    return replace(request, protocol=protocol)


def _converse(stack: ExitStack, connection: socket.socket, protocol: str) -> tuple[str, Answer | None]:
    if protocol in protocol_catalog.RISKS:
        if not (greeting := conversations.listen(connection, EXCHANGE_TIMEOUT_S)):
            raise TimeoutError
        return conversations.leave(connection, greeting, HELLO, EXCHANGE_TIMEOUT_S)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the sidecars verify each other, and the exchange sends no secret
    conversation = conversations.Conversation(
        connection, EXCHANGE_TIMEOUT_S, lambda plain: stack.enter_context(context.wrap_socket(plain))
    )
    return protocol, conversation.run(protocol_catalog.start(protocol, HELLO, Inbox()))


def _add_answer(request: TaggedRequest, protocol: str, answer: Answer | None) -> TaggedRequest:
    if answer and answer.outcome == "foreign":
        return request
    return replace(request, protocol=protocol, refusal=answer.text if answer and answer.outcome == "refused" else "")
