"""Create the map's cards: one cluster with its services, or a group with its clusters."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

from meshkit.report.formatting import count, format_duration, format_share
from meshkit.report.html.markup import Markup, tag
from meshkit.report.traffic import format_rate, format_throughput
from meshkit.report.traffic_order import Group, is_failing, sort_flows
from meshkit.services.expose.pod.names import DRAINED, READY
from meshkit.ui.links import Link, is_broken, is_busy
from meshkit.ui.overview import Overview
from meshkit.ui.traffic import UNKNOWN

# The height of a card without rows and of a row, as in map.css, and the limits of rows.
FRAME = 88
ROW = 26
MAX_SERVICES = 6
MAX_ROWS = 12

MARKS = {"broken": "✘", "degraded": "!", "unmeasured": "?", "drained": "‖", "served": "●", "called": "○"}
"""The signs of rows, the most important first."""

Row = tuple[str, str, str]
"""A key of ``MARKS``, a name and a note."""


def describe(link: Link) -> tuple[str, str]:
    """Return the two lines of a link's label."""
    rtt = f"{format_duration(link.rtt_s)} round trip" if link.rtt_s else ""
    traffic = link.traffic
    if link.kind == "unmeasured":
        return "not measured", ""
    if link.broken:
        return _describe_broken(link)
    mark = "! " if link.kind == "degraded" else ""
    if traffic and (traffic.window.requests or traffic.window.abandoned):
        latency = format_duration(traffic.median_s or link.rtt_s)
        return mark + _format_rate(link), f"{latency} · {format_share(traffic.window.lost_share)} errors"
    if traffic and is_busy(traffic):
        return mark + _format_rate(link), rtt
    if mark:
        return "! probes lost" if any(path.state == "lossy" for path in link.paths) else "! slow", rtt
    return _format_rate(link) or "probes pass", rtt


def create_card(seen: Overview, names: Sequence[str], inside: Link, columns: int) -> tuple[Markup, int]:
    """Return a card and its height. ``inside`` is the traffic within the card, and ``columns`` is for groups."""
    regions = {seen.clusters[name].region for name in names} - {""}
    region = count(len(regions), "region") if len(regions) > 1 else "".join(regions)
    faulty = _find_faulty(seen)
    if len(names) == 1:
        kind, name, note = _describe_cluster(seen, names[0], faulty)
        badge = None if kind in ("served", "called") else tag("em", f"{MARKS[kind]} {note}")
        title = tag("a", name, href=f"/map/{name}", title=name)
        columns = 1
        rows = _create_rows(_list_services(seen, name), MAX_SERVICES, "", _list_active(seen, name))
    else:
        kind = ""
        badge = None
        title = tag("b", count(len(names), "cluster"))
        served = ", ".join(sorted({service for name in names for service in seen.services[name]}))
        region = " · ".join(filter(None, (region, served)))
        rows = _create_rows([_describe_cluster(seen, name, faulty) for name in names], MAX_ROWS * columns, "/map/")
    text = "" if inside.kind in ("idle", "unmeasured") else f"inside: {' · '.join(filter(None, describe(inside)))}"
    traffic = seen.clusters[names[0]].traffic.value
    empty = "no exposed Services" if traffic and not traffic.missing else "services not read"
    card = tag(
        "div",
        title,
        tag("p", tag("span", region, title=region), badge),
        tag("ul", rows or tag("li", tag("small", empty)), class_=f"columns-{columns}"),
        tag("small", text, title=text, class_=inside.kind),
        class_=f"node {kind}",
    )
    return card, FRAME + ROW * max(1, math.ceil(len(rows) / columns))


def _describe_broken(link: Link) -> tuple[str, str]:
    pairs = {(p.source, p.destination) for p in link.paths} | {(f.source, f.destination) for f in link.flows}
    if len(pairs) > 1:
        return f"✘ {len(link.broken)}/{len(pairs)} broken", _format_rate(link)
    states = [flow.state for flow in link.flows if is_broken(flow)]
    if 0 < len(states) < len(link.flows):
        return f"✘ {len(states)}/{len(link.flows)} ports fail", _format_rate(link)
    return "✘ broken", states[0] if states else "probes fail"


def _format_rate(link: Link) -> str:
    traffic = link.traffic
    if not traffic or traffic.requests_per_second is None:
        return "counting" if traffic else ""
    if traffic.window.requests:
        is_tcp = all(flow.protocol == "tcp" for flow in link.flows if flow.window.requests)
        return format_rate(traffic.requests_per_second, is_tcp=is_tcp)
    rate = (traffic.sent_bytes_per_second or 0) + (traffic.received_bytes_per_second or 0)
    return format_throughput(rate) if rate else "no requests"


def _find_faulty(seen: Overview) -> set[str]:
    """Return the end of each broken path that has more broken paths, so that one lost cluster doesn't mark all."""
    ends = Counter(name for pair in seen.broken for name in pair)
    return {name for pair in seen.broken for name in pair if ends[name] == max(ends[each] for each in pair)}


def _describe_cluster(seen: Overview, name: str, faulty: set[str]) -> Row:
    states = set(seen.services[name].values())
    part = seen.clusters[name].state
    notes = (
        (states == {DRAINED}, "drained", "drained"),
        (states - {READY, DRAINED, UNKNOWN}, "broken" if name in faulty else "degraded", "not ready"),
        (name in faulty, "broken", "path broken"),
        (part.error or part.is_outdated(seen.now), "unmeasured", "no data"),
        (DRAINED in states, "drained", "partly drained"),
        (states, "served", ""),
    )
    return next(((kind, name, note) for applies, kind, note in notes if applies), ("called", name, ""))


def _list_services(seen: Overview, name: str) -> list[Row]:
    kinds = {READY: "served", DRAINED: "drained", UNKNOWN: "unmeasured"}
    rows = []
    incoming = [flow for flow in seen.flows if flow.destination == name]
    for service, own in sorted(seen.services[name].items()):
        flows = [flow for flow in incoming if flow.service == service]
        state = flows[0].state if own == READY and flows and all(map(is_broken, flows)) else own
        rate = _format_rate(Link((), flows))
        shares = [flow.window.lost_share or 0 for flow in flows if is_failing(flow)]
        if state == READY and shares:
            rows.append(("degraded", service, f"{format_share(max(shares))} errors"))
        else:
            rows.append((kinds.get(state, "broken"), service, rate if state == READY and rate else state))
    called = [flow for flow in seen.flows if flow.source == name and flow.service not in seen.services[name]]
    ready = {flow.service for flow in called if flow.state == READY}
    return rows + [
        ("called", service, "imported") if service in ready else ("broken", service, "unavailable")
        for service in sorted({flow.service for flow in called})
    ]


def _list_active(seen: Overview, name: str) -> list[str]:
    """Return the broken and busy services that a cluster serves or calls, in the order of the table."""
    ranks = seen.steady.ranks
    own = [flow for flow in seen.flows if name in (flow.source, flow.destination)]
    active = [flow for flow in own if ranks[flow.key].group != Group.IDLE]
    return list(dict.fromkeys(flow.service for flow in sort_flows(active, ranks)))


def _create_rows(rows: Sequence[Row], most: int, prefix: str, active: Sequence[str] = ()) -> list[Markup]:
    """Return the rows in their order. ``prefix`` makes them links.

    If there are too many, keep the broken ones, then the first names of ``active``, and then the most important signs.
    """
    places = {name: place for place, name in enumerate(active)}

    def rank(row: Row) -> tuple[bool, int, int]:
        kind, name, _ = row
        return kind != "broken", places.get(name, len(places)), list(MARKS).index(kind)

    shown = rows if len(rows) <= most else sorted(rows, key=rank)[: most - 1]
    items = [
        tag(
            "li",
            tag("i", MARKS[kind], aria_hidden="true"),
            tag("a", name, href=prefix + name) if prefix else tag("span", name),
            tag("small", note),
            class_=kind,
            title=f"{name}: {note}" if note else name,
            data_key=name,
        )
        for kind, name, note in rows
        if (kind, name, note) in shown
    ]
    return items if shown is rows else [*items, tag("li", tag("small", f"and {len(rows) - len(shown)} more"))]
