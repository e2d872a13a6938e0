"""Compare the endpoints of a Service, and describe the state of their pods. Causes at several hops need the results.

Requests to a Service reach its endpoints by chance, so a trace also sends them to each endpoint. One counts as
failing only if the others work, or if chance would hardly explain its failures. What the failing endpoints share,
such as a node or a revision, often leads to the fix.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from meshkit.base.kubernetes import Manifest, get_condition, get_containers, get_labels, get_value
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.common.application_hop import Destination, find_distinguishing
from meshkit.diagnosis.trace.plain.path_record import Exit
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, Attempt
from meshkit.diagnosis.trace.plain.service_meshes import get_application

MAX_CHANCE = 0.01
WORKLOAD = "of workload"
REVISION = "of revision"


def find_empty(e: PlainEvidence) -> Backend | None:
    """Return the Service if it has the port but no ready endpoint, and the requests fail accordingly."""
    backend = e.backend
    is_empty = backend and backend.is_empty and not backend.lacks_port
    return backend if is_empty and e.may_not_connect else None


def find_deaf(e: PlainEvidence) -> dict[Endpoint, Destination]:
    """Return the endpoints without a listener, if that explains the failure. They would refuse, not time out."""
    is_refused = e.failure and e.may_not_connect and (e.failure.stage != "connect" or e.failure.error == REFUSED)
    if not is_refused and e.transport != "UDP":
        return {}
    known = {each: inside.get_destination(each.address, each.port) for each, inside in e.inside.items() if inside.after}
    deaf = {each: destination for each, destination in known.items() if destination.is_refusing}
    return deaf if e.works or len(deaf) == len(known) else {}


def find_failing(e: PlainEvidence) -> dict[Endpoint, str]:
    """Return the endpoints that always fail with their results, if all other endpoints always work."""
    failing = _compare_requests(e, e.direct) or _compare_requests(e, e.nearby)
    return failing if failing or (e.direct and not e.route) else _compare_statuses(e)


def _compare_requests(e: PlainEvidence, results: Mapping[Endpoint, Sequence[Attempt]]) -> dict[Endpoint, str]:
    odd = set() if e.failures else e.odd_statuses
    passed = {each: [a.ok and a.status not in odd for a in found] for each, found in results.items()}
    sure = {each: found for each, found in passed.items() if found[1:] or e.risk}
    failing = {each: str(results[each][0]) for each, found in sure.items() if not any(found)}
    others = [all(found) for each, found in passed.items() if each not in failing]
    return failing if others and all(others) else {}


def _compare_statuses(e: PlainEvidence) -> dict[Endpoint, str]:
    odd = set() if e.failures else e.odd_statuses
    bad = {each.status for each in e.failures} | odd
    good = {each.status for each in e.attempts if each.ok} - odd
    statuses = {each: inside.statuses for each, inside in e.inside.items() if inside.statuses}
    failing = {each: f"HTTP status {min(found)}" for each, found in statuses.items() if found <= bad}
    others = [found <= good for each, found in statuses.items() if each not in failing]
    return failing if others and all(others) else {}


def find_unreliable(e: PlainEvidence) -> list[Endpoint]:
    """Return the endpoints that had all failures, if failures at random endpoints would hardly ever look like that."""
    counts = {each: sum(not attempt.ok for attempt in found) for each, found in e.direct.items()}
    failing = [each for each, count in counts.items() if count]
    if not failing:
        return []
    chance = math.comb(len(counts), len(failing)) * (len(failing) / len(counts)) ** sum(counts.values())
    return failing if chance < MAX_CHANCE else []


def list_others(e: PlainEvidence, group: Sequence[Endpoint]) -> list[Endpoint]:
    """Return the endpoints with which a group was compared."""
    tested = next(each for each in (list(e.direct), list(e.nearby), list(e.inside)) if group[0] in each)
    return [each for each in tested if each not in group]


def find_shared(group: Sequence[Endpoint], others: Sequence[Endpoint]) -> dict[str, str]:
    """Return the traits that all endpoints of a group have, and none of the others."""
    return dict(find_distinguishing([*map(_list_traits, group)], [*map(_list_traits, others)]))


def describe_group(group: Sequence[Endpoint], others: Sequence[Endpoint]) -> str:
    """Return the names of some endpoints, and what sets them apart from the others."""
    names = ", ".join(map(str, group[:5]))
    traits = " and ".join(f"{key} {value}" for key, value in find_shared(group, others).items())
    return f"{names}, {'the only endpoint' if len(group) == 1 else 'all endpoints'} {traits}" if traits else names


def _list_traits(endpoint: Endpoint) -> list[tuple[str, str]]:
    traits = {"on node": endpoint.node, "in zone": endpoint.zone}
    if pod := endpoint.pod:
        labels = get_labels(pod)
        revision = labels.get("pod-template-hash") or labels.get("controller-revision-hash", "")
        owner = next((each["name"] for each in pod["metadata"].get("ownerReferences") or ()), "")
        traits[WORKLOAD] = owner.removesuffix(f"-{revision}")
        traits[REVISION] = revision
        traits["with image"] = find_server(pod, endpoint.port).get("image", "")
    return [(name, value) for name, value in traits.items() if value]


def has_overflow(e: PlainEvidence) -> bool:
    """Return whether a destination pod dropped connections because of a full accept queue."""
    return any(each.count("ListenOverflows") for each in e.inside.values())


def describe_state(pod: Manifest) -> str:
    """Return the reason as a phrase that follows the pod's name."""
    if "deletionTimestamp" in pod["metadata"]:
        return "is terminating"
    for status in (*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ())):
        if not status.get("ready"):
            ended = get_value(status, "state.terminated") or get_value(status, "lastState.terminated")
            last = f"last exit code {ended['exitCode']} ({ended.get('reason')})" if ended else ""
            reasons = filter(None, (_get_reason(pod, status), last))
            return f"has the unready container {status['name']}: {', '.join(reasons)}"
    messages = (get_condition(pod, kind).get("message") for kind in ("PodScheduled", "Ready"))
    message = next((each for each in messages if each), "not ready")
    return f"is {pod['status']['phase']}: {message}"


def find_exit(before: Manifest, after: Manifest, port: int) -> Exit | None:
    """Return how the container that serves a port exited between two snapshots of its pod, or None."""
    name = find_server(before, port)["name"]
    old = _find_status(before, name)
    new = _find_status(after, name)
    ended = get_value(new, "state.terminated") or get_value(new, "lastState.terminated")
    if not ended or ended in (get_value(old, "state.terminated"), get_value(old, "lastState.terminated")):
        return None
    return Exit(name, ended["exitCode"], ended.get("reason"))


def find_server(pod: Manifest, port: int) -> Manifest:
    """Return the container that declares a port, or else the application's container."""
    return next((each for each in get_containers(pod) if _has_port(each, port)), get_application(pod))


def _has_port(container: Manifest, port: int) -> bool:
    return any(each["containerPort"] == port for each in container.get("ports") or ())


def _find_status(pod: Manifest, container: str) -> Manifest:
    return next((status for status in get_container_statuses(pod) if status["name"] == container), {})


def _get_reason(pod: Manifest, status: Manifest) -> str:
    if "running" not in status.get("state", ()):
        return get_value(status, "state.waiting.reason") or ""
    if any(c["name"] == status["name"] and "restartPolicy" not in c for c in pod["spec"].get("initContainers", ())):
        return "this init container has not finished"
    return f"its {'startup' if status.get('started') is False else 'readiness'} probe doesn't pass"
