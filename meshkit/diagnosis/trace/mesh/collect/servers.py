"""Speak to databases, SSH and mail servers in their own protocol. HTTP would look like an attack, or get no answer."""

from __future__ import annotations

import socket
import ssl
from contextlib import ExitStack
from dataclasses import replace
from time import monotonic

from meshkit.base.protocols import conversations, protocol_catalog
from meshkit.base.protocols.exchange_steps import Answer, Hello, Inbox
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.evidence import Pod
from meshkit.diagnosis.trace.mesh.evidence import PathEnd, TaggedRequest

PORTS = {**protocol_catalog.GREETING_PORTS, 5432: "postgres", 6379: "redis"}
HELLO = Hello(client="meshkit-trace")
TIMEOUT_S = 4.0
"""The time for the port forward, the TLS handshakes in both clouds, and the exchange."""


def guess_protocol(source: PathEnd, destination: PathEnd) -> str:
    """Return the protocol that the port of a TCP service suggests, or an empty string."""
    instances = (destination.consul.instances if destination.consul else ()) or ()
    if source.chain and source.chain.protocol != "tcp":
        return ""
    return next((PORTS[each.port] for each in instances if each.port in PORTS), "")


def ask(kube: Kube, pod: Pod, port: int, tag: str, protocol: str) -> TaggedRequest:
    """Run one exchange with the upstream at a port of the source's sidecar."""
    request = TaggedRequest(tag, "closed", port=port)
    with kube.forward(pod.name, pod.namespace, port) as local_port, ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", local_port), TIMEOUT_S))
        began = monotonic()
        try:
            protocol, answer = _converse(stack, connection, protocol)
        except TimeoutError:
            return replace(request, ended="timeout", took_s=monotonic() - began)
        except (OSError, EOFError):
            return replace(request, took_s=monotonic() - began)
        return _add_answer(replace(request, ended="answered", took_s=monotonic() - began), protocol, answer)


def recognize(request: TaggedRequest, data: bytes) -> TaggedRequest:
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
        if not (greeting := conversations.listen(connection, TIMEOUT_S)):
            raise TimeoutError
        return conversations.leave(connection, greeting, HELLO, TIMEOUT_S)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the sidecars verify each other, and the exchange sends no secret
    conversation = conversations.Conversation(
        connection, TIMEOUT_S, lambda plain: stack.enter_context(context.wrap_socket(plain))
    )
    return protocol, conversation.run(protocol_catalog.start(protocol, HELLO, Inbox()))


def _add_answer(request: TaggedRequest, protocol: str, answer: Answer | None) -> TaggedRequest:
    if answer and answer.outcome == "foreign":
        return request
    return replace(request, protocol=protocol, refusal=answer.text if answer and answer.outcome == "refused" else "")
