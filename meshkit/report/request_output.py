"""Format recorded requests as text and as JSON."""

from __future__ import annotations

import textwrap
from collections import defaultdict
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from meshkit.report.formatting import NOTHING, format_duration, format_period
from meshkit.services.expose.requests.recorded_requests import APPLICATION, CALLER, RecordedRequest
from meshkit.services.expose.requests.request_listing import RequestReport, ServiceRequests

ROW = "{:<10}  {:<9}  {:<6}  {:<8}  {}"
HEADING = ROW.format("TIME (UTC)", "OUTCOME", "STATUS", "DURATION", "REQUEST")
INDENT = "    "
MIN_WIDTH = 60
JSON_NAMES = {"source": "from", "destination": "to"}


def describe(report: RequestReport) -> list[str]:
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


def as_json(report: RequestReport) -> dict[str, Any]:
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
