"""Find what a proxy has logged about a path, and examine the upstream server that it names.

After a failure, the lines that name the request's host or route tell what the proxy has met. On a path that works,
the errors of nginx show the failed requests of other clients. If nginx has logged closed connections, the trace finds
out how long nginx and its upstream server keep idle ones.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.trace.common.container_readings import HIDDEN
from meshkit.diagnosis.trace.plain.causes.response_causes import CLOSED_EARLY
from meshkit.diagnosis.trace.plain.collect import path_history, service_backends
from meshkit.diagnosis.trace.plain.collect.cluster_objects import (
    Objects,
    get_cluster,
    quote_lines,
    read_log,
    read_output,
)
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.path_record import Upstream
from meshkit.diagnosis.trace.plain.plain_arguments import Target, is_in_range
from meshkit.diagnosis.trace.plain.plain_evidence import UPSTREAM_ERRORS, PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLIENT, Request
from meshkit.diagnosis.trace.plain.request_headers import apply_host
from meshkit.diagnosis.trace.plain.service_meshes import get_application

MAX_PODS = 4
READ_LINES = 500
RECENT_S = 900.0
PROBLEM = re.compile(r"\[(error|warn|crit|emerg)\]|\b(ERR|WRN)\b|level\W+(error|warn)|^[EW]\d{4} ")
"""The marks of problems in the logs of nginx, Traefik and programs that use klog."""
FAILED_REQUEST = re.compile(r"\[(error|crit|alert)\] [^,\"]*(upstream|too large|could not be resolved)")
"""The errors with which nginx fails a request. Text from clients follows only after a comma or a quote."""
UPSTREAM = re.compile(r'upstream: "\w+://([0-9.]{7,15}):([0-9]{1,5})')


def read_request_lines(evidence: PlainEvidence, clusters: Sequence[Objects]) -> None:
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
        since_s = min(since_s, (now - path_history.get_last_write(evidence.route.manifest)).total_seconds())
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
    backend = service_backends.find_by_address([objects], address, Target(address, int(port), "tcp"), lambda _: False)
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


DEFAULT_LIMIT_S = 60.0
"""The default of keepalive_timeout in an upstream block."""
LONGEST_WAIT_S = 6.0
"""Enough for the defaults of gunicorn (2 seconds) and uvicorn (5 seconds), which don't advertise their limits."""
UNITS_S = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3600}
UPSTREAM_BLOCK = re.compile(r"\bupstream\s+\S+\s*\{((?:[^{}]|\{[^{}]*\})*)\}")
READ_SETTINGS = 'cat "$0" /etc/nginx/conf.d/*.conf /etc/nginx/sites-enabled/*'


def compare_idle_limits(evidence: PlainEvidence, clusters: Sequence[Objects], agent: Agent) -> None:
    """Add both limits. Clients can write into logs, so ask only an upstream server that is in the cluster."""
    upstream = evidence.upstream
    proxy = evidence.first.backend
    if not upstream or not upstream.backend or not proxy or not proxy.pods or evidence.is_remote:
        return
    if any(map(CLOSED_EARLY.search, evidence.proxy_errors)):
        settings = _read_settings(get_cluster(clusters, proxy.context).kube, proxy.pods[0])
        upstream.proxy_idle_limit_s = parse_idle_limit(settings)
        if not settings:
            evidence.unavailable[f"the keep-alive settings of {proxy}"] = "can't read nginx.conf in its pod"
    if upstream.proxy_idle_limit_s:
        upstream.idle_limit_s = _ask_server(evidence, agent, upstream)


def parse_idle_limit(settings: str) -> float:
    """Return the shortest time for which an upstream block keeps idle connections, or 0 if no block keeps any."""
    limits = []
    for block in UPSTREAM_BLOCK.findall(re.sub(r"#.*", "", settings)):
        if re.search(r"\bkeepalive\s+[1-9]", block):
            found = re.search(r"\bkeepalive_timeout\s+(\d{1,9})(ms|s|m|h|)", block)
            limits.append(int(found[1]) * UNITS_S[found[2]] if found else DEFAULT_LIMIT_S)
    return min(limits, default=0.0)


def _read_settings(kube: Kube, pod: Manifest) -> str:
    container = get_application(pod)["name"]
    command = read_output(kube, pod, container, ("cat", "/proc/1/cmdline")).replace("\0", " ")
    named = re.search(r" -c (/[-\w./]+\.conf)", command)
    return read_output(
        kube, pod, container, ("sh", "-c", READ_SETTINGS, named[1] if named else "/etc/nginx/nginx.conf")
    )


def _ask_server(evidence: PlainEvidence, agent: Agent, upstream: Upstream) -> float:
    request = Request(upstream.address, upstream.port, scheme="http", authority=evidence.target.authority)
    attempt = agent.send(request)
    if attempt.is_answer and not attempt.idle_limit_s:
        attempt = agent.send(replace(request, idle_s=LONGEST_WAIT_S))
    return attempt.idle_limit_s
