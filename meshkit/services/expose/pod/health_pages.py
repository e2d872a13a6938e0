"""Report the health of a proxy: the status for commands, gauges for Prometheus, and failures for the mesh probe.

The page ``/status`` comes from one snapshot and from Envoy's admin interface. The gauges follow from that status. They
report whether callers can use each imported port, and what threatens the proxy. Their label ``reason`` has the code of
the cause that ``meshkit check`` derives from the same status.

The page ``/failures`` lists the Services with failing requests, avoided pods or pods that differ from their siblings,
in any of the namespace's proxies. It also has each proxy's totals of requests. Other pods can read it, so it has no
paths, callers or other text from requests.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import filterfalse
from typing import NotRequired, TypedDict, cast
from urllib.parse import urlencode

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import Page, create_json_page
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.services.expose.pod import (
    envoy_control,
    peer_routing,
    relay_control,
    status_page,
    traffic_counters,
    withdrawal,
)
from meshkit.services.expose.pod.agent_state import SharedState, Snapshot
from meshkit.services.expose.pod.proxy_names import (
    CONTROLLER_EXPOSURES,
    MEMORY,
    NO_APPLICATION,
    READY,
    REFUSED,
    UNREACHABLE,
)
from meshkit.services.expose.pod.proxy_view import Export, Import, View
from meshkit.services.expose.pod.recent_outcomes import Failures
from meshkit.services.expose.pod.request_totals import RequestTotals, Totals
from meshkit.services.expose.pod.status_page import (
    REASONS,
    AvoidedPod,
    DestinationStatus,
    Outcomes,
    ProxyStatus,
    is_blocked,
    is_failing,
)


def read_status(snapshot: Snapshot) -> ProxyStatus:
    """Return what Envoy has applied, the states of all ports, and the open requests by Envoy's cluster.

    Raise RequestError if Envoy doesn't respond.
    """
    view = snapshot.applied.view
    return {
        "config": view.config.get("digest", ""),
        "rules": view.rules.get("version", -1),
        "unapplied": find_unapplied(snapshot),
        "errors": dict(snapshot.errors),
        "error_causes": dict(snapshot.error_causes),
        "certificate_expires": view.leaf.get("ValidBefore", ""),
        "trust": {"roots": list(view.root_ids), "issuer": view.issuer},
        "denied": [source for source, action in view.intentions or () if action == "deny"],
        "exclusive": dict(view.rules.get("exclusive", {})),
        "exports": {each["key"]: view.get_state(each) for each in view.exports},
        "imports": {each["key"]: describe_import(snapshot, each) for each in view.imports},
        "open": traffic_counters.count_open(),
        "silent_pods": sorted(address for address, _ in view.silent_pods),
        "detours": sorted({view.peers[name]["datacenter"] for name, each in view.detours.items() if each.is_active}),
        "limits": dict(view.limits),
        "reached_limits": traffic_counters.list_recent_limits(snapshot.limits_reached_at),
        "name_failures": dict(snapshot.name_failures),
        "entrance_tests": [dict(each) for each in snapshot.entrance_tests],
        "stalls": {key: dict(each) for key, each in snapshot.stalls.items()},
        "undelivered": dict(snapshot.undelivered),
        "outcomes": dict(snapshot.outcomes),
        "avoided_pods": {
            key: [AvoidedPod(address=host, outcomes=each.outcomes) for (host, _), each in sorted(pods.items())]
            for key, pods in view.avoided_pods.items()
        },
        "differing_pods": {key: list(pods) for key, pods in snapshot.differing_pods.items()},
        "withdrawn": snapshot.withdrawn,
        "failing_handshakes": sorted(
            {peer["datacenter"] for identity, peer in view.peers.items() if identity in view.unreliable_peers}
        ),
    }


def find_unapplied(snapshot: Snapshot) -> list[str]:
    """Return the files that Envoy or the relay has not loaded. Raise RequestError if Envoy doesn't respond."""
    return [*envoy_control.find_unapplied(snapshot.versions), *relay_control.find_unapplied(snapshot.versions)]


def describe_import(snapshot: Snapshot, port: Import) -> dict[str, DestinationStatus]:
    """Return the status of an applied import in each serving datacenter."""
    reports = snapshot.get_reports(port)
    weights = snapshot.applied.get_routing(port).weights
    view = snapshot.applied.view
    statuses = {}
    for name, found in peer_routing.find_destinations(view, port, reports).items():
        statuses[name] = DestinationStatus(
            state=found.state,
            rtt_s=found.rtt_s,
            detail=found.detail,
            weight=weights.get(name, 0),
            failure=reports[name].get_failure(port["key"]),
        )
        if view.is_retired(port["name"], name, found.state):
            statuses[name]["is_retired"] = True
    return statuses


NO_ENVOY = "proxies_envoy_silent"
GAUGES = {
    "meshkit_exposure_up": "1 unless a fault keeps callers in the namespace from the exposed port.",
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
    for each in filterfalse(is_blocked, used or destinations):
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
    if status and relay_control.RELAY in status["errors"]:  # the polls of other proxies don't pass this relay
        reason = status_page.RELAY_SILENT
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
    state = status_page.get_shown_state(destination)
    return NO_APPLICATION if state == READY and destination["failure"] else state


def _describe_proxy(view: View, status: ProxyStatus | None) -> Iterator[Point]:
    for task in _list_failing_tasks(status):
        yield "meshkit_proxy_task_failing", (("task", task),), 1
    if status:
        for reason in sorted({status_page.get_error_cause(status, task) for task in status["errors"]}):
            yield "meshkit_proxy_problem", (("reason", reason),), 1
        for limit in status["reached_limits"]:
            yield "meshkit_proxy_limit_reached", (("limit", limit),), 1
        for name in status["failing_handshakes"]:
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
    """Return the agent's failing tasks. ``envoy`` and ``relay`` fail if these don't respond or reject a file."""
    if status is None:
        return ["envoy"]
    programs = (name if name == relay_control.RELAY else "envoy" for name in status["unapplied"])
    return sorted({*status["errors"], *programs})


FAILURES_PAGE = "/failures"
SIBLING_S = 1.5
"""The timeout for one sibling, and the time after which no further one is asked. The mesh probe waits for 4 s."""


class Row(TypedDict):
    """The failures of an exposure. ``age_s`` is the time since the latest one."""

    exposure: str
    destination: str
    requests: int
    failed: int
    detail: str
    age_s: float
    is_failing: bool
    is_from_application: bool


class Report(TypedDict):
    """The page. It is complete if all ready proxies have answered."""

    requests: list[Row]
    avoided_pods: list[Row]
    differing_pods: NotRequired[list[Row]]
    """The Services with a pod that rejects requests that its siblings accept. Older proxies lack this key."""
    is_complete: bool
    totals: NotRequired[list[Totals | None]]
    """An item for each proxy, which is None if the proxy has reported no totals."""


def create_failures_page(state: SharedState, totals: RequestTotals, query: Mapping[str, str]) -> Page:
    """Return the worst row of each exposure. Clients with open connections may all use one of the proxies."""
    snapshot = state.get()
    totals.probe_address = query.get("probe") or totals.probe_address
    own = describe_failures(snapshot)
    own["totals"] = [totals.describe()]
    reports = [own, *(() if "own" in query else _read_siblings(snapshot, query.get("probe", "")))]
    report = Report(
        requests=_choose_worst(row for each in reports for row in each["requests"]),
        avoided_pods=_choose_worst(row for each in reports for row in each["avoided_pods"]),
        differing_pods=_choose_worst(row for each in reports for row in each.get("differing_pods", ())),
        is_complete=all(each["is_complete"] for each in reports),
        totals=[proxy for each in reports for proxy in each.get("totals", [None])],
    )
    return create_json_page(report)


def describe_failures(snapshot: Snapshot) -> Report:
    """Return the report of this proxy alone."""
    view = snapshot.applied.view
    ports = (each for each in view.imports if not each["exposure"].startswith(CONTROLLER_EXPOSURES))
    ports = (each for each in ports if not all(map(is_blocked, describe_import(snapshot, each).values())))
    rows = (
        _describe_failing_port(snapshot, each, found) for each in ports if (found := snapshot.failures.get(each["key"]))
    )
    return Report(
        requests=[row for row in rows if row["failed"]],
        avoided_pods=list(_list_avoided_rows(view)),
        differing_pods=list(_list_differing_rows(snapshot)),
        is_complete=snapshot.has_started and not snapshot.envoy_fault,
    )


def _describe_failing_port(snapshot: Snapshot, port: Import, failures: Failures) -> Row:
    destinations = describe_import(snapshot, port)
    unit = "connections" if port["protocol"] == "tcp" else "requests"
    if any(each["weight"] and each["state"] == READY and not each["failure"] for each in destinations.values()):
        outcomes = snapshot.outcomes.get(port["key"]) or Outcomes(requests=0, failed=0, unanswered=0)
        failed = outcomes["failed"] - outcomes.get("by_callers", 0)
        text = f"{failed} of {outcomes['requests']} recent {unit} failed"
    else:  # the outcomes leave out datacenters with a known problem
        failed = failures.number
        outcomes = Outcomes(requests=failed, failed=failed, unanswered=0)
        text = f"{failed} {unit} failed within a minute"
    common = failures.most_common
    chosen = max(destinations, key=lambda name: destinations[name]["weight"], default="unknown")
    return Row(
        exposure=port["exposure"],
        destination=common.datacenter or chosen,
        requests=outcomes["requests"],
        failed=failed,
        detail=f"{text}: {common.reason}",
        age_s=round(time.monotonic() - failures.latest_at, 1),
        is_failing=is_failing(outcomes),
        is_from_application=common.stage == "application",
    )


def _list_avoided_rows(view: View) -> Iterator[Row]:
    for port in view.exports:
        if pods := view.avoided_pods.get(port["key"]):
            names = sorted(_find_pod(view, host) for host, _ in pods)
            failed = sum(each.outcomes["failed"] for each in pods.values())
            yield Row(
                exposure=_get_exposure(view, port),
                destination=view.config["datacenter"],
                requests=max(failed, sum(each.outcomes["requests"] for each in pods.values())),
                failed=failed,
                detail=f"the proxies avoid {'pods' if names[1:] else 'pod'} {', '.join(names)}",
                age_s=0.0,
                is_failing=False,
                is_from_application=True,
            )


def _list_differing_rows(snapshot: Snapshot) -> Iterator[Row]:
    view = snapshot.applied.view
    for port in view.exports:
        if pods := [each for each in snapshot.differing_pods.get(port["key"], ()) if each["is_rejecting"]]:
            yield Row(
                exposure=_get_exposure(view, port),
                destination=view.config["datacenter"],
                requests=sum(each["requests"] for each in pods),
                failed=sum(each["unusual"] for each in pods),
                detail=status_page.describe_difference(max(pods, key=lambda each: each["unusual"])),
                age_s=min(each["age_s"] for each in pods),
                is_failing=True,
                is_from_application=True,
            )


def _get_exposure(view: View, port: Export) -> str:
    is_shared = "/" in port["service"]
    return port["service"] if is_shared else f"{view.config['namespace']}/{port['name']}"


def _find_pod(view: View, address: str) -> str:
    endpoints = (endpoint for each in view.list_used_slices() for endpoint in each.get("endpoints") or ())
    names = ((each.get("targetRef") or {}).get("name") for each in endpoints if address in each["addresses"])
    return str(next(names, "") or address)


def _read_siblings(snapshot: Snapshot, probe_address: str) -> Iterator[Report]:
    """Yield the reports of the ready proxies, which may include this one."""
    began = time.monotonic()
    query = urlencode({"own": "true", "probe": probe_address})
    for host, port in withdrawal.list_agents(snapshot):
        report = Report(requests=[], avoided_pods=[], is_complete=False)
        if time.monotonic() - began < SIBLING_S:
            with suppress(ProgramError):
                response = pod_http.request(f"http://{host}:{port}{FAILURES_PAGE}?{query}", timeout_s=SIBLING_S)
                report = cast("Report", response.parse_object("the proxy"))
        yield report


def _choose_worst(rows: Iterable[Row]) -> list[Row]:
    """Return one row for each exposure, the worst first."""
    worst: dict[str, Row] = {}
    for row in sorted(rows, key=lambda each: (each["is_failing"], each["failed"]), reverse=True):
        worst.setdefault(row["exposure"], row)
    return list(worst.values())
