"""Tell the mesh probe which Services have failing requests or avoided pods, in any of the namespace's proxies.

Other pods can read this page, so it has no paths, callers or other text from requests.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TypedDict, cast

from meshkit.base.pod import client
from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.server import Page, create_json_page
from meshkit.services.expose.pod import withdrawal
from meshkit.services.expose.pod.names import READY
from meshkit.services.expose.pod.outcomes import Failures
from meshkit.services.expose.pod.state import SharedState, Snapshot
from meshkit.services.expose.pod.status import Outcomes, is_failing
from meshkit.services.expose.pod.status_report import describe_import
from meshkit.services.expose.pod.view import Import, View

PAGE = "/failures"
SIBLING_S = 1.5
"""The timeout for one sibling, and the time after which no further one is asked. The mesh probe waits for 4 s."""
CONTROLLERS = "meshkit-system/"
"""The exposures between the controllers of exports, whose polls fail at each start."""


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
    is_complete: bool


def create_page(state: SharedState, query: Mapping[str, str]) -> Page:
    """Return the worst row of each exposure. Clients with open connections may all use one of the proxies."""
    snapshot = state.get()
    reports = [describe(snapshot), *(() if "own" in query else _read_siblings(snapshot))]
    report = Report(
        requests=_choose_worst(row for each in reports for row in each["requests"]),
        avoided_pods=_choose_worst(row for each in reports for row in each["avoided_pods"]),
        is_complete=all(each["is_complete"] for each in reports),
    )
    return create_json_page(report)


def describe(snapshot: Snapshot) -> Report:
    """Return the report of this proxy alone."""
    view = snapshot.applied.view
    ports = (each for each in view.imports if not each["exposure"].startswith(CONTROLLERS))
    rows = (_describe_port(snapshot, each, found) for each in ports if (found := snapshot.failures.get(each["key"])))
    return Report(
        requests=[row for row in rows if row["failed"]],
        avoided_pods=list(_describe_avoided_pods(view)),
        is_complete=snapshot.has_started and not snapshot.envoy_fault,
    )


def _describe_port(snapshot: Snapshot, port: Import, failures: Failures) -> Row:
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


def _describe_avoided_pods(view: View) -> Iterator[Row]:
    for port in view.exports:
        if pods := view.avoided_pods.get(port["key"]):
            names = sorted(_find_pod(view, host) for host, _ in pods)
            is_shared = "/" in port["service"]
            failed = sum(each.outcomes["failed"] for each in pods.values())
            yield Row(
                exposure=port["service"] if is_shared else f"{view.config['namespace']}/{port['name']}",
                destination=view.config["datacenter"],
                requests=max(failed, sum(each.outcomes["requests"] for each in pods.values())),
                failed=failed,
                detail=f"the proxies avoid {'pods' if names[1:] else 'pod'} {', '.join(names)}",
                age_s=0.0,
                is_failing=False,
                is_from_application=True,
            )


def _find_pod(view: View, address: str) -> str:
    endpoints = (endpoint for each in view.list_used_slices() for endpoint in each.get("endpoints") or ())
    names = ((each.get("targetRef") or {}).get("name") for each in endpoints if address in each["addresses"])
    return str(next(names, "") or address)


def _read_siblings(snapshot: Snapshot) -> Iterator[Report]:
    """Yield the reports of the ready proxies, which may include this one. Proxies of 0.3.0 have none."""
    began = time.monotonic()
    for host, port in withdrawal.list_agents(snapshot):
        report = Report(requests=[], avoided_pods=[], is_complete=False)
        if time.monotonic() - began < SIBLING_S:
            with suppress(ProgramError):
                response = client.request(f"http://{host}:{port}{PAGE}?own=true", timeout_s=SIBLING_S)
                report = cast("Report", response.parse_object("the proxy"))
        yield report


def _choose_worst(rows: Iterable[Row]) -> list[Row]:
    """Return one row for each exposure, the worst first."""
    worst: dict[str, Row] = {}
    for row in sorted(rows, key=lambda each: (each["is_failing"], each["failed"]), reverse=True):
        worst.setdefault(row["exposure"], row)
    return list(worst.values())
