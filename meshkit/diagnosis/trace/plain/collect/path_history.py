"""Read what recently happened on a path: the restarts and warnings of its pods, and the changes of its objects.

Restarts and warnings explain failures that are over, so each trace reads them. A failing path also gets the objects
that changed in the last day. Their times come from ``managedFields``. Kubernetes keeps no trace of deletions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from meshkit.base.kubernetes import Manifest, get_labels, get_latest_start, get_name, get_value, is_ready, is_selected
from meshkit.base.model.problems import Hop
from meshkit.base.redaction import shorten
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.common.pod_history import RECENT, PathRestart, Restart, format_age, list_restarts
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import describe_state
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.collect.dns_readings import list_dns_pods
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence

MAX_LINES = 4
MAX_LENGTH = 300
STARTING = timedelta(minutes=1)
"""The time after a container's start in which failed probes are normal."""
KILLING = timedelta(minutes=1)
"""The longest time between the last failed liveness probe and the exit. The default grace period is 30 seconds."""


def add_history(evidence: PlainEvidence, clusters: Sequence[Objects], now: datetime) -> None:
    """Add the restarts, and a line for each pod that had a warning after its start or is not ready."""
    lines = []
    for hop, objects, pod in _list_pods(evidence, clusters):
        namespace = pod["metadata"]["namespace"]
        uid = pod["metadata"].get("uid")
        events = [each for each in list_warnings(objects, namespace) if each["involvedObject"].get("uid") == uid]
        for restart in list_restarts(pod, now):
            found = PathRestart(restart, hop, datacenter=objects.context, context=objects.context)
            evidence.restarts.append(replace(found, failed_probe=_find_failed_probe(restart, events)))
        name = f"pod {objects.context}/{namespace}/{get_name(pod)}"
        since = max((get_latest_start(pod) or now) + STARTING, now - RECENT)
        if events and (time := _get_time(events[-1])) > since:
            lines.append((now - time, f"{format_age(now - time)} ago: {name} had {describe_event(events[-1])}"))
        elif evidence.works and hop != "source pod" and not is_ready(pod):
            lines.append((timedelta(), f"now: {name} {describe_state(pod)}"))
    evidence.changes = [line for _, line in sorted(lines)[:MAX_LINES]]


def list_warnings(objects: Objects, namespace: str) -> list[Manifest]:
    """Return the warnings among a namespace's events, the oldest first. Leave out those of ephemeral containers."""
    events = objects.list("Event", namespace, fields="type=Warning") or ()
    kept = [each for each in events if "ephemeralContainers" not in each["involvedObject"].get("fieldPath", "")]
    return sorted(kept, key=_get_time)


def describe_event(event: Manifest) -> str:
    """Return an event's reason and message in one line."""
    return f"the event {event.get('reason')}: {_get_message(event)}"


def _get_message(event: Manifest) -> str:
    return " ".join(shorten(event.get("message", ""), MAX_LENGTH).split())


def _get_time(event: Manifest) -> datetime:
    fields = ("series.lastObservedTime", "lastTimestamp", "eventTime", "metadata.creationTimestamp")
    return datetime.fromisoformat(next(time for each in fields if (time := get_value(event, each))))


def _find_failed_probe(restart: Restart, events: Sequence[Manifest]) -> str:
    for event in reversed(events):
        is_own = event["involvedObject"].get("fieldPath", "").endswith(f"{{{restart.container}}}")
        is_near = abs(restart.time - _get_time(event)) < KILLING
        if is_own and is_near and event.get("message", "").startswith("Liveness probe failed"):
            return _get_message(event)
    return ""


def _list_pods(evidence: PlainEvidence, clusters: Sequence[Objects]) -> Iterator[tuple[Hop, Objects, Manifest]]:
    home = clusters[0]
    yield "source pod", home, evidence.pod
    if evidence.uses_cluster_dns:
        yield from (("dns", home, pod) for pod in list_dns_pods(home))
    for leg in (evidence.first, evidence.second):
        if leg and (backend := leg.backend):
            hop: Hop = "load balancer" if evidence.route and leg is evidence.first else "destination pod"
            pods = backend.pods or [each.pod for each in backend.endpoints or () if each.pod]
            staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
            yield from ((hop, get_cluster(clusters, backend.context), pod) for pod in staying)


RECENT_CHANGE = timedelta(hours=24)
MAX_CHANGES = 6


def list_changes(evidence: PlainEvidence, clusters: Sequence[Objects], now: datetime) -> list[str]:
    """Return a line for each change of the last day, the latest first. Kubernetes keeps no trace of deletions."""
    changes = {}
    for context, kind, manifest in _list_objects(evidence, {each.context: each for each in clusters}):
        name = f"{kind} {context}/{manifest['metadata']['namespace']}/{get_name(manifest)}"
        time, action = max(_list_pod_changes(manifest) if kind == "pod" else _list_writes(manifest))
        changes[name] = now - datetime.fromisoformat(time), action
    recent = sorted((age, name, action) for name, (age, action) in changes.items() if age < RECENT_CHANGE)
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
            newest = max(backend.pods or (), key=lambda each: max(_list_pod_changes(each)), default=None)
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


def _list_pod_changes(pod: Manifest) -> Iterator[tuple[str, str]]:
    yield pod["metadata"]["creationTimestamp"], "was created"
    for status in get_container_statuses(pod):
        if ended := get_value(status, "lastState.terminated.finishedAt"):
            yield ended, f"restarted its container {status['name']}"
