"""Measure the traffic of exposed Services, and estimate its cost."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from meshkit.api.traffic_selection import select
from meshkit.base import denials
from meshkit.base.config.duration import format_duration
from meshkit.base.model.exposure import Place
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.flows import TrafficReport, complete_flows
from meshkit.services.expose.meter import Meter, read_sample
from meshkit.services.expose.prices import Prices

MIN_WINDOW_S = 1.0
MAX_WINDOW_S = 3600.0
STEP_S = 2.0
"""Seconds between two samples. A terminating proxy runs longer than this, so that its last requests are counted."""


def measure(caller: Caller, context: Context, service: str, window_s: float, prices: Prices) -> TrafficReport:
    """Count the traffic of one exposure, or of all. Namespaces that can't be read are part of the result."""
    context, chosen, unread_exports = select(context, service)
    names = {each.traffic_name for each in chosen}
    callers = {place for each in chosen for place in each.callers}
    # Only the serving proxies see that a server has reset a TCP connection.
    servers = {place for each in chosen for place in each.servers if any(port.protocol == "tcp" for port in each.ports)}
    meters = {place: Meter() for place in sorted(callers | servers)}
    if meters:
        caller.say(f"counting requests for {format_duration(window_s)}")
    first = _sample(context, meters)
    last = {}
    # Each further attempt to reach a lost cluster would delay the samples of the other clusters.
    meters = {place: meter for place, meter in meters.items() if place not in first or meter.get_flows()}
    end = context.clock.monotonic() + window_s
    while meters and (left_s := end - context.clock.monotonic()) > 0:
        context.clock.sleep(min(left_s, STEP_S))
        last = _sample(context, meters)
    flows = complete_flows(flow for each in meters.values() for flow in each.get_flows() if flow.service in names)
    missing = {place: reason for place, reason in (first | last).items() if place in callers}
    missing |= {place: error.text for place, error in unread_exports.items()}
    if not flows:
        denials.require_none((f"the traffic of {place}", reason) for place, reason in sorted(missing.items()))
    return TrafficReport(
        window_s=window_s,
        flows=tuple(replace(flow, estimated_monthly_usd=prices.estimate(flow)) for flow in flows),
        missing={str(place): reason for place, reason in sorted(missing.items())},
        prices=prices.origin,
        unpriced=tuple(sorted({name for flow in flows for name in prices.find_unpriced(flow)})),
    )


def _sample(context: Context, meters: dict[Place, Meter]) -> dict[Place, str]:
    """Add a sample to each meter. Return why namespaces or some of their pods could not be read."""
    calls = {place: partial(read_sample, context, place) for place in meters}
    samples, errors = call_all(calls, proxy_status.TIMEOUT_S)
    for place, sample in samples.items():
        meters[place].add(sample)
    partly = {place: reason for place, sample in samples.items() for reason in sample.problems.values()}
    return partly | {place: error.text for place, error in errors.items()}
