"""Report as metrics whether callers can use each imported port, and what threatens the proxy.

The label ``reason`` has the code of the cause that ``meshkit check`` derives from the same status.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.services.expose.pod import task_errors
from meshkit.services.expose.pod.names import (
    DENIED,
    DRAINED,
    MEMORY,
    NO_APPLICATION,
    NO_HOST,
    NO_KEYS,
    NO_PODS,
    READY,
    REFUSED,
    UNKNOWN,
    UNREACHABLE,
)
from meshkit.services.expose.pod.status import DestinationStatus, ProxyStatus, is_failing
from meshkit.services.expose.pod.view import Import, View

REASONS = {
    NO_PODS: "application_no_pods",
    DRAINED: "exposure_drained",
    UNREACHABLE: "proxies_no_response",
    DENIED: "exposure_denied",
    UNKNOWN: "proxies_outdated",
    NO_KEYS: "jwt_keys_missing",
    NO_HOST: "application_unreachable",
}
"""The cause for each state of a serving datacenter."""

NO_ENVOY = "proxies_envoy_silent"
GAUGES = {
    "meshkit_exposure_up": "1 if callers in the namespace can use the exposed port.",
    "meshkit_exposure_problem": "1 while callers can't use the port. The reason is a code for meshkit explain.",
    "meshkit_exposure_missing_members": "Pods of a headless Service that are not exposed.",
    "meshkit_exposure_avoided_pods": "Pods that the proxy avoids, because they hang or fail while others work.",
    "meshkit_export_problem": "1 while a ServiceExport is refused, has a conflict, or can't be imported.",
    "meshkit_traffic_state": "1 for the state of the port in the serving cluster.",
    "meshkit_proxy_withdrawn": "1 while the proxy is unready, because it fails where a sibling works.",
    "meshkit_proxy_handshakes_failing": "1 while some handshakes with a cluster fail, although its proxies respond.",
    "meshkit_proxy_task_failing": "1 while a task of the proxy's agent fails.",
    "meshkit_proxy_problem": "1 for each cause of the failing tasks. The reason is a code for meshkit explain.",
    "meshkit_proxy_limit_reached": "1 if the proxy has refused connections or requests at a limit in the last minute.",
    "meshkit_proxy_certificate_not_before_timestamp_seconds": "Start of the validity of the proxy's certificate.",
    "meshkit_proxy_certificate_not_after_timestamp_seconds": "End of the validity of the proxy's certificate.",
}

Point = tuple[str, Labels, float]


def find_reasons(view: View, status: ProxyStatus, port: Import) -> Iterator[str]:
    """Yield the codes of the reasons why callers can't use a port, in the order of the path."""
    key = port["key"]
    if not view.has_entrance(port):
        yield "import_missing"
    if key in status["name_failures"]:
        yield "import_unreachable"
    if MEMORY in status["reached_limits"]:
        yield "proxies_memory_limit"
    if any(limit.startswith(f"to.{key}.") for limit in status["reached_limits"]):
        yield "proxies_connection_limit"
    destinations = list(status["imports"].get(key, {}).values())
    used = [each for each in destinations if each["weight"]]
    for each in used or destinations:
        if each["state"] == UNREACHABLE and _has_expired(view):
            yield "proxies_certificate_expired"
        elif each["state"] != READY:
            yield REASONS.get(each["state"], REASONS[UNREACHABLE])
        elif each["failure"]:
            yield "application_refuses" if each["failure"] == REFUSED else "application_unreachable"
    if (outcomes := status["outcomes"].get(key)) and is_failing(outcomes):
        yield "requests_failing"


def create_families(
    view: View, status: ProxyStatus | None, *, has_started: bool, is_withdrawn: bool = False
) -> Iterator[MetricFamily]:
    """Yield all gauges. ``status`` is None if Envoy doesn't respond. An unready proxy has no callers to report on."""
    points = list(_describe_proxy(view, status))
    points += _describe_avoided_pods(view)
    if is_withdrawn:
        points.append(("meshkit_proxy_withdrawn", (), 1))
    elif has_started:
        points += [point for port in view.imports for point in _describe_port(view, status, port)]
    place = get_source(view)
    for name, text in GAUGES.items():
        values = [((*place, *labels), value) for each, labels, value in points if each == name]
        yield MetricFamily(name, "gauge", text, values)


def get_source(view: View) -> Labels:
    """Return the labels with the proxy's cluster and namespace."""
    return ("src_cluster", view.config.get("datacenter", "")), ("src_namespace", view.config.get("namespace", ""))


def _describe_port(view: View, status: ProxyStatus | None, port: Import) -> Iterator[Point]:
    member = port["name"].rpartition(".")[0]
    labels: Labels = (
        ("exposure", port["exposure"]),
        ("port", str(port["port"])),
        ("target", f"{port['hostname']}:{port['port']}"),
    )
    if member:
        labels += (("member", member),)
    reason = next(find_reasons(view, status, port), "") if status else NO_ENVOY
    yield "meshkit_exposure_up", labels, int(not reason)
    if reason:
        yield "meshkit_exposure_problem", (*labels, ("reason", reason)), 1
    if not status:
        return
    for name, each in status["imports"].get(port["key"], {}).items():
        flow = (("dst_cluster", name), ("service", port["name"]), ("protocol", port["protocol"]))
        yield "meshkit_traffic_state", (*labels, *flow, ("state", _get_state(each))), 1


def _describe_avoided_pods(view: View) -> Iterator[Point]:
    for each in view.exports:
        if pods := view.avoided_pods.get(each["key"]):
            yield "meshkit_exposure_avoided_pods", (("service", each["name"]), ("port", str(each["port"]))), len(pods)


def _has_expired(view: View) -> bool:
    return "ValidBefore" in view.leaf and datetime.fromisoformat(view.leaf["ValidBefore"]) < datetime.now(UTC)


def _get_state(destination: DestinationStatus) -> str:
    return NO_APPLICATION if destination["state"] == READY and destination["failure"] else destination["state"]


def _describe_proxy(view: View, status: ProxyStatus | None) -> Iterator[Point]:
    for task in _list_failing_tasks(status):
        yield "meshkit_proxy_task_failing", (("task", task),), 1
    if status:
        for reason in sorted({task_errors.classify(task, text) for task, text in status["errors"].items()}):
            yield "meshkit_proxy_problem", (("reason", reason),), 1
        for limit in status["reached_limits"]:
            yield "meshkit_proxy_limit_reached", (("limit", limit),), 1
        for name in status.get("failing_handshakes", ()):
            yield "meshkit_proxy_handshakes_failing", (("dst_cluster", name),), 1
    for name, key in (("before", "ValidAfter"), ("after", "ValidBefore")):
        if text := view.leaf.get(key):
            time = datetime.fromisoformat(text).timestamp()
            yield f"meshkit_proxy_certificate_not_{name}_timestamp_seconds", (), time
    for exposure, kind in view.config.get("problems", ()):
        yield "meshkit_export_problem", (("exposure", exposure), ("kind", kind)), 1
    for each in view.headless_services:
        missing = view.list_hostnames(each["service"]) - set(each["members"])
        yield "meshkit_exposure_missing_members", (("exposure", each["exposure"]),), len(missing)


def _list_failing_tasks(status: ProxyStatus | None) -> Sequence[str]:
    """Return the agent's failing tasks. ``envoy`` also fails if Envoy doesn't respond or rejects a file."""
    if status is None:
        return ["envoy"]
    tasks = set(status["errors"])
    if status["unapplied"]:
        tasks.add("envoy")
    return sorted(tasks)
