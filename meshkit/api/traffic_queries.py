"""Ask the proxies about the traffic of exposed Services, and about their failed, abandoned and slow requests.

A query first finds its Services among the exposures, and then among the ServiceExports. ``measure`` samples the
proxies' counters during a window, and estimates the cost. ``read_requests`` reads the records that the proxies keep,
and ``follow_requests`` repeats that without showing a request twice.

Proxies that can't be read are part of the result, so that one lost cluster doesn't hide the others. A query fails for
a missing permission only if it has nothing to show.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import NamedTuple, NoReturn

from meshkit.base import denials
from meshkit.base.config.units import format_duration, parse_duration_option
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Exposure, Place, split_all
from meshkit.base.model.federation import Federation
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose import desired_exposures, proxy_status
from meshkit.services.expose.pod.status_page import describe_difference
from meshkit.services.expose.prices import Prices
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import RecordedRequest
from meshkit.services.expose.requests.request_listing import RequestReport, create_report
from meshkit.services.expose.traffic_flows import Flow, TrafficReport, complete_flows
from meshkit.services.expose.traffic_meter import Meter, read_sample
from meshkit.services.observer import team_visibility
from meshkit.services.sites import junction_status, site_traffic

MIN_WINDOW_S = 1.0
MAX_WINDOW_S = 3600.0
SAMPLE_STEP_S = 2.0
"""Seconds between two samples. A terminating proxy runs longer than this, so that its last requests are counted."""

MIN_SINCE_S = 1.0
MAX_SINCE_S = 3600.0
FOLLOW_STEP_S = 2.0
SETTLE_S = 3.0
"""The age at which both proxies have recorded a request. A younger one would appear twice, or without its pod."""
CATCH_UP_S = 120.0
"""The least period that each repeated read covers, so that a proxy can be unreadable for a while without a gap."""


class Selection(NamedTuple):
    """A context that has the chosen Services, their split exposures, and why exports may be missing from them."""

    context: Context
    chosen: Sequence[Exposure]
    errors: Mapping[Place, MeshkitError]


def select_services(context: Context, service: str) -> Selection:
    """Return one Service or member, or all without a name. Read the exports only if no exposure has the name."""
    if service and (found := _search(context.federation, service)):
        return Selection(context, split_all(team_visibility.select_visible(context, found)), {})
    exports = export_reader.read(context)
    context = exports.add_to(context)
    if not context.federation.services:
        denials.raise_first(exports.errors.values())
    found = _search(context.federation, service) if service else context.federation.services
    if service and not found:
        context.raise_errors(exports.errors, total=len(context.clusters))  # an unread cluster may export it
        # Without the setting, the error suggests a similar name instead of assuming unread exports.
        found = [desired_exposures.find(replace(context.federation, service_exports=None), service)]
    errors = {Place(name, SHARED_NAMESPACE): error for name, error in exports.errors.items()}
    return Selection(context, split_all(team_visibility.select_visible(context, found)), errors)


def _search(federation: Federation, service: str) -> Sequence[Exposure]:
    parts = split_all(federation.services)
    if members := [each for each in parts if each.member and service in (each.traffic_name, each.dns_name)]:
        return members
    found = desired_exposures.search(federation, service)
    return [found] if found else []


def measure(caller: Caller, context: Context, service: str, window_s: float, prices: Prices) -> TrafficReport:
    """Count the traffic of one exposure, or of all. Namespaces that can't be read are part of the result."""
    selection = select_services(context, service)
    if any(each.callers for each in selection.chosen):
        caller.say(f"counting requests for {format_duration(window_s)}")
    hubs = site_traffic.list_hubs(selection.chosen)
    first, first_errors = junction_status.read_all(context, hubs)
    flows, missing = sample_flows(selection, window_s)
    last, last_errors = junction_status.read_all(context, hubs)
    missing |= {f"the sites of {hub}": error.text for hub, error in {**first_errors, **last_errors}.items()}
    if not flows:
        denials.require_none((f"the traffic of {place}", reason) for place, reason in missing.items())
    return TrafficReport(
        window_s=window_s,
        flows=tuple(
            replace(each, estimated_monthly_usd=prices.estimate(each), total_usd=prices.add_up(each)) for each in flows
        ),
        missing=missing,
        prices=prices.origin,
        unpriced=tuple(sorted({name for flow in flows for name in prices.find_unpriced(flow)})),
        differing_pods=_read_differing_pods(selection, flows),
        sites=tuple(site_traffic.list_flows(selection.chosen, first, last)),
    )


def _read_differing_pods(selection: Selection, flows: Sequence[Flow]) -> tuple[str, ...]:
    """Ask the serving proxies of the HTTP ports with requests. The callers' counters don't show single pods."""
    used = {(each.service, each.port, each.destination) for each in flows if each.total.requests}
    ports = [
        (exposure, port, place)
        for exposure in selection.chosen
        for port, place in product(exposure.ports, exposure.servers)
        if port.protocol != "tcp" and (exposure.traffic_name, port.port, place.datacenter) in used
    ]
    known = {dc.name for dc in selection.context.clusters}
    places = {place for _, _, place in ports if place.datacenter in known}
    statuses, _ = proxy_status.read_places(selection.context, places)  # a team may read only the calling side
    return tuple(
        f"{exposure.traffic_name}:{port.port} in {place.datacenter}: {describe_difference(pod)}"
        for exposure, port, place in ports
        for pod in proxy_status.merge_differing_pods(statuses.get(place, {}).values(), exposure.get_key(port))
    )


def sample_flows(selection: Selection, window_s: float) -> tuple[Sequence[Flow], dict[str, str]]:
    """Return the flows of the chosen Services during a window, and why namespaces are not fully counted."""
    context, chosen, unread_exports = selection
    names = {each.traffic_name for each in chosen}
    callers = {place for each in chosen for place in each.callers}
    meters = {place: Meter() for place in sorted(callers)}
    first = _sample(context, meters)
    last = {}
    # Each further attempt to reach a lost cluster would delay the samples of the other clusters.
    meters = {place: meter for place, meter in meters.items() if place not in first or meter.get_flows()}
    end = context.clock.monotonic() + window_s
    while meters and (left_s := end - context.clock.monotonic()) > 0:
        context.clock.sleep(min(left_s, SAMPLE_STEP_S))
        last = _sample(context, meters)
    flows = complete_flows(flow for each in meters.values() for flow in each.get_flows() if flow.service in names)
    missing = first | last
    missing |= {place: error.text for place, error in unread_exports.items()}
    return flows, {str(place): reason for place, reason in sorted(missing.items())}


def _sample(context: Context, meters: dict[Place, Meter]) -> dict[Place, str]:
    """Add a sample to each meter. Return why namespaces or some of their pods could not be read."""
    calls = {place: partial(read_sample, context, place) for place in meters}
    samples, errors = call_all(calls, proxy_status.TIMEOUT_S)
    for place, sample in samples.items():
        meters[place].add(sample)
    partly = {place: reason for place, sample in samples.items() for reason in sample.problems.values()}
    return partly | {place: error.text for place, error in errors.items()}


def parse_since(since: str | float) -> float:
    """Return the value of ``--since`` in seconds."""
    return parse_duration_option("--since", since, MIN_SINCE_S, MAX_SINCE_S)


def read_requests(context: Context, service: str, since_s: float) -> RequestReport:
    """Return the requests of one Service, or of all. Proxies that can't be read are part of the result.

    Raise ForbiddenError if a permission is missing, and there are no requests to show.
    """
    report = _read_selection(select_services(context, service), since_s)
    if not any(each.requests for each in report.services):
        denials.require_none((f"the requests of {name}", reason) for name, reason in report.missing.items())
    return report


def follow_requests(
    context: Context, service: str, since_s: float, show: Callable[[RequestReport], object]
) -> NoReturn:
    """Call ``show`` repeatedly with the requests that it hasn't got yet. Summaries also cover earlier ones."""
    selection = select_services(context, service)
    start = context.clock.monotonic() - since_s
    longest_s = max(since_s, CATCH_UP_S)
    shown = _ShownRequests(keep_s=2 * longest_s)
    while True:
        now = context.clock.monotonic()
        report = _read_selection(selection, min(round(now - start), longest_s))
        services = tuple(replace(each, requests=shown.take_new(each.requests, now)) for each in report.services)
        shown.end_read(now, is_complete=not report.missing)
        show(replace(report, services=services))
        context.clock.sleep(FOLLOW_STEP_S)
        if selection.errors:
            selection = select_services(context, service)


def _read_selection(selection: Selection, since_s: float) -> RequestReport:
    record = record_reader.read(selection.context, selection.chosen, since_s=since_s)
    unavailable = {**record.unavailable, **{str(place): error for place, error in selection.errors.items()}}
    return create_report(selection.chosen, replace(record, unavailable=unavailable), since_s)


class _ShownRequests:
    """The requests of earlier reads. Their times alone can't tell them, because the proxies' clocks differ."""

    def __init__(self, keep_s: float) -> None:
        self._keep_s = keep_s
        self._complete_until = -math.inf
        self._shown_at: dict[Hashable, float] = {}

    def take_new(self, requests: Sequence[RecordedRequest], now: float) -> tuple[RecordedRequest, ...]:
        new = []
        twins = Counter[Hashable]()
        for each in requests:
            # When a calling proxy becomes unreadable, its past requests return with the serving proxy's times.
            has_returned = not each.calling_proxy and now - each.age_s < self._complete_until
            if each.age_s < SETTLE_S or has_returned:
                continue
            fields = each.key, each.at, each.calling_proxy, each.caller_address, each.duration_s
            twins[fields] += 1
            if (fields, twins[fields]) not in self._shown_at:
                self._shown_at[fields, twins[fields]] = now
                new.append(each)
        return tuple(new)

    def end_read(self, now: float, *, is_complete: bool) -> None:
        if is_complete:
            self._complete_until = now - SETTLE_S
        self._shown_at = {key: at for key, at in self._shown_at.items() if now - at < self._keep_s}
