"""Describe why a pod is not ready, or why its application exited."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_condition, get_containers, get_value
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.plain.sidecars import get_application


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


def describe_exit(before: Manifest, after: Manifest, port: int) -> str:
    """Return how the container that serves a port exited between two snapshots of its pod, or an empty string."""
    name = find_server(before, port)["name"]
    old = _find_status(before, name)
    new = _find_status(after, name)
    ended = get_value(new, "state.terminated") or get_value(new, "lastState.terminated")
    if not ended or ended in (get_value(old, "state.terminated"), get_value(old, "lastState.terminated")):
        return ""
    return f"container {name} exited with code {ended['exitCode']} ({ended.get('reason')})"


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
