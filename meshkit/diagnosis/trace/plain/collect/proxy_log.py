"""Find the lines in a proxy's log that concern the traced request, and the upstream server that they name."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.trace.common.log_lines import HIDDEN
from meshkit.diagnosis.trace.plain.arguments import Target, is_in_range
from meshkit.diagnosis.trace.plain.causes.proxy_errors import CLOSED_EARLY
from meshkit.diagnosis.trace.plain.circumstances import Upstream
from meshkit.diagnosis.trace.plain.collect import backends, changes
from meshkit.diagnosis.trace.plain.collect.objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.collect.pod_files import quote_lines, read_log
from meshkit.diagnosis.trace.plain.evidence import UPSTREAM_ERRORS, PlainEvidence
from meshkit.diagnosis.trace.plain.path import Backend
from meshkit.diagnosis.trace.plain.pod.messages import CLIENT
from meshkit.diagnosis.trace.plain.request_headers import apply_host
from meshkit.diagnosis.trace.plain.sidecars import get_application

MAX_PODS = 4
READ_LINES = 500
RECENT_S = 900.0
PROBLEM = re.compile(r"\[(error|warn|crit|emerg)\]|\b(ERR|WRN)\b|level\W+(error|warn)|^[EW]\d{4} ")
"""The marks of problems in the logs of nginx, Traefik and programs that use klog."""
FAILED_REQUEST = re.compile(r"\[(error|crit|alert)\] [^,\"]*(upstream|too large|could not be resolved)")
"""The errors with which nginx fails a request. Text from clients follows only after a comma or a quote."""
UPSTREAM = re.compile(r'upstream: "\w+://([0-9.]{7,15}):([0-9]{1,5})')


def read(evidence: PlainEvidence, clusters: Sequence[Objects]) -> None:
    """Add the log lines of the ingress controller, or of a destination pod that is a proxy itself."""
    is_proxy = evidence.failure and evidence.failure.status in UPSTREAM_ERRORS and evidence.tested == "application"
    proxy = evidence.backend if is_proxy else evidence.first.backend
    is_routed = evidence.route and evidence.leg is (evidence.second or evidence.first)
    if not proxy or not (is_proxy or is_routed):
        return
    objects = get_cluster(clusters, proxy.context)

    def read_end(pod: Manifest) -> str:
        return objects.kube.logs(get_name(pod), proxy.namespace, get_application(pod)["name"], lines=READ_LINES)

    try:
        logs = call_each(read_end, _choose_pods(proxy))
    except MeshkitError as error:
        evidence.unavailable[f"the log of {proxy}"] = error.text
        return
    evidence.log_lines = select_lines("\n".join(logs), evidence)
    if is_proxy and not evidence.upstream:
        evidence.upstream = _find_upstream(objects, evidence.log_lines)


def read_recent_errors(evidence: PlainEvidence, clusters: Sequence[Objects], now: datetime) -> None:
    """Add the requests that nginx failed on a path that works. Leave out those before the route's last change."""
    proxy = evidence.first.backend
    if not proxy or not evidence.works or not (evidence.route or any(each.is_from_nginx for each in evidence.attempts)):
        return
    objects = get_cluster(clusters, proxy.context)
    since_s = RECENT_S
    if evidence.route:
        since_s = min(since_s, (now - changes.get_last_write(evidence.route.manifest)).total_seconds())
    logs = call_each(
        lambda pod: read_log(objects.kube, pod, get_application(pod)["name"], since_s), _choose_pods(proxy)
    )
    named = _compile_names(evidence)
    failed = sorted(line for log in logs for line in log if FAILED_REQUEST.search(line))
    errors = [line for line in failed if not evidence.route or named.search(line)]
    evidence.proxy_errors = [re.split(r'[,"]', line)[0] for line in errors]
    evidence.log_lines = quote_lines(errors, evidence.options.headers)
    evidence.upstream = _find_upstream(objects, [line for line in errors if CLOSED_EARLY.search(line)] or errors)


def _choose_pods(proxy: Backend) -> list[Manifest]:
    return [each.pod for each in proxy.ready if each.pod][:MAX_PODS]


def _find_upstream(objects: Objects, lines: Sequence[str]) -> Upstream | None:
    if not (named := UPSTREAM.findall("\n".join(lines))):
        return None
    address, port = named[-1]
    backend = backends.find_by_address([objects], address, Target(address, int(port), "tcp"), lambda _: False)
    is_own = not objects.is_partial and any(is_in_range(address, each) for each in objects.list_ranges())
    return Upstream(address, int(port), backend, is_unused=is_own and not backend)


def select_lines(log: str, evidence: PlainEvidence) -> list[str]:
    """Return the last problems that name the request's host or route, or else the line about the trace's request."""
    named = _compile_names(evidence)
    lines = [(line, HIDDEN.sub("", line)) for line in log.splitlines()]
    problems = [line for line, plain in lines if PROBLEM.search(plain) and named.search(plain)]
    return quote_lines(problems or [line for line, _ in lines if CLIENT in line][-1:], evidence.options.headers)


def _compile_names(evidence: PlainEvidence) -> re.Pattern[str]:
    words = [apply_host(evidence.target, evidence.headers).host.rstrip(".")]
    if route := evidence.route:
        words += [get_name(route.manifest)]
        words += [route.backend.name, *(each.address for each in route.backend.ready)] if route.backend else []
    pattern = rf"(?<![-\w.])({'|'.join(map(re.escape, words))})(?![-\w.])"
    return re.compile(f"{pattern}|{re.escape(words[0].replace('.', '-'))}[-\\w]*@")  # Traefik's name of a router
