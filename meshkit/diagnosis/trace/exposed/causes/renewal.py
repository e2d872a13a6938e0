"""Detect a datacenter that can't sign the proxies' certificates, and report how long calls keep working."""

from __future__ import annotations

from datetime import datetime

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence, Proxies
from meshkit.services.expose.pod import status_page
from meshkit.services.expose.pod.proxy_names import UNREACHABLE

CAUSES = Causes[ExposedEvidence]("source sidecar")


def list_expired(side: Proxies) -> list[str]:
    """Return the ready pods whose certificates have expired."""
    return [pod for pod, end in _get_ends(side).items() if side.now and end < side.now]


def is_through_mesh(evidence: ExposedEvidence) -> bool:
    """Return whether a path needs a certificate and the proxies' Service. Within a namespace, only older proxies do."""
    return evidence.path.caller != evidence.path.server or UNREACHABLE in evidence.states


def is_broken_by_expiry(evidence: ExposedEvidence, side: Proxies) -> bool:
    """Return whether an expired certificate breaks a path."""
    return is_through_mesh(evidence) and bool(list_expired(side))


@CAUSES.add(
    status_page.CANNOT_SIGN,
    "the datacenter can't sign certificates for an exposure's proxies",
    symptom="calls between namespaces or clusters fail when the namespace's last certificate expires",
    evidence="Consul reports an uninitialized CA, as in a secondary whose new leader has not reached the primary",
    fix="bring the primary back, or recover it from a backup. Show its state: meshkit status",
    severity="warning",
)
def _detect_unsigned(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        errors = (error for page in side.pages.values() for error in page["errors"].items())
        reasons = [text for task, text in errors if status_page.classify_error(task, text) == status_page.CANNOT_SIGN]
        if not reasons:
            continue
        name = side.place.datacenter
        is_primary = name == side.primary
        until = "" if is_primary else f" until the primary {side.primary} returns"
        yield Problem(
            f"{name} can't sign certificates{until}; {describe_time_left(side)} (Consul: {min(reasons)})",
            hop=hop,
            severity="error" if not side.ready or is_broken_by_expiry(evidence, side) else "warning",
            fix="check the servers and their CA: meshkit check --deep" if is_primary else "",
        )


def _get_ends(side: Proxies) -> dict[str, datetime]:
    texts = {pod: page["certificate_expires"] for pod, page in side.serving.items()}
    return {pod: datetime.fromisoformat(text) for pod, text in texts.items() if text}


def describe_time_left(side: Proxies) -> str:
    """Return how long the calls that need a valid certificate keep working."""
    end = min(_get_ends(side).values(), default=None)
    if end is None or side.now is None:
        return f"no proxy in {side.place} is ready with a stored certificate"
    calls = f"calls between {side.place} and other namespaces or clusters"
    if end < side.now:
        return f"{calls} have failed since {end:%Y-%m-%d %H:%M %Z}"
    hours, minutes = divmod(int((end - side.now).total_seconds()) // 60, 60)
    return f"{calls} fail in {hours} h {minutes} min, at {end:%Y-%m-%d %H:%M %Z}"
