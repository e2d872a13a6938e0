"""List the objects on a path that changed recently."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value, is_selected
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.common.pod_history import format_age
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

RECENT = timedelta(hours=24)
MAX_CHANGES = 6


def list_changes(evidence: PlainEvidence, clusters: Sequence[Objects], now: datetime) -> list[str]:
    """Return a line for each change of the last day, the latest first. Kubernetes keeps no trace of deletions."""
    changes = {}
    for context, kind, manifest in _list_objects(evidence, {each.context: each for each in clusters}):
        name = f"{kind} {context}/{manifest['metadata']['namespace']}/{get_name(manifest)}"
        time, action = max(_list_restarts(manifest) if kind == "pod" else _list_writes(manifest))
        changes[name] = now - datetime.fromisoformat(time), action
    recent = sorted((age, name, action) for name, (age, action) in changes.items() if age < RECENT)
    return [f"{format_age(age)} ago: {name} {action}" for age, name, action in recent[:MAX_CHANGES]]


def get_last_write(manifest: Manifest) -> datetime:
    """Return when an object was created or last changed, apart from its status."""
    time, _ = max(_list_writes(manifest))
    return datetime.fromisoformat(time)


def _list_objects(evidence: PlainEvidence, clusters: dict[str, Objects]) -> Iterator[tuple[str, str, Manifest]]:
    pods = [(evidence.context, evidence.pod)]
    for leg in filter(None, (evidence.dns, evidence.first, evidence.second)):
        if backend := leg.backend:
            yield from [(backend.context, "Service", backend.service)] if backend.service else ()
            newest = max(backend.pods or (), key=lambda each: max(_list_restarts(each)), default=None)
            pods += [(backend.context, newest)] if newest else []
    for context, pod in pods:
        yield context, "pod", pod
        for policy in clusters[context].list("NetworkPolicy", pod["metadata"]["namespace"]) or ():
            if is_selected(policy["spec"].get("podSelector"), get_labels(pod)):
                yield context, "NetworkPolicy", policy
    if route := evidence.route:
        yield route.context, route.kind, route.manifest
    if evidence.failed_lookup:
        for name in ("coredns", "coredns-custom", "kube-dns"):
            if settings := clusters[evidence.context].get("ConfigMap", name, "kube-system"):
                yield evidence.context, "ConfigMap", settings


def _list_writes(manifest: Manifest) -> Iterator[tuple[str, str]]:
    """Yield the times of the creation and of the later writes. Controllers write the status."""
    created = manifest["metadata"]["creationTimestamp"]
    yield created, "was created"
    for each in manifest["metadata"].get("managedFields") or ():
        if each.get("time", "") > created and not each.get("subresource"):
            yield each["time"], f"was changed by {each.get('manager')}"


def _list_restarts(pod: Manifest) -> Iterator[tuple[str, str]]:
    yield pod["metadata"]["creationTimestamp"], "was created"
    for status in get_container_statuses(pod):
        if ended := get_value(status, "lastState.terminated.finishedAt"):
            yield ended, f"restarted its container {status['name']}"
