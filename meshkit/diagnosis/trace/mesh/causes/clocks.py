"""Detect wrong clocks in clusters, in Envoys and on this machine."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from statistics import median

from meshkit.base.model.federation_state import is_skewed
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh.components import envoys
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.envoy_admin import ProxyCertificate

CAUSES = Causes[Evidence]("control plane")


def get_skews(evidence: Evidence) -> Iterator[float]:
    """Yield the seconds by which each known clock is ahead of this machine's clock."""
    yield from (side.skew_s for side in evidence.sides if side.skew_s is not None)
    yield from (proxy.skew_s for proxy, _, _ in envoys(evidence) if proxy.skew_s is not None)


def get_local_delay(evidence: Evidence) -> float:
    """Return the seconds by which this machine's clock is behind the clusters' clocks.

    Return 0 if the clusters' clocks disagree, or if this machine's clock is correct.
    """
    skews = list(get_skews(evidence))
    is_wrong = len(skews) > 1 and all(map(is_skewed, skews)) and not is_skewed(max(skews) - min(skews))
    return median(skews) if is_wrong else 0.0


def get_time(evidence: Evidence) -> datetime:
    """Return the time of the evidence. Use the clusters' clocks if only this machine's clock is wrong."""
    return evidence.taken_at + timedelta(seconds=get_local_delay(evidence))


@CAUSES.add(
    "clock_skew",
    "a clock is wrong by more than 30 s",
    symptom="valid certificates and tokens are rejected as expired or not yet valid",
    evidence="the Date headers of API servers and Envoys differ from each other or from this machine's clock",
    fix="synchronize the clocks of the nodes with NTP. Run chronyc tracking on each node listed by: "
    "{kubectl_all} get nodes",
    severity="warning",
)
def _detect_skew(evidence: Evidence) -> Problems:
    delay = get_local_delay(evidence)
    if delay:
        text = f"the clock of this machine is {_format_skew(-delay, 'the clocks of the clusters')}"
        yield Problem(text, fix="synchronize the clock of this machine with NTP")
        return
    wrong: set[str] = set()
    for side in evidence.sides:
        if side.skew_s is not None and is_skewed(side.skew_s):
            wrong.add(side.datacenter)
            text = f"the clock of {side.datacenter} is {_format_skew(side.skew_s, 'this machine')}"
            yield Problem(text, side.datacenter)
    for proxy, side, hop in envoys(evidence):
        skew = proxy.skew_s
        if skew is not None and is_skewed(skew) and side.datacenter not in wrong:
            text = f"the clock of {proxy.id} in pod {proxy.pod} is {_format_skew(skew, 'this machine')}"
            rejected = _find_rejected_certificate(evidence, hop, skew)
            if rejected:
                text += f", so the Envoy rejects the certificate of {rejected.service}"
            severity: Severity | None = "error" if rejected else None
            yield Problem(text, side.datacenter, hop, severity=severity)


def _format_skew(skew_s: float, reference: str) -> str:
    return f"{abs(skew_s):.0f} s {'ahead of' if skew_s > 0 else 'behind'} {reference}"


def _find_rejected_certificate(evidence: Evidence, hop: Hop, skew_s: float) -> ProxyCertificate | None:
    """Return the other sidecar's certificate if it is invalid by this Envoy's clock. Gateways check no certificates."""
    other = {"source sidecar": evidence.destination.sidecar, "destination sidecar": evidence.source.sidecar}.get(hop)
    at = evidence.taken_at + timedelta(seconds=skew_s)
    leaf = other.leaf if other else None
    return leaf if leaf and not leaf.not_before <= at <= leaf.not_after else None
