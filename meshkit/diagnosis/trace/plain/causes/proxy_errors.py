"""Detect the requests of other clients that nginx recently failed, on a path that works for the trace."""

from __future__ import annotations

import re

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

CAUSES = Causes[PlainEvidence]("application")
CLOSED_EARLY = re.compile(r"(upstream prematurely closed connection|reset by peer\)) while reading response header")
FIXES = {
    r"client intended to send too large (chunked )?body": "raise client_max_body_size (proxy-body-size in an Ingress)",
    r"upstream sent too big header": "raise proxy_buffer_size (proxy-buffer-size in an Ingress)",
    r"upstream timed out .* while (reading|proxying)": "raise proxy_read_timeout (proxy-read-timeout in an Ingress)",
    CLOSED_EARLY.pattern: "keep the upstream server from closing connections during the logged requests",
}
"""The errors that depend on the request, so that the trace's successful requests don't show that they are over."""


def _get_hop(e: PlainEvidence) -> Hop | None:
    return "load balancer" if e.route else None


@CAUSES.add(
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


@CAUSES.add(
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
    for pattern, fix in FIXES.items():
        if matches := [found[0] for each in e.proxy_errors if (found := re.search(pattern, each))]:
            yield Problem(
                f"{len(matches)} of the proxy's recent requests failed: {matches[-1]}", hop=_get_hop(e), fix=fix
            )
            return
    yield Problem(f"{len(e.proxy_errors)} of the proxy's recent requests failed", hop=_get_hop(e), severity="note")
