"""Find out how long nginx and its upstream server keep idle connections, after nginx has logged closed ones."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.kubernetes import Manifest
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.plain.causes.proxy_errors import CLOSED_EARLY
from meshkit.diagnosis.trace.plain.circumstances import Upstream
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.collect.pod_files import read_output
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.messages import Request
from meshkit.diagnosis.trace.plain.sidecars import get_application

DEFAULT_LIMIT_S = 60.0
"""The default of keepalive_timeout in an upstream block."""
LONGEST_WAIT_S = 6.0
"""Enough for the defaults of gunicorn (2 seconds) and uvicorn (5 seconds), which don't advertise their limits."""
UNITS_S = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3600}
UPSTREAM_BLOCK = re.compile(r"\bupstream\s+\S+\s*\{((?:[^{}]|\{[^{}]*\})*)\}")
READ_SETTINGS = 'cat "$0" /etc/nginx/conf.d/*.conf /etc/nginx/sites-enabled/*'


def compare(evidence: PlainEvidence, clusters: Sequence[Objects], agent: Agent) -> None:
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
