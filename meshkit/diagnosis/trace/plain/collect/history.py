"""Read what recently happened to the pods on a path: restarts, and the warnings in their events."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from meshkit.base.kubernetes import Manifest, get_latest_start, get_name, get_value, is_ready
from meshkit.base.model.problems import Hop
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.common.pod_history import RECENT, Restart, format_age, list_restarts
from meshkit.diagnosis.trace.plain.causes.pod_states import describe_state
from meshkit.diagnosis.trace.plain.circumstances import PathRestart
from meshkit.diagnosis.trace.plain.collect.dns_path import list_dns_pods
from meshkit.diagnosis.trace.plain.collect.objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

MAX_LINES = 4
MAX_LENGTH = 300
STARTING = timedelta(minutes=1)
"""The time after a container's start in which failed probes are normal."""
KILLING = timedelta(minutes=1)
"""The longest time between the last failed liveness probe and the exit. The default grace period is 30 seconds."""


def read(evidence: PlainEvidence, clusters: Sequence[Objects], now: datetime) -> None:
    """Add the restarts, and a line for each pod that had a warning after its start or is not ready."""
    lines = []
    for hop, objects, pod in _list_pods(evidence, clusters):
        namespace = pod["metadata"]["namespace"]
        uid = pod["metadata"].get("uid")
        events = [each for each in list_warnings(objects, namespace) if each["involvedObject"].get("uid") == uid]
        for restart in list_restarts(pod, now):
            evidence.restarts.append(PathRestart(hop, objects.context, restart, _find_failed_probe(restart, events)))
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
