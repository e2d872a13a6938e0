"""Detect responses that are missing, wrong or slow, or that reject the request.

A proxy can respond in place of the application. So an error counts as the application's only if no proxy is on the
path, or if the pod gives the same answer through a port forward. A status from 400 to 499 is a warning only if the
application's own request would get it too.

Some failures depend on the request, such as its size. The log of nginx shows them on a path that works for the trace.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from http import HTTPStatus

from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, SLOW_STEP_S, is_lossy
from meshkit.base.protocols.protocol_catalog import TITLES
from meshkit.base.protocols.urls import SCHEMES
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import describe_group, find_server
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Phase, Variation
from meshkit.diagnosis.trace.plain.plain_evidence import UPSTREAM_ERRORS, PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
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
    Attempt,
)
from meshkit.diagnosis.trace.plain.request_headers import has_credentials
from meshkit.services.expose.pod.proxy_names import PROXY_LABEL

ERRORS = Causes[PlainEvidence]("application")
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


def _detect_in_application(e: PlainEvidence, text: str) -> Problem:
    """Return a detection whose fix needs no pod if the destination has none."""
    has_pod = e.backend and e.backend.pods
    fix = "" if has_pod else "search the destination's log for the user agent meshkit-trace"
    return Problem(text, fix=fix, subject=e.target.authority)


@ERRORS.add(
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


@ERRORS.add(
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
    yield Problem(text, fix=fix) if fix else _detect_in_application(e, text)


@ERRORS.add(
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
            yield _describe_gateway_error(e) or _detect_in_application(e, e.describe_failures())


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


@ERRORS.add(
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
        yield _detect_in_application(
            e, f"{e.describe_failures()}; {silent[0]} doesn't respond through a port forward either"
        )


@ERRORS.add(
    "response_aborted",
    "the application closes connections without a complete response",
    symptom="clients report an empty reply or an unexpected end",
    evidence="the connection ends early, also from inside the destination pod or without any proxy on the path",
    fix=f"correct the error in the application; for more of its log, run: {LOGS}",
    severity="suspected",
)
def _detect_response_aborted(e: PlainEvidence) -> Problems:
    if (failure := e.failure) and failure.error in (CLOSED, RESET) and failure.stage in ("response", "body"):
        is_from_pod = failure.error == CLOSED or _leads_to_exposure(e)  # otherwise, the network may have reset it
        is_direct = e.backend and not e.backend.is_external and not e.has_proxy and is_from_pod
        if is_direct or any(each.error == CLOSED for each in e.inside.values()):
            yield _suggest_scheme(e) or _detect_in_application(e, e.describe_failures())


def _leads_to_exposure(e: PlainEvidence) -> bool:
    """Return whether the Service's pods are meshkit's proxies, which pass each failure on as a reset."""
    pods = e.backend.pods if e.backend else None
    return any(PROXY_LABEL in (get_value(pod, "metadata.labels") or {}) for pod in pods or ())


def _suggest_scheme(e: PlainEvidence) -> Problem | None:
    """Return a detection if the server's first bytes or the port's name show which protocol the port serves."""
    spoken = e.failure.protocol if e.failure else ""
    usual = e.usual_scheme if e.usual_scheme not in ("tcp", "http", "https") else ""
    scheme = spoken or usual
    if e.works or e.route or scheme not in SCHEMES or SCHEMES[scheme].protocol == e.protocol:
        return None
    fix = f"use another port, or this port's protocol: meshkit trace {{caller}} {scheme}://{{host}}:{{port}}"
    return Problem(e.describe_failures(), fix=fix)


@ERRORS.add(
    "response_invalid",
    "the destination sends invalid HTTP responses",
    symptom="clients report a malformed response, or proxies respond with status 502",
    evidence="the response starts with a status line, but has an invalid header, length or chunk",
    fix=f"correct the code that writes the response, or the proxy that rewrites it, and read the log: {LOGS}",
    severity="suspected",
)
def _detect_response_invalid(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.error == INVALID_HTTP:
        yield _detect_in_application(e, e.describe_failures())


@ERRORS.add(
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


@ERRORS.add(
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


@ERRORS.add(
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


@ERRORS.add(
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


DELAYS = Causes[PlainEvidence]("application")
NOTICEABLE_S = 0.25
"""The wait from which throttling counts. A container that exceeds its limit once waits for less than 100 ms."""
THROTTLED_SHARE = 1 / 3


@DELAYS.add(
    "cpu_throttled",
    "the destination's CPU limit makes its responses slow",
    hop="destination pod",
    symptom="requests are slow or time out, although the node has free CPUs",
    evidence="single requests take more than 250 ms, and the container is throttled for a third of that time or more",
    fix="raise or remove the container's CPU limit",
    severity="warning",
)
def _detect_cpu_throttled(e: PlainEvidence) -> Problems:
    found = e.throttling
    if found and found.waited_s > MIN_SAMPLES * NOTICEABLE_S and found.throttled_s >= THROTTLED_SHARE * found.waited_s:
        text = (
            f"container {found.container} of {found.endpoint} has a CPU limit of {found.limit}, and was throttled for "
            f"{found.throttled_s:.1f} s while {MIN_SAMPLES} requests took {found.waited_s:.1f} s"
        )
        command = repairs.patch_server(e, {"name": found.container, "resources": {"limits": {"cpu": None}}})
        fix = command and f"raise the limit, or remove it, which replaces the pods: {command}"
        yield Problem(text, fix=fix, severity="suspected" if e.failure and e.failure.error == TIMEOUT else "warning")


@DELAYS.add(
    "response_slow",
    "the destination takes more than a second to respond",
    symptom="requests are slow, although connections open quickly",
    evidence="several responses take a second longer than a round trip, and neither packet loss nor a CPU limit "
    "explains that",
    fix=f"find out what the application waits for, and trace the path to that dependency: {LOGS}",
    severity="warning",
)
def _detect_response_slow(e: PlainEvidence) -> Problems:
    slow = e.slow
    if is_lossy(e.lost_handshakes, len(e.attempts)) or any(_detect_cpu_throttled(e)):
        return
    if len(slow) < MIN_SAMPLES:
        if text := e.describe_watched(Phase.RESPONSE):
            yield _detect_in_application(e, text)
        return
    phase = "TLS handshakes" if all((each.tls_s or 0) > (each.response_s or 0) for each in slow) else "responses"
    text = f"{len(slow)} of {len(e.all_attempts)} {phase} took up to {max(each.wait_s for each in slow):.1f} s"
    own = e.inside_answer.answer if e.inside_answer else None
    is_always_slow = all(each.wait_s > SLOW_RESPONSE_S for each in e.attempts)
    if e.route and own and is_always_slow and own.status == slow[0].status and own.wait_s < SLOW_STEP_S:
        fix = "remove the delay in the ingress controller, such as a slow authentication service; the pod is fast"
        yield Problem(f"{text}; without the controller: {own.wait_s:.1f} s", hop="load balancer", fix=fix)
    else:
        yield _detect_in_application(e, "; ".join((text, *_list_details(e))))


def _list_details(e: PlainEvidence) -> Iterator[str]:
    if slow := [each for each, found in e.direct.items() if all(attempt.wait_s > SLOW_RESPONSE_S for attempt in found)]:
        yield f"slow: {describe_group(slow, [each for each in e.direct if each not in slow])}"
    ready = e.backend.ready if e.backend else []
    servers = [find_server(each.pod, each.port) for each in ready if each.pod]
    if e.throttling:
        yield f"the CPU limit of {e.throttling.limit} adds only {e.throttling.throttled_s / MIN_SAMPLES:.1f} s"
    elif servers and not any(get_value(each, "resources.limits.cpu") for each in servers):
        yield "the application has no CPU limit"


REJECTIONS = Causes[PlainEvidence]("application")
MISSING = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE)
NEEDS_BODY = (
    HTTPStatus.METHOD_NOT_ALLOWED,
    HTTPStatus.LENGTH_REQUIRED,
    HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    HTTPStatus.UNPROCESSABLE_ENTITY,
    HTTPStatus.NOT_IMPLEMENTED,
)
"""The statuses of servers that expect another request than a GET without a body."""
STATUS_FIXES: dict[int, str] = {
    **dict.fromkeys(MISSING, "trace a URL path that exists; if the application uses this one, add it to the server"),
    **dict.fromkeys(NEEDS_BODY, "trace a URL path that accepts GET"),
    HTTPStatus.FORBIDDEN: "allow this URL path and the source's address {pod_address} in the server's access rules",
    HTTPStatus.MISDIRECTED_REQUEST: "use the same name in the URL and in the Host header, and add it to the server",
    HTTPStatus.UPGRADE_REQUIRED: "let the proxies on the path use HTTP/1.1; for a WebSocket, trace its ws:// URL",
    HTTPStatus.TOO_MANY_REQUESTS: "raise the server's rate limit if your clients send as many requests",
    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE: "raise the server's limit for request headers",
}


@REJECTIONS.add(
    "websocket_refused",
    "the destination answers, but doesn't open a WebSocket",
    symptom="clients report an unexpected status such as 200, 400 or 426 during the handshake",
    evidence="no request for a ws:// or wss:// URL gets status 101, a redirect or a request for a login",
    fix="use the URL path of the application's WebSocket",
)
def _detect_websocket_refused(e: PlainEvidence) -> Problems:
    if not e.target.is_websocket or not e.works or e.failures:
        return
    if any(each.status == HTTPStatus.SWITCHING_PROTOCOLS or each.needs_login or each.location for each in e.attempts):
        return
    first = e.attempts[0]
    fix = "let the proxy use HTTP/1.1, and pass on the headers Upgrade and Connection"
    if any(HTTPStatus.SWITCHING_PROTOCOLS in each.statuses for each in e.inside.values()):
        yield Problem(f"{first}; without the proxy, the pod opens a WebSocket", hop="load balancer", fix=fix)
    elif first.is_from_nginx and first.status not in MISSING:
        yield Problem(f"{first} from nginx, which removes the header Upgrade by default", fix=fix)
    else:
        yield Problem(f"{first} instead of 101")


@REJECTIONS.add(
    "redirect_unreachable",
    "the destination redirects to a host that its clients can't reach",
    symptom="clients fail after the first response, or browsers show an internal name",
    evidence="the redirect leads to localhost, to a name that doesn't exist, or from an Ingress to a Service's name",
    fix="set the application's external URL to the host {host}",
    severity="warning",
)
def _detect_redirect_unreachable(e: PlainEvidence) -> Problems:
    if e.dead_redirect:
        yield Problem(f"{e.attempts[0]} redirects to {e.dead_redirect}")


@REJECTIONS.add(
    "request_rejected",
    "the path works, but the destination rejects this request",
    symptom="requests get a status from 400 to 499",
    evidence="this is only a note if the server asks for a login that the trace lacks, expects another method, or "
    "lacks the path / of a destination that is no URL; otherwise it is a warning",
    fix="send the application's headers with --header",
    severity="note",
)
def _detect_request_rejected(e: PlainEvidence) -> Problems:
    if e.route and e.route.problem and all(each.status == HTTPStatus.NOT_FOUND for each in e.attempts):
        return  # the route's own cause explains it
    statuses = e.odd_statuses
    odd = [each for each in e.attempts if each.status in statuses]
    rejected = [each for each in e.attempts if each.ok and each.status >= HTTPStatus.BAD_REQUEST]
    if len(odd) >= (1 if e.watch else MIN_SAMPLES):
        fix = "give all servers behind the address the same version and settings"
        yield Problem(f"only {len(odd)} of {len(e.attempts)} requests got {odd[0]}", fix=fix, severity="warning")
    elif refusal := next((each for each in rejected if _is_refusal(e, each)), None):
        text, fix = _explain_refusal(e, refusal)
        hop: Hop | None = "load balancer" if e.route and e.tested == "proxy" else None
        yield Problem(text, hop=hop, fix=fix, severity="warning")
    elif rejected and not rejected[0].withheld:
        yield Problem(str(rejected[0]), fix="" if rejected[0].needs_login else STATUS_FIXES.get(rejected[0].status, ""))


def _is_refusal(e: PlainEvidence, attempt: Attempt) -> bool:
    """Return whether the application's own request would get this status too. The trace can exceed a rate limit."""
    if attempt.withheld:
        return False
    if attempt.status == HTTPStatus.TOO_MANY_REQUESTS:
        return attempt is e.attempts[0]
    if e.watch and e.watch.has_success:
        return True  # the same request succeeded earlier
    if attempt.needs_login:
        return has_credentials(e.headers)
    if attempt.status in MISSING:
        return bool(e.target.scheme) or e.target.path != "/"
    return attempt.status not in NEEDS_BODY


def _explain_refusal(e: PlainEvidence, refusal: Attempt) -> tuple[str, str]:
    """Return the evidence and the fix for a rejected request."""
    if refusal.needs_login:
        return f"{refusal}; the server doesn't accept the request's login", "send valid credentials with --header"
    if accepted := [each for each in e.variations.get(Variation.OTHER_HOST, ()) if each.is_success]:
        fix = "add the request's host name to the server's allowed hosts or virtual hosts"
        return f"{refusal}; {Variation.OTHER_HOST}: {accepted[0]}", fix
    if refusal.asks_certificate and refusal.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN):
        fix = "give the application a client certificate that the destination trusts; the trace has none"
        return f"{refusal}, after the server asked for a client certificate", fix
    return f"{refusal}, without a request for a login", STATUS_FIXES.get(refusal.status, "")


PROXY_ERRORS = Causes[PlainEvidence]("application")
CLOSED_EARLY = re.compile(r"(upstream prematurely closed connection|reset by peer\)) while reading response header")
LOGGED_FIXES = {
    r"client intended to send too large (chunked )?body": "raise client_max_body_size (proxy-body-size in an Ingress)",
    r"upstream sent too big header": "raise proxy_buffer_size (proxy-buffer-size in an Ingress)",
    r"upstream timed out .* while (reading|proxying)": "raise proxy_read_timeout (proxy-read-timeout in an Ingress)",
    CLOSED_EARLY.pattern: "keep the upstream server from closing connections during the logged requests",
}
"""The errors that depend on the request, so that the trace's successful requests don't show that they are over."""


def _get_hop(e: PlainEvidence) -> Hop | None:
    return "load balancer" if e.route else None


@PROXY_ERRORS.add(
    "keepalive_mismatch",
    "the server closes idle connections earlier than the proxy in front of it",
    symptom="a few requests get status 502, above all POST requests, which the proxy doesn't repeat",
    evidence="nginx logs closed connections, and its keepalive_timeout is not below the server's idle limit",
    fix="raise the server's idle limit above {limit} seconds, as with keepAliveTimeout in Node.js or --keep-alive in "
    "gunicorn",
    severity="warning",
    rank=Rank.PAST,
)
def _detect_keepalive_mismatch(e: PlainEvidence) -> Problems:
    if (upstream := e.upstream) and 0 < upstream.idle_limit_s <= upstream.proxy_idle_limit_s:
        count = sum(bool(CLOSED_EARLY.search(each)) for each in e.proxy_errors)
        limit = f"{upstream.proxy_idle_limit_s:g}"
        text = (
            f"{upstream} closes idle connections after {round(upstream.idle_limit_s, 1):g} s, and the proxy reuses "
            f"them for {limit} s; {count} of the proxy's recent requests met a closed connection"
        )
        yield Problem(text, hop=_get_hop(e), names={"limit": limit})


@PROXY_ERRORS.add(
    "proxy_logged_errors",
    "the proxy recently failed other requests on this path",
    symptom="uploads get status 413, or some requests get status 502 or 504",
    evidence="nginx logged errors in the last 15 minutes; this is only a note unless they depend on the request",
    fix="if the errors return, trace the logged URL path with --watch",
    severity="warning",
    rank=Rank.PAST,
)
def _detect_proxy_logged_errors(e: PlainEvidence) -> Problems:
    if not e.proxy_errors or e.failures or any(_detect_keepalive_mismatch(e)):
        return
    for pattern, fix in LOGGED_FIXES.items():
        if matches := [found[0] for each in e.proxy_errors if (found := re.search(pattern, each))]:
            yield Problem(
                f"{len(matches)} of the proxy's recent requests failed: {matches[-1]}", hop=_get_hop(e), fix=fix
            )
            return
    yield Problem(f"{len(e.proxy_errors)} of the proxy's recent requests failed", hop=_get_hop(e), severity="note")
