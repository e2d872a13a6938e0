"""Evaluate the causes of a path without a federation, and complete the commands in their fixes."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.problems import MOST_SEVERE_FIRST, Problem
from meshkit.base.process import hints
from meshkit.diagnosis.trace.cause import Cause, Finding, fill_placeholders
from meshkit.diagnosis.trace.hops import PLAIN_HOPS
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
from meshkit.diagnosis.trace.plain.causes.differences import LAST_RESORT
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation

ORDER = list(PLAIN_HOPS)
LATE = (LAST_RESORT, "container_restarted", "keepalive_mismatch", "proxy_logged_errors")
"""Causes that follow all others of their severity, because they are vague or describe the past."""


def find_causes(e: PlainEvidence) -> list[Finding]:
    """Return the findings that can explain the requests' results, sorted by severity and hop."""
    found = [_create_finding(e, cause, each) for cause in PLAIN_CAUSES for each in cause.detect(e)]
    if not e.works and e.is_remote and (e.proxied or e.lacks_sidecar):
        # The application's requests take another path than these direct requests.
        found = [each for each in found if each.hop not in ("dns", "egress policy", "network")]
    is_headless = e.backend and e.backend.spec.get("clusterIP") == "None" and not e.backend.ready
    if (e.failed_lookup and not is_headless) or e.works_with(Variation.OTHER_ADDRESS):
        # The requests never went to the right address, so later hops don't explain their failure.
        found = [each for each in found if each.hop in ("source pod", "dns")]
    return sorted(found, key=_rank)


def _rank(finding: Finding) -> tuple[int, bool, int]:
    return MOST_SEVERE_FIRST.index(finding.severity), finding.code in LATE, ORDER.index(finding.hop)


def _create_finding(e: PlainEvidence, cause: Cause[PlainEvidence], detection: Problem) -> Finding:
    namespace = e.pod["metadata"]["namespace"]
    backend = e.backend
    hop = detection.hop or cause.hop
    names = {
        "kubectl_all": kubectl(e.context),
        "kubectl_origin": kubectl(e.context, namespace),
        "caller": shlex.quote(f"{e.context}/{namespace}/{get_name(e.pod)}"),
        "source_pod": get_name(e.pod),
        "pod_address": e.pod["status"]["podIP"],
        "node": e.pod["spec"]["nodeName"],
        "host": e.target.host,
        "port": str(e.target.port),
    }
    if backend:
        names |= {"kubectl": kubectl(backend.context, backend.namespace), "service": backend.name}
        names |= {"pod": get_name(backend.pods[0])} if backend.pods else {}
    fix = hints.complete(fill_placeholders(detection.fix or cause.fix, names | dict(detection.names)))
    context = backend.context if backend and ORDER.index(hop) > ORDER.index("network") else e.context
    severity = detection.severity or cause.severity
    details = [] if severity == "note" else [*e.facts.get(cause.code, ()), *_explain_target(e)]
    return Finding(
        cause.code,
        hop,
        datacenter=detection.datacenter or context,
        fact=cause.fact,
        text="; ".join((detection.text, *details)),
        fix=fix,
        severity=severity,
    )


def _explain_target(e: PlainEvidence) -> Iterator[str]:
    """Yield why the trace tested another destination than the user named."""
    if e.redirects and not e.is_looping:
        yield f"{e.redirects[0]} redirects to {e.shown_target}"
    if e.replica_set and e.replica_set.traced in e.replica_set.advertised and not e.works:
        yield f"the replica set advertises the member {e.replica_set.traced}"
