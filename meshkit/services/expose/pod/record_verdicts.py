"""Decide how a request or a TCP connection has ended and where, as far as one proxy can tell."""

from __future__ import annotations

from http import HTTPStatus

from meshkit.base.model.thresholds import PROCESS_MARGIN_S, SLOW_STEP_S
from meshkit.services.expose.pod.endings import Ending
from meshkit.services.expose.pod.record_baselines import Expectation
from meshkit.services.expose.pod.record_entries import Entry, Side, Stage, Verdict
from meshkit.services.expose.pod.record_lines import RequestLine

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
    "upstream_reset_after": "the connection to {} ended during the response",
    "upstream_reset": "the connection to {} ended before the response",
}
HANDSHAKE_ROUND_TRIPS = 2
NO_RESPONSE = "no response until the caller gave up"


def evaluate_request(line: RequestLine, expected: Expectation, rtt_s: float) -> Verdict:
    """Return the verdict on an HTTP request."""
    status = line.entry.status
    if line.is_tunnel and 0 < status < HTTPStatus.MULTIPLE_CHOICES:  # either end may close a tunnel in any way
        return Verdict()
    if "DPE" in line.flags:
        return Verdict("failed", "caller", "the request is malformed")
    if failure := _find_failure(line):
        return failure
    if line.answer_s is None:
        return _evaluate_abandoned(line, expected)
    return _evaluate_times(line, expected, rtt_s)


def explain_rejection(status: int) -> Verdict:
    """Return the verdict on a request for a path that has stopped accepting requests."""
    return Verdict("failed", "application", f"the application now rejects this path with status {status}")


def _find_failure(line: RequestLine) -> Verdict | None:
    side = line.entry.side
    status = line.entry.status
    origin, _, details = line.error.partition(" ")
    is_own_response = status >= HTTPStatus.OK and line.times.answered_s is None
    if is_own_response or line.details.startswith(("upstream_reset", "overload")):
        return _explain(side, line.details, status)
    # An application that calls another exposure may pass that header on. The serving proxy's entry corrects this.
    if side == "calling" and origin == "destination":
        return _explain("serving", details, status)
    if line.can_overflow and origin == "source":
        return _explain(side, details, status)
    if line.grpc_failure:
        return Verdict("failed", "application", f"the application returned gRPC status {line.grpc_failure}")
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return Verdict("failed", "application", f"the application returned status {status}")
    return None


def _explain(side: Side, details: str, status: int) -> Verdict:
    """Return the verdict on a response that a proxy has created or cut."""
    if details.startswith("jwt_authn"):
        return Verdict("failed", "caller", "the request has no valid JWT")
    for part, reason in OWN_FAILURES.items():
        if part in details:
            return Verdict("failed", OWN_STAGE[side], reason)
    for part, reason in NEXT_FAILURES.items():
        if part in details:
            # A serving proxy can only pass a cut response on by cutting it too.
            is_unclear = side == "calling" and details.startswith("upstream_reset_after")
            return Verdict("failed", "" if is_unclear else NEXT_STAGE[side], reason.format(NEXT_HOP[side]))
    if status in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_IMPLEMENTED):
        return Verdict("failed", "caller", "the request is malformed or not supported")
    is_drained = details == "direct_response" and status != HTTPStatus.NOT_FOUND
    reason = "all clusters are drained" if is_drained else "the proxy rejected the request"
    return Verdict("failed", OWN_STAGE[side], reason)


def _evaluate_abandoned(line: RequestLine, expected: Expectation) -> Verdict:
    side = line.entry.side
    if line.times.received_s is None and line.has_small_request:
        return Verdict("abandoned", "caller", "the caller didn't send a complete request")
    if expected.is_long_poll and line.times.forwarded_s is not None and line.wait_s <= expected.limit_s:
        return Verdict()
    usual_s = 0.0 if expected.is_long_poll else expected.usual_s
    if line.connect_s + line.wait_s < usual_s + PROCESS_MARGIN_S:
        if line.entry.status:  # the caller needed only the headers
            return Verdict()
        return Verdict("abandoned", "caller", "the caller left before the response was due")
    if line.times.forwarded_s is None or line.connect_s > line.wait_s:
        return Verdict("abandoned", NEXT_STAGE[side], f"no connection to {NEXT_HOP[side]} in time for the caller")
    reason = "the response stalled until the caller gave up" if line.entry.status else NO_RESPONSE
    return Verdict("abandoned", _get_waiting_stage(side), reason)


def _evaluate_times(line: RequestLine, expected: Expectation, rtt_s: float) -> Verdict:
    side = line.entry.side
    handshake_s = HANDSHAKE_ROUND_TRIPS * rtt_s
    if line.has_small_request and (line.times.received_s or 0.0) > rtt_s + SLOW_STEP_S:
        return Verdict("slow", "caller", "the caller sent the request slowly")
    if line.connect_s > handshake_s + SLOW_STEP_S:
        return Verdict("slow", NEXT_STAGE[side], f"connecting to {NEXT_HOP[side]} was slow")
    # With overflow, another listener connects, so the wait includes the handshake.
    if not expected.is_long_poll and line.wait_s > expected.limit_s + (handshake_s if line.can_overflow else 0.0):
        return Verdict("slow", _get_waiting_stage(side), "the response was slow")
    return Verdict()


def evaluate_connection(entry: Entry, ending: Ending, rtt_s: float, *, expects_answer: bool) -> Verdict:
    """Return the verdict on a TCP connection. Some protocols have no answers, or always end with a reset."""
    side = entry.side
    if ending.flags:
        return _explain(side, "overflow" if "UO" in ending.flags else "connection_failure", status=0)
    if ending.counter == "cut":
        return Verdict("failed", "between", "the connection was cut")
    if expects_answer and side == "serving" and ending.counter == "aborted":
        return Verdict("failed", "application", "the application reset the connection")
    if expects_answer and entry.request_bytes and not entry.response_bytes:
        return _evaluate_silence(entry, ending, rtt_s)
    if ending.connect_s > HANDSHAKE_ROUND_TRIPS * rtt_s + SLOW_STEP_S:
        return Verdict("slow", NEXT_STAGE[side], f"connecting to {NEXT_HOP[side]} was slow")
    return Verdict(reason="the connection ended with a reset" if ending.counter else "")


def _evaluate_silence(entry: Entry, ending: Ending, rtt_s: float) -> Verdict:
    if not ending.is_ended_by_caller:
        return Verdict("failed", _get_waiting_stage(entry.side), "the connection ended without a response")
    if entry.duration_s < (HANDSHAKE_ROUND_TRIPS + 1) * rtt_s + PROCESS_MARGIN_S:
        return Verdict("abandoned", "caller", "the caller left before the response was due")
    return Verdict("abandoned", _get_waiting_stage(entry.side), NO_RESPONSE)


def _get_waiting_stage(side: Side) -> Stage:
    return "application" if side == "serving" else ""
