"""Create the table of the traffic of exposed Services."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.report import traffic
from meshkit.report.formatting import count
from meshkit.report.html.components import section, table
from meshkit.report.html.markup import Markup, tag
from meshkit.report.traffic_order import Group, is_failing, sort_flows
from meshkit.services.expose.flows import Flow
from meshkit.services.expose.pod.names import DRAINED, READY
from meshkit.ui.overview import Overview
from meshkit.ui.views.requests import get_link

MAX_FLOWS = 200
NUMBERS = range(traffic.COLUMNS.index("rate"), len(traffic.COLUMNS))


def list_flows(seen: Overview, flows: Sequence[Flow]) -> Markup | None:
    """Return a section with the table of ``meshkit traffic``, whose idle rows are folded."""
    ranks = seen.steady.ranks
    shown = sort_flows(flows, ranks)[:MAX_FLOWS]
    active = [flow for flow in shown if ranks[flow.key].group != Group.IDLE]
    more = tag("p", f"To list all {len(flows)} rows, run meshkit traffic.") if len(flows) > MAX_FLOWS else None
    return section("Traffic", _create_table(active), _fold(shown[len(active) :]), more)


def _fold(idle: Sequence[Flow]) -> Markup | None:
    if not idle:
        return None
    is_measured = all(flow.requests_per_second is not None for flow in idle)
    summary = count(len(idle), "idle row" if is_measured else "idle or unmeasured row")
    return tag("details", tag("summary", summary), _create_table(idle), class_="more", data_key="idle")


def _create_table(flows: Sequence[Flow]) -> Markup:
    return table(traffic.COLUMNS, [_create_row(flow) for flow in flows], NUMBERS, shown=len(flows))


def _create_row(flow: Flow) -> list[str]:
    cells = dict(zip(traffic.COLUMNS, traffic.format_flow(flow), strict=True))
    if flow.state not in (READY, DRAINED):
        cells["state"] = tag("b", cells["state"], class_="bad")
    for name, number in (("errors", flow.window.errors), ("abandoned", flow.window.abandoned)):
        if number and is_failing(flow):
            cells[name] = tag("b", cells[name], class_="bad")
    cells["service"] = tag("a", cells["service"], href=get_link(flow.service), title="Show failed and slow requests")
    return list(cells.values())
