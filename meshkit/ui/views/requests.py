"""Create the view of a Service's failed, abandoned and slow requests."""

from __future__ import annotations

from urllib.parse import quote

from meshkit.report import traffic_requests as report
from meshkit.report.html.components import section, sign, table
from meshkit.report.html.markup import Content, Markup, tag
from meshkit.services.expose.pod.names import EXPORT_SEPARATOR
from meshkit.services.expose.requests.listing import RequestReport
from meshkit.services.expose.requests.model import SLOW, RecordedRequest
from meshkit.ui.views.parts import fix, heading, view

PERIODS = {"1m": 60.0, "5m": 300.0, "15m": 900.0, "1h": 3600.0}
COLUMNS = ("time (UTC)", "outcome", "status", "duration", "request", "caller", "serving pod", "reason")
MAX_ROWS = 100


def get_link(service: str) -> str:
    """Return the path of a Service's view."""
    return f"/requests/{quote(service, safe='')}"


def requests(service: str, period: str, found: RequestReport | str) -> Markup:
    """Return the view. ``found`` is a text while the requests aren't available."""
    name, _, namespace = service.partition(EXPORT_SEPARATOR)
    title = f"Requests to {namespace}/{name}" if namespace else f"Requests to {name}"
    choices = [
        tag("a", name, href=f"{get_link(service)}?since={name}", aria_current="page" if name == period else "")
        for name in PERIODS
    ]
    content: Content
    if isinstance(found, str):
        content = tag("p", found, class_="card notice")
    else:
        rows = [_create_row(request) for _, request in reversed(report.list_requests(found)[-MAX_ROWS:])]
        more = _show_command(found.services[0].service, period) if rows else None
        content = [_summarize(found), section("Newest requests", table(COLUMNS, rows), more)]
    text = "The proxies of all clusters record failed, abandoned and slow requests."
    return view(title, "/", heading(title, text), tag("nav", choices, class_="periods"), content, kind="requests")


def _show_command(service: str, period: str) -> Markup | None:
    return fix(f"List all recorded requests: meshkit traffic {service} --requests --since {period} --output json")


def _summarize(found: RequestReport) -> Markup:
    has_requests = any(each.requests for each in found.services)
    summaries = [tag("p", tag("b", line) if has_requests else line) for line in report.describe(found)]
    missing = [tag("p", sign("?"), f" {line}") for line in report.describe_missing(found)]
    return tag("div", summaries, missing, [fix(hint) for hint in found.hints], class_="card found")


def _create_row(request: RecordedRequest) -> list[Content]:
    time, outcome, status, duration, target = report.format_cells(request)
    return [
        time,
        tag("b", outcome, class_="warn" if request.outcome == SLOW else "bad"),
        status,
        duration,
        _create_cell(target, f"port {report.get_port(request)}", *report.list_notes(request)),
        _create_cell(report.format_caller(request), request.caller_node and f"node {request.caller_node}"),
        _create_cell(report.format_pod(request), request.node and f"node {request.node}"),
        _create_cell(request.reason, report.format_hops(request)),
    ]


def _create_cell(text: str, *notes: str) -> Content:
    return [report.escape(text), *(tag("small", report.escape(each)) for each in notes if each)]
