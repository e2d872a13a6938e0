"""Convert errors of Kubernetes API servers, and of connections to them, to meshkit's errors."""

from __future__ import annotations

import json
import re
import ssl
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any

from urllib3 import exceptions
from websocket import WebSocketBadStatusException

from meshkit.base.errors import (
    ConflictError,
    ForbiddenError,
    LostConnectionError,
    MeshkitError,
    NotFoundError,
    UnreachableError,
)
from meshkit.base.kubernetes import kubectl
from meshkit.base.platforms.platform_catalog import find_refusal_hint
from meshkit.base.redaction import shorten
from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.server_connections import HandshakeLostError

CONNECT_S = 5.0
READ_S = 15.0
TEMPORARY = frozenset(
    {HTTPStatus.GONE, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT}
)
REDIRECTS = frozenset({301, 302, 303, 307, 308})
CHECK_SERVER = "check the server address in the kubeconfig: kubectl config view"
MAX_TEXT_LENGTH = 200
NAMESPACE = re.compile(r"/namespaces/([^/?]+)")
POLICY_REFUSAL = re.compile(r"ValidatingAdmissionPolicy '.* denied request|admission webhook \S+ denied the request")
"""The API server's words for a refusal. Its status is the policy's choice: by default 422, or 400 for a webhook."""

TIMEOUT = re.compile(r"timeout=([\d.]+)")
"""A pattern for the timeout in urllib3's messages.

After a timeout in the TLS handshake, the message contains the connect timeout.
"""


class ExpiredError(UnreachableError):
    """The API server has discarded the version of a list that a ``continue`` token refers to (HTTP 410)."""


def create_login_hint(context: str) -> str:
    """Return the hint for credentials that don't work."""
    return f"log in again, then check access: {kubectl(context)} get namespaces"


def create_pod_hint(context: str) -> str:
    """Return the hint for a pod that can't be reached."""
    return f"check that the pod still exists: {kubectl(context)} get pods -A"


def create_status_error(
    context: str, status: int, body: bytes, request: str, client_certificate: bytes
) -> MeshkitError:
    """Return the error for a response with an HTTP error status."""
    answer = _parse_status(body)
    text = " ".join(str(answer.get("message", "")).split())  # admission policies answer with several lines
    if not text:  # the response is probably from a proxy
        text = f"{request} returned HTTP status {status}" + (f": {_quote_body(body)}" if body.strip() else "")
    if status in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
        return (NotFoundError if status == HTTPStatus.NOT_FOUND else ConflictError)(text, scope=context)
    is_client_error = status < HTTPStatus.INTERNAL_SERVER_ERROR and status != HTTPStatus.TOO_MANY_REQUESTS
    if is_client_error and POLICY_REFUSAL.search(text):
        hint = "correct what the admission policy reports, or ask a cluster administrator for an exemption"
        return ForbiddenError(text, hint=_find_platform_hint(text, request) or hint, scope=context)
    if status == HTTPStatus.UNAUTHORIZED:
        expired = _get_expiry(client_certificate)
        why = f"the client certificate expired on {expired}" if expired else "the API server rejected the credentials"
        return ForbiddenError(why, hint=create_login_hint(context), scope=context)
    if status == HTTPStatus.FORBIDDEN and _is_terminating(answer):
        hint = "wait until the namespace is deleted, then run the command again"
        return MeshkitError("the namespace is being deleted", hint=hint, detail=text, scope=context)
    if status == HTTPStatus.FORBIDDEN:
        hint = _find_platform_hint(text, request)
        return ForbiddenError(text, hint=hint or "ask a cluster administrator to allow this request", scope=context)
    return _create_server_error(context, status, text)


def _find_platform_hint(text: str, request: str) -> str:
    namespace = NAMESPACE.search(request)
    return find_refusal_hint(text, namespace[1] if namespace else "")


def _create_server_error(context: str, status: int, text: str) -> MeshkitError:
    """Return an UnreachableError if a later request can succeed, and otherwise a MeshkitError."""
    if status in REDIRECTS:
        text = f"the server redirected the request (HTTP status {status}), for example to a proxy's login page"
        return MeshkitError(text, hint=CHECK_SERVER, scope=context)
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        hint = "run the command again later, or ask a cluster administrator to raise your limit of requests"
        return UnreachableError("the API server is busy", hint=hint, detail=text, scope=context)
    hint = f"check that the cluster is healthy: {kubectl(context)} get nodes"
    if status in TEMPORARY or (status == HTTPStatus.INTERNAL_SERVER_ERROR and "etcdserver" in text):
        return (ExpiredError if status == HTTPStatus.GONE else UnreachableError)(text, hint=hint, scope=context)
    return MeshkitError(text, hint=hint if status >= HTTPStatus.INTERNAL_SERVER_ERROR else "", scope=context)


def create_transport_error(context: str, host: str, error: exceptions.HTTPError) -> UnreachableError:
    """Return the error for a request without a response."""
    if server_connections.is_lost(error):
        return _create_lost_error(context, host, error)
    cause = getattr(error, "reason", None) or error
    text = str(cause)
    reason = server_connections.describe_failure(error)
    detail = ""
    if isinstance(cause, exceptions.SSLError) or "[SSL" in text:
        return _create_tls_error(context, host, cause)
    if isinstance(cause, exceptions.ProxyError):
        message = f"can't connect to {host} through the proxy"
        detail = reason
        hint = "check HTTPS_PROXY, and proxy-url in the kubeconfig"
    elif isinstance(cause, exceptions.NameResolutionError):
        message = f"can't resolve the host name in {host}"
        hint = "check your VPN and DNS server, and that the cluster still exists"
    elif isinstance(cause, exceptions.NewConnectionError):
        message = f"can't connect to the API server at {host}"
        hint = "check that the cluster is running, and that no firewall blocks the connection"
        detail = reason
    elif isinstance(cause, exceptions.TimeoutError):
        timeout = TIMEOUT.search(text)
        failed = "accept a connection" if isinstance(cause, exceptions.ConnectTimeoutError) else "respond"
        message = f"the API server did not {failed} within {float(timeout[1]) if timeout else READ_S:g} s"
        hint = f"check that this machine can reach {host} (VPN, authorized networks)"
    else:
        message = f"{host} closed the connection"
        hint = CHECK_SERVER
        detail = reason
    return UnreachableError(message, hint=hint, detail=detail, scope=context)


def _create_lost_error(context: str, host: str, error: exceptions.HTTPError) -> LostConnectionError:
    was_sent = not isinstance(error, HandshakeLostError)
    lost = LostConnectionError(
        f"{host} closed the connection" if was_sent else f"{host} closed the connection during the TLS handshake",
        hint=f"check your VPN and proxy, then check access: {kubectl(context)} get namespaces",
        detail=server_connections.describe_failure(error),
        scope=context,
    )
    lost.was_sent = was_sent
    return lost


def create_channel_error(
    context: str, host: str, pod: str, client_certificate: bytes, error: Exception
) -> MeshkitError:
    """Return the error for a WebSocket to a pod that could not be opened."""
    if isinstance(error, WebSocketBadStatusException):
        request = f"the connection to pod {pod}"
        status = error.status_code
        body = error.resp_body or b""
        # API servers return 500 if they can't reach the kubelet, and kubelets do if the pod is not running.
        if status == HTTPStatus.INTERNAL_SERVER_ERROR and b"container not found" not in body:
            status = HTTPStatus.SERVICE_UNAVAILABLE
        return create_status_error(context, status, body, request, client_certificate)
    if isinstance(error, ssl.SSLCertVerificationError):
        return _create_tls_error(context, host, error)
    text = f"can't connect to pod {pod} ({server_connections.describe_failure(error) or 'invalid response'})"
    kind = LostConnectionError if server_connections.is_lost(error) else UnreachableError
    return kind(text, hint=create_pod_hint(context), scope=context)


def create_response_error(context: str, host: str, body: bytes) -> MeshkitError:
    """Return the error for a response that is not JSON, such as a proxy's login page."""
    return MeshkitError(
        f"{host} did not return a Kubernetes API response",
        hint=CHECK_SERVER,
        detail=_quote_body(body),
        scope=context,
    )


def _create_tls_error(context: str, host: str, error: Exception) -> UnreachableError:
    text = str(error)
    detail = ""
    if "certificate has expired" in text:
        message = "the API server's certificate has expired"
        hint = "renew the certificate, or correct this machine's clock"
    elif "not yet valid" in text:
        message = "the API server's certificate is not valid yet"
        hint = "check this machine's clock"
    elif "mismatch" in text or "not valid for" in text:
        message = f"the API server's certificate is not valid for the host name in {host}"
        hint = "use a name from the certificate, or set tls-server-name in the kubeconfig"
    elif "CERTIFICATE_VERIFY_FAILED" in text:
        message = "the API server's certificate is not signed by the CA in the kubeconfig"
        hint = "download the kubeconfig again, because the cluster may have been re-created"
        detail = server_connections.describe_failure(error)
    elif "ALERT" in text.upper() and any(words in text.upper() for words in ("CERTIFICATE", "UNKNOWN_CA")):
        message = "the API server rejected the client certificate in the kubeconfig"
        hint = create_login_hint(context)
    else:
        message = f"the TLS handshake with {host} failed"
        hint = CHECK_SERVER
        detail = server_connections.describe_failure(error)
    return UnreachableError(message, hint=hint, detail=detail, scope=context)


def _quote_body(body: bytes) -> str:
    """Return the start of a response as one line."""
    return " ".join(shorten(body.decode(errors="replace").strip(), MAX_TEXT_LENGTH).split())


def _parse_status(body: bytes) -> dict[str, Any]:
    try:
        answer = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return answer if isinstance(answer, dict) else {}


def _is_terminating(answer: dict[str, Any]) -> bool:
    """Return whether the API server rejected an object because its namespace is being deleted."""
    match answer:  # a proxy's response can have the same fields with other types
        case {"details": {"causes": [*causes]}}:
            return any(isinstance(cause, dict) and cause.get("reason") == "NamespaceTerminating" for cause in causes)
    return False


def _get_expiry(certificate: bytes) -> str:
    """Return the date on which a client certificate expired, or an empty string if it is valid."""
    if not certificate:
        return ""
    from cryptography import x509  # noqa: PLC0415 - takes 16 MB of memory

    try:
        ends = x509.load_pem_x509_certificate(certificate).not_valid_after_utc
    except ValueError:
        return ""
    return ends.strftime("%Y-%m-%d") if ends < datetime.now(UTC) else ""
