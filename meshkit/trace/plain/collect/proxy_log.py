"""Find the lines in a proxy's log that concern the traced request."""

from __future__ import annotations

import re
from collections.abc import Sequence

from meshkit.errors import MeshkitError
from meshkit.fleet.concurrent_calls import call_each
from meshkit.kubernetes import Manifest, get_name
from meshkit.redaction.messages import shorten
from meshkit.trace.plain.arguments import is_in_range
from meshkit.trace.plain.collect.objects import Objects
from meshkit.trace.plain.evidence import UPSTREAM_ERRORS, PlainEvidence
from meshkit.trace.plain.pod.messages import CLIENT
from meshkit.trace.plain.sidecars import get_application

MAX_PODS = 4
READ_LINES = 500
SHOWN_LINES = 3
MAX_LENGTH = 500
PROBLEM = re.compile(r"\[(error|warn|crit|emerg)\]|\b(ERR|WRN)\b|level\W+(error|warn)|^[EW]\d{4} ")
"""The marks of problems in the logs of nginx, Traefik and programs that use klog."""

UPSTREAM = re.compile(r'upstream: "\w+://([0-9.]+):')
HIDDEN = re.compile(r"\x1b\[[0-9;]*m|\?[^\s\"]+|[^ -~]")
"""Colors, control characters, and the queries of URLs, which can contain other clients' secrets."""


def read(evidence: PlainEvidence, clusters: Sequence[Objects]) -> None:
    """Add the log lines of the ingress controller, or of a destination pod that is a proxy itself."""
    is_proxy = evidence.failure and evidence.failure.status in UPSTREAM_ERRORS and evidence.tested == "application"
    proxy = evidence.backend if is_proxy else evidence.first.backend
    is_routed = evidence.route and evidence.leg is (evidence.second or evidence.first)
    if not proxy or not (is_proxy or is_routed):
        return
    objects = next(each for each in clusters if each.context == proxy.context)

    def read_log(pod: Manifest) -> str:
        return objects.kube.logs(get_name(pod), proxy.namespace, get_application(pod)["name"], lines=READ_LINES)

    try:
        logs = call_each(read_log, [each.pod for each in proxy.ready if each.pod][:MAX_PODS])
    except MeshkitError as error:
        evidence.unavailable[f"the log of {proxy}"] = error.text
        return
    evidence.log_lines = select_lines("\n".join(logs), evidence)
    if is_proxy and (upstreams := UPSTREAM.findall("\n".join(evidence.log_lines))):
        address = upstreams[-1]
        evidence.stale_upstream = address if _is_unused(objects, address) else ""


def _is_unused(objects: Objects, address: str) -> bool:
    """Return whether an address is in a range of the cluster, but belongs to no pod or Service."""
    pods = objects.search("Pod", fields=f"status.podIP={address},status.phase=Running")
    is_used = pods or any(address in each["spec"].get("clusterIPs", ()) for each in objects.search("Service"))
    return not is_used and not objects.is_partial and any(is_in_range(address, each) for each in objects.list_ranges())


def select_lines(log: str, evidence: PlainEvidence) -> list[str]:
    """Return the matching lines. Of lines that differ only in numbers, keep the last one."""
    words = [evidence.target.host.rstrip(".")]
    if route := evidence.route:
        words += [get_name(route.manifest)]
        words += [route.backend.name, *(each.address for each in route.backend.ready)] if route.backend else []
    pattern = rf"(?<![-\w.])({'|'.join(map(re.escape, words))})(?![-\w.])"
    named = re.compile(f"{pattern}|{re.escape(words[0].replace('.', '-'))}[-\\w]*@")  # Traefik's name of a router
    lines = [HIDDEN.sub("", each) for each in log.splitlines()]
    problems = {re.sub(r"\d+", "", each): each for each in lines if PROBLEM.search(each) and named.search(each)}
    latest = sorted(problems.values(), key=lines.index)[-SHOWN_LINES:]
    if not latest:
        latest = [each for each in lines if CLIENT in each][-1:]
    return [shorten(each, MAX_LENGTH) for each in latest]
