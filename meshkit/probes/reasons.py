"""Define the reasons for failed probes.

Reasons are metric labels, so the set is fixed and contains no addresses or texts from servers.
"""

from __future__ import annotations

import errno
import sys

from meshkit.base.redaction import redact, shorten

OK = "ok"
WRONG_RECORDS = "dns_answer"
NO_CREDENTIALS = "no_credentials"
UNCHECKED = "unchecked"
SPARED = "spared"
"""Ends a probe without a sample, because it could get the prober's address blocked, or its secrets are loading."""

EXAMINED_BYTES = 512
"""How much of an invalid response is searched for secrets. A longer search would delay other probes."""

REASONS = {
    OK: "the probe succeeded",
    "refused": "the target or a firewall refused the connection or packet",
    "reset": "the connection was reset",
    "closed": "the target closed the connection too early",
    "unreachable": "a router or the prober's machine reported that the target is unreachable",
    "no_route": "the prober's machine has no route to the target",
    "ttl_exceeded": "a router dropped the packet because its TTL expired",
    "too_big": "the packet is larger than the path MTU",
    "prohibited": "a firewall or a routing rule rejected the packet",
    "timeout_resolve": "name resolution timed out",
    "timeout_connect": "the connection attempt timed out",
    "timeout_proxy": "the HTTP proxy did not connect to the target in time",
    "timeout_tls": "the TLS handshake timed out",
    "timeout_write": "sending the request timed out",
    "timeout_processing": "the target accepted the connection but did not answer in time",
    "timeout_transfer": "the target did not finish its response in time",
    "timeout_setup": "the connection succeeded but the first exchange timed out",
    "timeout_reply": "the target did not reply in time",
    "timeout_trace": "the trace did not finish in time",
    "timeout_mtu": "the search for the path MTU did not finish in time",
    "name_not_found": "the name does not exist",
    "name_no_data": "the name has no record of the requested type",
    "dns_refused": "the DNS server refused the query",
    "dns_failed": "name resolution failed",
    "dns_garbage": "the DNS server did not return a valid answer to the query",
    WRONG_RECORDS: "the DNS answer is not the expected one",
    "tls_expired": "the certificate has expired",
    "tls_not_yet_valid": "the certificate is not valid yet",
    "tls_untrusted": "the certificate is not trusted",
    "tls_wrong_name": "the certificate does not contain the expected name",
    "tls_wrong_identity": "the certificate does not contain the expected SPIFFE ID",
    "tls_alert": "the target rejected the TLS connection",
    "tls_garbage": "the target did not return valid TLS",
    "tls_alpn": "the target supports none of the offered protocols",
    "tls_missing": "the target did not offer or use TLS",
    "denied": "the mesh denied the request; check the intentions",
    "http_status": "the target returned an unexpected HTTP status",
    "http_garbage": "the target did not return valid HTTP",
    "http_too_large": "the response is larger than the limit",
    "http_body": "the body does not have the expected content",
    "http_header": "a header does not have the expected value",
    "http_redirects": "the target redirected the request too often, or to a URL that the probe must not request",
    "grpc_not_serving": "the gRPC health check reports that the service is not serving",
    "grpc_status": "the gRPC call failed",
    "reply_garbage": "the reply is not the echo of the request",
    "reply_unexpected": "the target did not send the expected reply",
    "proxy_failed": "the HTTP proxy is unreachable or refused the probe's login",
    "oauth_failed": "the OAuth2 server did not issue a token",
    NO_CREDENTIALS: "a secret of the probe is missing or invalid",
    "server_error": "the server refused the client with an error of its own",
    "wrong_protocol": "the target speaks another protocol than the probe",
    UNCHECKED: "the answer exceeds a limit of meshkit, so the result is unknown",
    "no_identity": "the prober has no usable mesh certificate",
    "not_permitted": "the prober's permissions or a local firewall prevent this packet",
    "no_ports": "the prober's machine has no free source port, or no source address for the target",
    "no_files": "the prober has no free file descriptor",
    "no_memory": "the kernel of the prober's machine has no free memory or buffer for the packet",
    "internal": "internal error of the prober",
}
"""Codes of the reasons and their descriptions."""

PROBER_FAULTS = frozenset({"no_identity", "not_permitted", "no_ports", "no_files", "no_memory", "internal"})
"""Problems of the prober or its machine, which are independent of the target."""

INCONCLUSIVE = PROBER_FAULTS | {UNCHECKED}
"""Reasons that count neither for nor against the target."""

MISSING_LOGINS = frozenset({NO_CREDENTIALS, "oauth_failed"})
UNTESTED = MISSING_LOGINS | {"proxy_failed"}
"""Reasons that end a probe before it tests its target. They count as failures, so that no target looks healthy."""

MTU_BLACK_HOLE = "larger packets are dropped without an ICMP error"
"""Text in the results of path probes that find an MTU black hole. ``meshkit trace`` searches for this text."""

REFUSALS = frozenset({"refused", "reset", "closed", "denied", "prohibited", "tls_alert"})
"""Reasons that meet the expectation ``refused``."""

WRONG_ANSWERS = frozenset(
    reason
    for reason in REASONS
    if reason.startswith(("http_", "grpc_", "tls_"))
    or reason in {"denied", "reply_garbage", "reply_unexpected", "server_error", "wrong_protocol"}
)
"""Reasons that prove that the target, or a proxy in front of it, is reachable."""

INCOMPLETE_ANSWERS = frozenset({"closed", "timeout_write", "timeout_processing", "timeout_transfer", "timeout_setup"})
"""Reasons that prove that the target, or a proxy in front of it, accepts connections."""

MISSING_RECORDS = frozenset({"name_not_found", "name_no_data", WRONG_RECORDS})
"""Reasons that prove that a name doesn't resolve to the expected records."""

WRONG_DNS_ANSWERS = MISSING_RECORDS | {"dns_refused", "dns_failed", "dns_garbage"}
"""Wrong answers to DNS probes. In other probes, these reasons mean that the target's address is unknown."""

_ERRNO = {
    errno.ECONNREFUSED: "refused",
    errno.ECONNRESET: "reset",
    errno.EPIPE: "reset",
    errno.ECONNABORTED: "reset",
    errno.EHOSTUNREACH: "unreachable",
    errno.ENETUNREACH: "no_route",
    errno.ENETDOWN: "no_route",
    errno.EAFNOSUPPORT: "no_route",  # a kernel without IPv6
    errno.EPROTO: "unreachable",  # ICMP's parameter problem
    errno.EHOSTDOWN: "unreachable",
    errno.EMSGSIZE: "too_big",
    errno.EACCES: "prohibited",
    errno.EPERM: "not_permitted",
    errno.EADDRNOTAVAIL: "no_ports",
    errno.EADDRINUSE: "no_ports",
    errno.EMFILE: "no_files",
    errno.ENFILE: "no_files",
    errno.ENOBUFS: "no_memory",
    errno.ENOMEM: "no_memory",
}
if sys.platform == "linux":
    _ERRNO[errno.ENONET] = "unreachable"


class ProbeFailed(Exception):  # noqa: N818, a probe that fails is an observation, not an error
    """Ends a probe with a reason. ``detail`` is one line without control characters."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(reason, detail)
        self.reason = reason
        self.detail = detail


def get_errno_reason(code: int, phase: str) -> str:
    """Return the reason for an errno. ETIMEDOUT means that the kernel's timeout was shorter than the probe's."""
    if code == errno.ETIMEDOUT:
        return f"timeout_{phase}"
    return _ERRNO.get(code, "internal")


def format_one_line(text: str, limit: int = 200) -> str:
    """Replace control characters and shorten the text, so that it fits on one line of a terminal."""
    text = text.strip()
    if len(text) <= limit and text.isprintable():
        return text  # later redaction still works, and agents needn't compile its patterns
    shown = "".join(c if c.isprintable() else "?" for c in redact(text))
    return shown if len(shown) <= limit else f"{shorten(shown, limit - 3)}..."


def quote_start(data: bytes | bytearray, limit: int) -> str:
    """Return the first bytes of a response as a Python literal, without secrets."""
    examined = data[:EXAMINED_BYTES]
    return repr(shorten(examined.decode("latin-1"), limit).encode("latin-1"))


def describe_failure(reason: str, detail: str) -> str:
    """Return a failure's detail, or else the meaning of its reason."""
    return detail or REASONS.get(reason, reason)
