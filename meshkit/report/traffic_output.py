"""Format the traffic of exposed Services as text and as JSON: its flows, and the requests that proxies have recorded.

A flow is the traffic for one Service from one cluster to another. A fleet has many of them, so the command and the
live page show them in the same order: broken ones first, then busy ones, and idle ones last.

The recorded requests are those that failed, were abandoned or were slow. Each Service has a line with a summary, and
each request a row with its details. Callers choose the paths of requests, so ``escape`` makes those safe to print.
"""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from enum import IntEnum
from typing import Any, NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.report.formatting import NOTHING, Table, format_duration, format_period, format_share
from meshkit.services.expose.pod.proxy_names import DRAINED, READY, RETIRED
from meshkit.services.expose.requests.recorded_requests import APPLICATION, CALLER, RecordedRequest
from meshkit.services.expose.requests.request_listing import RequestReport, ServiceRequests
from meshkit.services.expose.traffic_flows import Flow, TrafficReport

COLUMNS = ("service", "from", "to", "state", "rate", "errors", "abandoned", "p50", "p99", "sent", "received")


def as_table(report: TrafficReport) -> Table:
    """Return a row for each flow, with broken and busy flows first."""
    flows = sort_flows(report.flows, rank_flows(report.flows))
    rows = [(*format_flow(flow), _format_cost(flow.estimated_monthly_usd)) for flow in flows]
    return (*COLUMNS, "est./month"), rows


def totals_as_table(report: TrafficReport) -> Table:
    """Return a row for each flow with what the running proxies have counted, the largest first."""
    flows = sorted(report.flows, key=lambda each: (-each.total.sent_bytes - each.total.received_bytes, each.key))
    rows = [
        (
            f"{flow.service}:{flow.port}",
            flow.source,
            flow.destination,
            _format_periods(flow.periods_s),
            f"{flow.total.requests:,}",
            f"{flow.total.errors:,}",
            _format_size(flow.total.sent_bytes),
            _format_size(flow.total.received_bytes),
            _format_cost(flow.total_usd),
        )
        for flow in flows
    ]
    return ("service", "from", "to", "period", "requests", "errors", "sent", "received", "cost"), rows


def sites_as_table(report: TrafficReport, *, total: bool) -> Table:
    """Return a row for each site and port, with the rates or with what the running junctions have counted."""
    rows = []
    for flow in report.sites:
        counts = flow.total if total else flow.window
        sizes = map(_format_size, (counts.sent_bytes, counts.received_bytes))
        rates = map(format_throughput, (flow.sent_bytes_per_second, flow.received_bytes_per_second))
        numbers = (f"{counts.requests:,}", f"{counts.errors:,}", *(sizes if total else rates))
        rows.append((f"{flow.service}:{flow.port}", flow.source, flow.destination, flow.state, *numbers))
    return ("service", "from", "to", "site", "connections", "errors", "sent", "received"), rows


def _format_periods(periods_s: Sequence[float]) -> str:
    return (
        " to ".join(dict.fromkeys(format_period(choose(periods_s)) for choose in (min, max))) if periods_s else NOTHING
    )


def describe_total_cost(report: TrafficReport) -> str:
    """Return the cost of the totals, and what they leave out."""
    costs = [flow.total_usd for flow in report.flows]
    if None in costs:
        return "no total egress cost, because a cluster has no price; set it with --price CLUSTER=PRICE"
    return (
        f"egress cost: at least {_format_cost(sum(filter(None, costs)))}, with {report.prices}\n"
        "each proxy counts since its start, so the totals lack replaced proxies, and also the overhead of TLS and TCP"
    )


def format_flow(flow: Flow) -> tuple[str, ...]:
    """Return the texts for ``COLUMNS``."""
    return (
        f"{flow.service}:{flow.port}",
        flow.source,
        flow.destination,
        flow.state,
        format_rate(flow.requests_per_second, is_tcp=flow.protocol == "tcp"),
        format_share(flow.window.error_share),
        format_share(flow.window.abandoned_share),
        format_duration(flow.median_s),
        format_duration(flow.p99_s),
        format_throughput(flow.sent_bytes_per_second),
        format_throughput(flow.received_bytes_per_second),
    )


def describe_resets(report: TrafficReport) -> list[str]:
    """Return a sentence for each flow with resets. It has the total too, because resets are rare."""
    return [
        f"{flow.service}:{flow.port} from {flow.source} to {flow.destination}: connections that ended with a reset: "
        f"{flow.window.resets} during the measurement, {flow.total.resets} since the proxies started"
        for flow in report.flows
        if flow.window.resets or flow.total.resets
    ]


def describe_cost(report: TrafficReport) -> str:
    """Return a sentence with the estimate, or with the reason why there is none."""
    if report.estimated_monthly_usd is None:
        reason = f"no price for {', '.join(report.unpriced)}" if report.unpriced else "the measurement is incomplete"
        return f"no estimate of the total egress cost: {reason}"
    cost = _format_cost(report.estimated_monthly_usd)
    return f"estimated egress cost: {cost} per month if these rates continue, with {report.prices}"


def as_json(report: TrafficReport) -> dict[str, Any]:
    """Return the report as data. Values that were not measured are null."""
    return {
        "window_s": report.window_s,
        "flows": [flow_as_json(flow) | _describe_costs(flow) for flow in report.flows],
        "estimated_monthly_usd": _round(report.estimated_monthly_usd),
        "prices": report.prices,
        "unpriced": list(report.unpriced),
        "differing_pods": list(report.differing_pods),
        "sites": list(map(flow_as_json, report.sites)),
        "missing": dict(report.missing),
    }


def _describe_costs(flow: Flow) -> dict[str, Any]:
    return {
        "estimated_monthly_usd": _round(flow.estimated_monthly_usd),
        "total_usd": _round(flow.total_usd),
        "total_shortest_s": _round(min(flow.periods_s, default=None)),
        "total_longest_s": _round(max(flow.periods_s, default=None)),
    }


def flow_as_json(flow: Flow) -> dict[str, Any]:
    """Return a flow's measurements as data."""
    return {
        "service": flow.service,
        "port": flow.port,
        "protocol": flow.protocol,
        "from": flow.source,
        "to": flow.destination,
        "state": flow.state,
        "requests_per_second": _round(flow.requests_per_second),
        "sent_bytes_per_second": _round(flow.sent_bytes_per_second),
        "received_bytes_per_second": _round(flow.received_bytes_per_second),
        "p50_ms": _round(flow.median_s, 1e3),
        "p99_ms": _round(flow.p99_s, 1e3),
        "rtt_ms": _round(flow.rtt_s, 1e3),
        "window": flow.window.numbers,
        "total": flow.total.numbers,
    }


def format_rate(rate: float | None, *, is_tcp: bool = False) -> str:
    """Return requests or connections per second, such as ``12.5 req/s``."""
    unit = "conn" if is_tcp else "req"
    return NOTHING if rate is None else f"{_format_number(rate)} {unit}/s"


def format_throughput(rate: float | None) -> str:
    """Return bytes per second, such as ``1.5 MiB/s``."""
    return NOTHING if rate is None else f"{_format_size(rate)}/s"


def _format_size(number: float) -> str:
    for unit, size in (("GiB", 1024**3), ("MiB", 1024**2), ("KiB", 1024)):
        if number >= size:
            return f"{_format_number(number / size)} {unit}"
    return f"{_format_number(number)} B"


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"  # noqa: PLR2004 - three digits


def _format_cost(usd: float | None) -> str:
    return NOTHING if usd is None else f"${usd:,.2f}"


def _round(value: float | None, factor: float = 1.0) -> float | None:
    return None if value is None else round(value * factor, 3)


REQUEST_BYTES = 1000
"""The bytes that each request or connection adds to a flow's traffic, so that many tiny requests count as busy."""

Key = tuple[str, int, str, str]
"""The result of ``Flow.key``."""


class Group(IntEnum):
    """The groups of flows in their order."""

    NOT_READY = 0
    FAILING = 1
    BUSY = 2
    IDLE = 3


class Rank(NamedTuple):
    """A flow's group, and its traffic in bytes per second."""

    group: Group
    traffic: float


def rank_flows(flows: Sequence[Flow]) -> dict[Key, Rank]:
    """Return the rank of each flow. A drained cluster counts as a fault only if the callers have no ready one."""
    served = {flow.key[:3] for flow in flows if flow.state == READY}
    return {flow.key: Rank(_choose_group(flow, is_served=flow.key[:3] in served), _weigh(flow)) for flow in flows}


def sort_flows(flows: Sequence[Flow], ranks: Mapping[Key, Rank]) -> list[Flow]:
    """Return the flows by group, then with the most traffic first, and then by name."""
    return sorted(flows, key=lambda flow: (ranks[flow.key].group, -ranks[flow.key].traffic, flow.key))


def is_failing(flow: Flow) -> bool:
    """Return whether over 1% of the requests failed or were abandoned. Errors without a new request count as 100%."""
    return not flow.is_blocked and (flow.window.lost_share or 0) > MAX_LOSS


def _choose_group(flow: Flow, *, is_served: bool) -> Group:
    if flow.is_blocked:  # no fault, but the page must not fold it away
        return Group.BUSY
    if flow.state != READY and not (flow.state in (DRAINED, RETIRED) and is_served):
        return Group.NOT_READY
    if is_failing(flow):
        return Group.FAILING
    return Group.BUSY if any(flow.window.numbers.values()) else Group.IDLE


def _weigh(flow: Flow) -> float:
    transferred = (flow.sent_bytes_per_second or 0) + (flow.received_bytes_per_second or 0)
    return transferred + REQUEST_BYTES * (flow.requests_per_second or 0)


ROW = "{:<10}  {:<9}  {:<6}  {:<8}  {}"
HEADING = ROW.format("TIME (UTC)", "OUTCOME", "STATUS", "DURATION", "REQUEST")
INDENT = "    "
MIN_WIDTH = 60
JSON_NAMES = {"source": "from", "destination": "to"}


def describe_requests(report: RequestReport) -> list[str]:
    """Return a line for each Service with bad requests, or one line that says why there are none."""
    services = [each for each in report.services if each.requests or len(report.services) == 1]
    if services:
        return [describe_service(each, report.since_s) for each in services]
    if report.missing:
        return ["can't tell whether requests failed, because proxies can't be read"]
    if not report.services:
        return ["no Service is exposed"]
    return [f"no failed, abandoned or slow request was recorded in the last {format_period(report.since_s)}"]


def describe_service(found: ServiceRequests, since_s: float) -> str:
    """Return the line with a Service's summary."""
    return escape(f"{found.service}, last {format_period(since_s)}: {found.summary}")


def describe_missing(report: RequestReport) -> list[str]:
    """Return a line for each reason why proxies can't be read."""
    names = defaultdict(list)
    for name, reason in report.missing.items():
        names[reason].append(name)
    return [f"can't read the requests of {', '.join(each)}: {reason}" for reason, each in names.items()]


def list_requests(report: RequestReport) -> list[tuple[str, RecordedRequest]]:
    """Return all requests with their Services, oldest first."""
    found = [(each.service, request) for each in report.services for request in each.requests]
    return sorted(found, key=lambda pair: pair[1].at)


def format_request(service: str, request: RecordedRequest, width: int, *, with_hops: bool = False) -> str:
    """Return a row below ``HEADING``, with indented details. These have the hops unless one of the ends is at fault."""
    details = [f"{format_caller(request)} → {format_pod(request)} ({service}:{get_port(request)})"]
    if (with_hops or request.stage not in (APPLICATION, CALLER)) and (hops := format_hops(request)):
        details.append(hops)
    details.append("; ".join(filter(None, [request.reason, *list_notes(request)])))
    lines = [ROW.format(*format_cells(request)), *(INDENT + each for each in details if each)]
    wrapper = textwrap.TextWrapper(max(width, MIN_WIDTH), subsequent_indent=INDENT + "  ", break_on_hyphens=False)
    return "\n".join(wrapper.fill(escape(line)) for line in lines)


def format_cells(request: RecordedRequest) -> tuple[str, str, str, str, str]:
    """Return the time, the outcome, the status, the duration, and the method with the path."""
    return (
        f"{datetime.fromtimestamp(request.at, UTC):%H:%M:%S}",
        request.outcome,
        str(request.status or NOTHING),
        format_duration(request.duration_s),
        f"{request.method} {request.path}".strip() or (NOTHING if request.status else "connection"),
    )


def format_caller(request: RecordedRequest) -> str:
    """Return the calling pod with its datacenter."""
    return _format_end(request.source, request.caller or request.caller_address)


def format_pod(request: RecordedRequest) -> str:
    """Return the serving pod with its datacenter."""
    return _format_end(request.destination, request.pod)


def format_hops(request: RecordedRequest) -> str:
    """Return the known proxies and gateways in their order, or an empty text."""
    hops = request.calling_proxy, request.source_gateway, request.destination_gateway, request.serving_proxy
    return f"via {', '.join(filter(None, hops))}" if any(hops) else ""


def list_notes(request: RecordedRequest) -> list[str]:
    """Return the trace ID and the weight of a sample, if the request has them."""
    notes = [f"trace {request.trace_id}"] if request.trace_id else []
    return [*notes, f"stands for {request.weight:,.0f} requests"] if round(request.weight) > 1 else notes


def get_port(request: RecordedRequest) -> int:
    """Return the Service's port."""
    return int(request.key.rpartition(".")[2])


def escape(text: str) -> str:
    """Return a text with visible codes for line breaks, control characters and marks that reorder text."""
    return "".join(each if each.isprintable() else f"\\u{ord(each):04x}" for each in text)


def requests_as_json(report: RequestReport) -> dict[str, Any]:
    """Return the report as data."""
    services = [
        {
            "service": each.service,
            "summary": each.summary,
            "traits": [asdict(trait) | {"field": JSON_NAMES.get(trait.field, trait.field)} for trait in each.traits],
        }
        for each in report.services
    ]
    return {
        "since_s": report.since_s,
        "services": services,
        "requests": [request_as_json(*each) for each in list_requests(report)],
        "missing": dict(report.missing),
    }


def request_as_json(service: str, request: RecordedRequest) -> dict[str, Any]:
    """Return a request as data. Unknown values are null."""
    texts = (
        *("source", "destination", "outcome", "method", "path", "status", "reason", "stage", "trace_id"),
        *("caller", "caller_address", "caller_node", "calling_proxy", "source_gateway"),
        *("destination_gateway", "serving_proxy", "pod", "node"),
    )
    return {
        "time": datetime.fromtimestamp(request.at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "service": service,
        "port": get_port(request),
        **{JSON_NAMES.get(name, name): getattr(request, name) or None for name in texts},
        "duration_ms": round(request.duration_s * 1e3, 3),
        "application_ms": None if request.application_s is None else round(request.application_s * 1e3, 3),
        "weight": round(request.weight, 3),
    }


def _format_end(datacenter: str, pod: str) -> str:
    return "/".join(filter(None, (datacenter, pod))) or "unknown"
