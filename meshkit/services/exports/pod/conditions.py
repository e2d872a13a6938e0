"""Explain the state of a ServiceExport in its conditions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from meshkit.base.kubernetes import Manifest, get_condition
from meshkit.base.model.exposure import NONE, SHARED_NAMESPACE, SharedExposure
from meshkit.services.exports.pod.documents import Entry
from meshkit.services.exports.pod.entries import CLUSTERS_ANNOTATION, RefusedError
from meshkit.services.exports.pod.merge import MergedService
from meshkit.services.expose.planning.sites import ControllerSettings

MAX_LISTED = 5


class Condition(NamedTuple):
    """A condition without its time."""

    type: str
    is_true: bool
    reason: str
    message: str


def list_conditions(
    settings: ControllerSettings, merged: MergedService | None, refusal: RefusedError | None, failure: str
) -> list[Condition]:
    """Return the conditions of this cluster's export. ``failure`` is why this cluster can't import the Service."""
    here = settings.site.datacenter
    own = next((each for each in merged.entries if each.cluster == here), None) if merged else None
    if refusal:
        rest = ". The last valid version stays in effect" if own else ""
        valid = Condition("Valid", is_true=False, reason=refusal.reason, message=refusal.text + rest)
    else:
        valid = Condition("Valid", is_true=True, reason="Valid", message="")
    if not merged or not own:
        return [valid, Condition("Ready", is_true=False, reason="Failed", message="the export is not valid")]
    if here not in merged.exposure.datacenters:
        failure = "this cluster gets no calls, because of a conflict"
    elif not merged.exposure.callers:
        failure = f"{CLUSTERS_ANNOTATION} admits none of these clusters: {', '.join(settings.clusters)}"
    failure = failure or own.describe_gap()
    text = failure or _describe_names(merged.exposure, here)
    return [
        valid,
        Condition("Ready", is_true=not failure, reason="Failed" if failure else "Exported", message=text),
        _join("Conflict", list(merged.conflicts.items()), otherwise="NoConflicts"),
        _join("Limited", list(_find_limits(settings, own)), otherwise="NoLimits"),
    ]


def create_status(export: Manifest, conditions: Sequence[Condition], now: float) -> Manifest:
    """Return an export's status. A condition keeps its time while it stays true or false."""

    def describe(condition: Condition) -> Manifest:
        before = get_condition(export, condition.type)
        status = str(condition.is_true)
        since = before.get("lastTransitionTime") if before.get("status") == status else None
        return {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": condition.message,
            "observedGeneration": export["metadata"]["generation"],
            "lastTransitionTime": since or f"{datetime.fromtimestamp(now, UTC):%Y-%m-%dT%H:%M:%SZ}",
        }

    return {"conditions": list(map(describe, conditions))}


def _describe_names(exposure: SharedExposure, here: str) -> str:
    members = [each for each in exposure.split() if each.member and here in each.datacenters]
    shown = members[0] if members else exposure
    names = f"{shown.import_name}.{SHARED_NAMESPACE}.svc"
    if exposure.zone != NONE:
        names = f"{shown.dns_name} or {names}"
    return f"pods in namespace {' and '.join(exposure.allowed)} call {'members such as ' if members else ''}{names}"


def _find_limits(settings: ControllerSettings, entry: Entry) -> Iterator[tuple[str, str]]:
    """Yield what the export or its ServiceImport lists, but the mesh doesn't provide."""
    if others := [str(port) for port in entry.ports if port.protocol != "TCP"]:
        yield "OnlyTCP", f"the mesh carries only TCP, so calls to {', '.join(others[:MAX_LISTED])} fail"
    if entry.properties.get("internalTrafficPolicy") == "Local" or entry.properties.get("trafficDistribution"):
        yield "NoTopology", "calls reach all nodes and zones despite internalTrafficPolicy and trafficDistribution"
    if unknown := [name for name in entry.clusters if name not in settings.clusters]:
        yield "UnknownCluster", f"the federation has no cluster {', '.join(unknown)}"


def _join(kind: str, findings: Sequence[tuple[str, str]], *, otherwise: str) -> Condition:
    reason = ",".join(reason for reason, _ in findings) or otherwise
    return Condition(kind, is_true=bool(findings), reason=reason, message="; ".join(text for _, text in findings))
