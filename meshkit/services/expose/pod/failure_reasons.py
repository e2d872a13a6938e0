"""Turn the failures that Envoy and the relay report into a stage and plain words, for the record and for commands."""

from __future__ import annotations

from meshkit.services.expose.pod.proxy_names import CLOSED, RELAY_FAILURE
from meshkit.services.expose.pod.record_format import Side, Stage, Verdict
from meshkit.services.expose.pod.relay.frames import Reason

OWN_STAGE: dict[Side, Stage] = {"calling": "calling proxy", "serving": "serving proxy"}
NEXT_STAGE: dict[Side, Stage] = {"calling": "between", "serving": "application"}
NEXT_HOP = {"calling": "the serving proxy", "serving": "the application"}

# The reasons by a part of Envoy's response code details. The first match counts.
OWN_FAILURES = {
    "overflow": "the proxy reached its connection limit",
    "overload": "the proxy reached its memory limit",
    "rbac_access_denied": "the caller's namespace may not call this port",
    "_not_found": "the proxy has no route for this port",
}
NEXT_FAILURES = {
    "no_healthy_upstream": "{} has no ready endpoint",
    "Connection_refused": "{} refused the connection",
    "connection_timeout": "the connection to {} timed out",
    "connection_failure": "the proxy can't connect to {}",
    "protocol_error": "{} sent an invalid response",
    "upstream_reset": "the connection to {} ended before the response",
}
REFUSAL = NEXT_FAILURES["Connection_refused"].format("the application")
RELAY_FAILURES: dict[str, tuple[Stage, str]] = {
    Reason.CUT: ("between", "the connection was cut"),
    Reason.STOPPED: ("between", "a proxy ended during the connection"),
    Reason.UNREACHABLE: ("between", "the proxy can't connect to the serving proxy"),
    Reason.DENIED: ("serving proxy", OWN_FAILURES["rbac_access_denied"]),
    Reason.UNKNOWN_PORT: ("serving proxy", OWN_FAILURES["_not_found"]),
    Reason.BUSY: ("serving proxy", "the proxy reached its memory limit, or its Envoy is down"),
    Reason.NO_PODS: ("application", "the application has no ready endpoint"),
    Reason.REFUSED: ("application", REFUSAL),
    Reason.TIMEOUT: ("application", "the connection to the application timed out"),
    Reason.DRAINED: ("calling proxy", "all clusters are drained"),
    Reason.CONNECTION_LIMIT: ("calling proxy", OWN_FAILURES["overflow"]),
    Reason.MEMORY_LIMIT: ("calling proxy", OWN_FAILURES["overload"]),
}
"""The stage and the text for each reason of the relay. Both proxies learn the same reason."""

CUT_RESPONSES: dict[Side, Verdict] = {
    "calling": Verdict("failed", "", "the response was cut"),
    "serving": Verdict("failed", "application", "the application's response broke off"),
}
"""A serving proxy can only pass a cut response on by cutting it too, so the calling one can't tell the stage."""

SIDES: dict[str, Side] = {"source": "calling", "destination": "serving"}


def find_verdict(side: Side, details: str) -> Verdict | None:
    """Return the verdict for a proxy's response code details, or None if they name no known failure."""
    if details.startswith("jwt_authn"):
        return Verdict("failed", "caller", "the request has no valid JWT")
    if details.startswith(RELAY_FAILURE) and (failure := RELAY_FAILURES.get(details.removeprefix(RELAY_FAILURE))):
        return Verdict("failed", *failure)
    for part, reason in OWN_FAILURES.items():
        if part in details:
            return Verdict("failed", OWN_STAGE[side], reason)
    # Envoy also reports a protocol error if a valid HTTP/1 response ends early. A serving proxy sends no invalid one.
    if details.startswith("upstream_reset_after") or (side == "calling" and "protocol_error" in details):
        return CUT_RESPONSES[side]
    for part, reason in NEXT_FAILURES.items():
        if part in details:
            return Verdict("failed", NEXT_STAGE[side], reason.format(NEXT_HOP[side]))
    return None


def describe_error(error: str) -> str:
    """Return the error of a test request in plain words, or unchanged if it is unknown."""
    if error == CLOSED:
        return "a proxy or a gateway closed the connection"
    origin, _, details = error.partition(" ")
    verdict = find_verdict(SIDES[origin], details) if origin in SIDES else None
    return verdict.reason if verdict else error
