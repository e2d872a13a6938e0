"""Detect errors in the application's responses."""

from __future__ import annotations

import re
from http import HTTPStatus

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Problem, Problems
from meshkit.base.protocols.protocol_catalog import TITLES
from meshkit.base.protocols.urls import SCHEMES
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.evidence import UPSTREAM_ERRORS, PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.pod.messages import (
    CLOSED,
    DOUBTFUL_REFUSAL,
    FOREIGN,
    INVALID_HTTP,
    LOOP,
    NOT_GRPC,
    NOT_HTTP,
    REFUSAL,
    RESET,
    TIMEOUT,
)

CAUSES = Causes[PlainEvidence]("application")
LOGS = "{kubectl} logs {pod} --all-containers --tail 50"
REFUSAL_FIXES = {
    r"error 1129": "run FLUSH HOSTS as the database's administrator, and stop health checks that only open connections",
    r"error 1130": "create the application's user for the source's address, or for the host '%'",
    r"error 1040|too many clients|max number of clients": "close idle connections, or raise the server's limit",
    r"pg_hba": "add a line for the source's address, user, database and encryption to pg_hba.conf, and reload",
    r"protected mode": "set a password in Redis",
    r"sslmode requires": "enable TLS in the server, or change sslmode",
}
"""Fixes for the errors of servers."""


def detect_in_application(e: PlainEvidence, text: str) -> Problem:
    """Return a detection whose fix needs no pod if the destination has none."""
    has_pod = e.backend and e.backend.pods
    fix = "" if has_pod else "search the destination's log for the user agent meshkit-trace"
    return Problem(text, fix=fix, subject=e.target.authority)


@CAUSES.add(
    "request_rate_limited",
    "requests fail only at a high rate",
    symptom="bursts of requests get status 503",
    evidence="many of the trace's quick requests fail, and all succeed at two requests a second",
    fix="if your clients send bursts, raise the rate limit or the capacity of the application and its proxies",
    severity="suspected",
)
def _detect_request_rate_limited(e: PlainEvidence) -> Problems:
    if e.works_with(Variation.LOW_RATE):
        yield Problem(f"{e.describe_failures()}; at two requests a second, all succeed")


@CAUSES.add(
    "server_refuses",
    "the server accepts the connection, but refuses the client",
    symptom="clients report the server's own error, such as a blocked host or too many connections",
    evidence="the server answers the first message with an error other than a request for a login; "
    "the verdict is unknown if the error may depend on the application's user",
    fix=f"correct what the server reports, and read its log: {LOGS}",
    severity="suspected",
)
def _detect_server_refuses(e: PlainEvidence) -> Problems:
    second = [each for each in e.variations.get(Variation.SECOND, ()) if "error 1040" in each.reply]
    failure = e.failure or next(iter(second), None)
    if not failure or failure.marker not in (REFUSAL, DOUBTFUL_REFUSAL):
        return
    text = failure.reply if e.failure else f"only the administrator's connection is free ({failure.reply})"
    fix = next((fix for pattern, fix in REFUSAL_FIXES.items() if re.search(pattern, failure.reply)), "")
    if failure.marker == DOUBTFUL_REFUSAL and e.protocol == "postgres":
        fix = "name the application's user and database: meshkit trace {caller} postgres://USER@{host}:{port}/DATABASE"
    yield Problem(text, fix=fix) if fix else detect_in_application(e, text)


@CAUSES.add(
    "response_error",
    "the destination responds with a server error",
    symptom="requests get a status of 500 or more",
    evidence="the status comes from the application, or no proxy is known on the path",
    fix=f"correct the error in the application; for more of its log, run: {LOGS}",
    severity="suspected",
)
def _detect_response_error(e: PlainEvidence) -> Problems:
    if (failure := e.failure) and not failure.error and not failure.marker and not e.may_not_connect:
        own = {status for each in e.inside.values() for status in each.statuses}
        if failure.status in own or failure.is_relayed or not e.has_proxy:
            yield _describe_gateway_error(e) or detect_in_application(e, e.describe_failures())


def _describe_gateway_error(e: PlainEvidence) -> Problem | None:
    """Return a detection if the destination pod is a proxy whose own upstream fails."""
    backend = e.backend
    if not backend or not backend.pods or not e.failure or e.failure.status not in UPSTREAM_ERRORS:
        return None
    text = f"{e.describe_failures()}; the pod is a proxy, and its own upstream fails"
    upstream = e.upstream
    if upstream and upstream.is_unused:
        fix = "restart the proxy, and let it resolve names again; nginx does so only with a resolver and a variable"
        return Problem(f"{text}; it connects to {upstream}, which no pod or Service has", fix=fix)
    if upstream:
        text += f"; it connects to port {upstream.port} of {upstream}"
        text += ", which has no ready endpoint for that port" if upstream.backend and upstream.backend.is_empty else ""
    address = f"{upstream.address}:{upstream.port}" if upstream else "UPSTREAM"
    fix = f"trace the path from that pod to its upstream: meshkit trace {{source}} {address}"
    return Problem(
        text,
        fix=fix,
        names={"source": f"{backend.context}/{backend.namespace}/{get_name(backend.pods[0])}"},
        subject=e.target.authority,
    )


@CAUSES.add(
    "response_missing",
    "the application accepts connections, but doesn't respond",
    symptom="requests time out",
    evidence="a request from inside the destination pod gets no response either",
    fix=f"allow more time with --timeout, or find out what the application waits for: {LOGS}",
    severity="suspected",
)
def _detect_response_missing(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.unacknowledged:
        return  # the kernel acknowledges a request even if the application hangs
    is_late = e.failure and (e.failure.error == TIMEOUT or e.failure.status == HTTPStatus.GATEWAY_TIMEOUT)
    silent = [endpoint for endpoint, inside in e.inside.items() if inside.error == TIMEOUT]
    if is_late and silent:
        yield detect_in_application(
            e, f"{e.describe_failures()}; {silent[0]} doesn't respond through a port forward either"
        )


@CAUSES.add(
    "response_aborted",
    "the application closes connections without a complete response",
    symptom="clients report an empty reply or an unexpected end",
    evidence="the connection ends early, also from inside the destination pod or without any proxy on the path",
    fix=f"correct the error in the application; for more of its log, run: {LOGS}",
    severity="suspected",
)
def _detect_response_aborted(e: PlainEvidence) -> Problems:
    if (failure := e.failure) and failure.error in (CLOSED, RESET) and failure.stage in ("response", "body"):
        is_direct = e.backend and not e.backend.is_external and not e.has_proxy and failure.error == CLOSED
        if is_direct or any(each.error == CLOSED for each in e.inside.values()):
            yield _suggest_scheme(e) or detect_in_application(e, e.describe_failures())


def _suggest_scheme(e: PlainEvidence) -> Problem | None:
    """Return a detection if the server's first bytes or the port's name show which protocol the port serves."""
    spoken = e.failure.protocol if e.failure else ""
    usual = e.usual_scheme if e.usual_scheme not in ("tcp", "http", "https") else ""
    scheme = spoken or usual
    if e.works or e.route or scheme not in SCHEMES or SCHEMES[scheme].protocol == e.protocol:
        return None
    fix = f"use another port, or this port's protocol: meshkit trace {{caller}} {scheme}://{{host}}:{{port}}"
    return Problem(e.describe_failures(), fix=fix)


@CAUSES.add(
    "response_invalid",
    "the destination sends invalid HTTP responses",
    symptom="clients report a malformed response, or proxies respond with status 502",
    evidence="the response starts with a status line, but has an invalid header, length or chunk",
    fix=f"correct the code that writes the response, or the proxy that rewrites it, and read the log: {LOGS}",
    severity="suspected",
)
def _detect_response_invalid(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.error == INVALID_HTTP:
        yield detect_in_application(e, e.describe_failures())


@CAUSES.add(
    "response_not_http",
    "the port serves another protocol than HTTP",
    symptom="clients report a malformed response",
    evidence="the response doesn't start with a status line",
    fix="use the application's HTTP port, also as the Service's targetPort",
    severity="suspected",
)
def _detect_response_not_http(e: PlainEvidence) -> Problems:
    if e.always_fails("response", NOT_HTTP):
        yield _suggest_scheme(e) or Problem(e.describe_failures())


@CAUSES.add(
    "response_other_protocol",
    "the port serves another protocol than the URL names",
    symptom="clients report a malformed response, or a gRPC client reports an HTTP status",
    evidence="the server's first bytes don't belong to the URL's protocol",
    fix="use a port on which the server or its proxy accepts {protocol}",
    severity="suspected",
)
def _detect_response_other_protocol(e: PlainEvidence) -> Problems:
    if (failure := e.failure) and not e.works and (failure.error == FOREIGN or failure.marker == NOT_GRPC):
        names = {"protocol": TITLES.get(e.protocol, e.scheme)}
        yield _suggest_scheme(e) or Problem(
            e.describe_failures(), hop="load balancer" if e.route else None, names=names
        )


@CAUSES.add(
    "response_only_http2",
    "the port accepts only HTTP/2",
    symptom="gRPC clients work, and clients with HTTP/1.1 report a malformed response",
    evidence="the server answers the request for an http:// URL only with HTTP/2",
    fix="give an HTTP/1.1 client another port; for a gRPC client, run: meshkit trace {caller} grpc://{host}:{port}",
    severity="warning",
)
def _detect_response_only_http2(e: PlainEvidence) -> Problems:
    if e.target.scheme == "http" and e.protocol in ("grpc", "http2") and e.works:
        yield Problem(f"HTTP/1.1 fails; with HTTP/2: {e.attempts[-1]}")


@CAUSES.add(
    "redirect_loop",
    "the destination's redirects never end",
    symptom="clients report too many redirects",
    evidence="the redirects lead to an earlier URL, and set no cookie",
    fix="let the application trust X-Forwarded-Proto from the proxy that ends TLS, or correct the redirect",
)
def _detect_redirect_loop(e: PlainEvidence) -> Problems:
    fix = "" if e.scheme == "https" else "correct the redirect in the server"
    if e.failure and e.failure.marker == LOOP:
        yield Problem(str(e.failure), fix=fix)
    elif e.is_looping:
        yield Problem(
            f"the redirects return to an earlier URL: {', '.join([*e.redirects, e.shown_target][:4])}", fix=fix
        )
