"""Create the map of clouds, clusters, services and traffic.

A card shows one cluster with its services, or a group with its clusters. The cards stand in a row, and the arrows
between them run in lanes: to the right above the cards, and to the left below. Labels are between two cards, where no
arrow turns. So no label covers a card, an arrow or another label. If the lanes don't suffice, the most important
arrows get them. All lengths are in the SVG's units.

In a narrow window, the picture's texts would be too small. So map.css shows a list instead, in which each card is
followed by its outgoing arrows.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby, permutations
from typing import NamedTuple

from meshkit.base.platforms.platform_catalog import get_title
from meshkit.report.formatting import count, format_duration, format_share
from meshkit.report.html.markup import Markup, scroll, tag
from meshkit.report.traffic_output import Group, format_rate, format_throughput, is_failing, sort_flows
from meshkit.services.expose.pod.proxy_names import BLOCKED, DRAINED, READY
from meshkit.services.expose.prices import CLOUDS
from meshkit.ui.cluster_readers import UNKNOWN
from meshkit.ui.live_overview import KINDS, Link, Overview, create_links, is_broken, is_busy
from meshkit.ui.views.traffic_views import list_flows
from meshkit.ui.views.view_parts import heading, view

MAX_CARDS = 6
FEW_CARDS = 3
TITLES = {"aws": "AWS", "azure": "Azure", "gcp": "Google Cloud"}
LEGEND = {
    "busy": "traffic",
    "idle": "reachable",
    "degraded": "errors, loss or delay",
    "broken": "broken",
    "unmeasured": "not measured",
}


def create_map(seen: Overview, focus: str = "") -> Markup:
    """Return the map of all clusters, or of one cluster and its most important neighbors."""
    neighbors = _find_neighbors(seen, focus) if focus else []
    groups = _group(seen, [focus, *neighbors[: MAX_CARDS - 1]] if focus else list(seen.clusters))
    numbers = {name: number for number, names in enumerate(groups) for name in names}
    links = create_links(list(seen.paths.values()), seen.flows, numbers)
    wanted = _choose_arrows(links, len(groups), numbers.get(focus))
    if len(groups) == 1:
        columns = MAX_CARDS
    elif len(groups) <= FEW_CARDS:
        columns = 2
    else:
        columns = 1
    cards = [_create_card(seen, names, links.get((n, n), Link()), columns) for n, names in enumerate(groups)]
    layout = Layout(len(groups), max(height for _, height in cards), assign_lanes(wanted))
    arrows = {pair: links.get(pair, Link()) for pair in sorted(layout.lanes)}
    picture = tag(
        "svg",
        _draw_clouds(seen, groups, layout),
        [tag("foreignObject", card, **layout.get_card(n)._asdict()) for n, (card, _) in enumerate(cards)],
        [_draw_arrow(layout.get_arrow((a, b)), link, groups[a], groups[b]) for (a, b), link in arrows.items()],
        viewBox=f"0 0 {layout.width:g} {layout.height:g}",
    )
    hidden = {"arrow": len(wanted) - len(layout.lanes), "cluster": len(neighbors[MAX_CARDS - 1 :])}
    notes = [f"{count(number, f'more {noun}')} not shown." for noun, number in hidden.items() if number]
    stack = _stack_cards(seen, groups, [card for card, _ in cards], arrows)
    kind = "map facing" if len(groups) == FACING else "map"
    return tag("section", scroll(picture, "map"), stack, _create_legend(notes), id="map", class_=kind)


def _create_legend(notes: Sequence[str]) -> Markup:
    advice = tag("small", " Choose a cluster to see its services and paths.", class_="live-only")
    keys = [tag("span", text, class_=kind) for kind, text in LEGEND.items()]
    return tag("p", keys, tag("small", " ".join(notes), advice))


def _stack_cards(
    seen: Overview, groups: Sequence[Sequence[str]], cards: Sequence[Markup], arrows: Mapping[Pair, Link]
) -> Markup:
    """Return the map for narrow windows."""
    items = []
    for number, (names, card) in enumerate(zip(groups, cards, strict=True)):
        outgoing = [_list_arrow(seen, link, names, groups[b]) for (a, b), link in arrows.items() if a == number]
        items.append(tag("div", tag("small", _get_cloud(seen, names[0])), card, outgoing, data_key=names[0]))
    return tag("div", items, class_="cards")


def _list_arrow(seen: Overview, link: Link, sources: Sequence[str], destinations: Sequence[str]) -> Markup:
    name = destinations[0]
    if len(destinations) > 1:
        name = f"{count(len(destinations), 'cluster')} in {_get_cloud(seen, name)}"
    label = _create_label(link, sources, destinations, tag("span", f"→ {name}"))
    return tag("div", label, class_=f"arrow {link.kind}", data_key=destinations[0])


def create_cluster_view(seen: Overview, name: str) -> Markup:
    """Return the view of one cluster's traffic. Raise KeyError if the cluster is unknown."""
    details = tag("a", "Cluster details", href=f"/cluster/{seen.clusters[name].name}", class_="button")
    flows = [flow for flow in seen.flows if name in (flow.source, flow.destination)]
    title = f"Traffic of {name}"
    return view(title, "/", heading(title, None, details), create_map(seen, name), list_flows(seen, flows))


def _get_cloud(seen: Overview, name: str) -> str:
    platform = seen.clusters[name].datacenter.platform
    return TITLES[CLOUDS[platform]] if platform in CLOUDS else get_title(platform)


def _group(seen: Overview, names: Sequence[str]) -> list[list[str]]:
    """Return the clusters of each card: one cluster, or if these don't fit, one region or one cloud."""
    keys = sorted((_get_cloud(seen, name), seen.clusters[name].region, name) for name in names)
    depth = next((depth for depth in (3, 2) if len({key[:depth] for key in keys}) <= MAX_CARDS), 1)
    return [[key[2] for key in group] for _, group in groupby(keys, lambda key: key[:depth])]


def _find_neighbors(seen: Overview, focus: str) -> list[str]:
    """Return the clusters that share traffic or a problem with a cluster, or else all. Important ones come first."""
    paths = [path for pair, path in seen.paths.items() if focus in pair and path.state not in ("ok", "unknown")]
    flows = [flow for flow in seen.flows if focus in (flow.source, flow.destination)]
    names = list(seen.clusters)
    links = create_links(paths, flows, {name: number for number, name in enumerate(names)})
    pairs = sorted(links, key=lambda pair: (KINDS.index(links[pair].kind), pair))
    found = dict.fromkeys(names[end] for pair in pairs for end in pair if names[end] != focus)
    return list(found) or [name for name in names if name != focus]


def _choose_arrows(links: Mapping[Pair, Link], cards: int, focus: int | None) -> list[Pair]:
    """Return the pairs to draw, the most important first. With many cards, the matrix shows the unused paths."""
    found = {pair: links.get(pair, Link()) for pair in permutations(range(cards), 2) if focus in (None, *pair)}
    if cards > FEW_CARDS and any(link.flows for link in found.values()):
        found = {pair: link for pair, link in found.items() if link.flows or link.kind in ("broken", "degraded")}
    return sorted(found, key=lambda pair: (KINDS.index(found[pair].kind), abs(pair[0] - pair[1]), pair))


def _draw_clouds(seen: Overview, groups: Sequence[Sequence[str]], layout: Layout) -> Iterator[Markup]:
    for title, found in groupby(range(len(groups)), lambda number: _get_cloud(seen, groups[number][0])):
        numbers = list(found)
        box = layout.get_cloud(numbers[0], numbers[-1])
        text = tag("text", title, x=box.x + PADDING + 2, y=box.y + 2 * PADDING)
        yield tag("g", tag("rect", rx=12, **box._asdict()), text, class_="cloud")


def _create_label(link: Link, sources: Sequence[str], destinations: Sequence[str], *before: Markup) -> Markup:
    first, second = describe_link(link)
    ends = [names[0] if len(names) == 1 else count(len(names), "cluster") for names in (sources, destinations)]
    pair = (sources[0], destinations[0]) if len(sources) == len(destinations) == 1 else min(link.broken, default=None)
    return tag(
        "a",
        before,
        tag("b", first),
        tag("small", second),
        href=f"/path/{pair[0]}/{pair[1]}" if pair else None,
        title=f"{ends[0]} → {ends[1]}",
    )


def _draw_arrow(arrow: Arrow, link: Link, sources: Sequence[str], destinations: Sequence[str]) -> Markup:
    return tag(
        "g",
        tag("path", d=arrow.line, class_="line"),
        tag("path", d=arrow.head, class_="head"),
        tag("foreignObject", _create_label(link, sources, destinations), **arrow.label._asdict()),
        class_=f"arrow {link.kind}",
        data_key=f"{sources[0]} {destinations[0]}",
    )


# The height of a card without rows and of a row, as in map.css, and the limits of rows.
FRAME = 88
ROW = 26
MAX_SERVICES = 6
MAX_ROWS = 12

MARKS = {"broken": "✘", "degraded": "!", "unmeasured": "?", "drained": "‖", "denied": "⊘", "served": "●", "called": "○"}
"""The signs of rows, the most important first."""

Row = tuple[str, str, str]
"""A key of ``MARKS``, a name and a note."""


def describe_link(link: Link) -> tuple[str, str]:
    """Return the two lines of a link's label."""
    rtt = f"{format_duration(link.rtt_s)} round trip" if link.rtt_s else ""
    traffic = link.traffic
    if link.kind == "unmeasured" or link.is_blocked:
        return BLOCKED if link.is_blocked else "not measured", rtt
    if link.broken:
        return _describe_broken(link)
    mark = "! " if link.kind == "degraded" else ""
    if traffic and is_busy(traffic) and (traffic.window.requests or traffic.window.abandoned):
        latency = format_duration(traffic.median_s or link.rtt_s)
        return mark + _format_rate(link), f"{latency} · {format_share(traffic.window.lost_share)} errors"
    if traffic and is_busy(traffic):
        return mark + _format_rate(link), rtt
    if mark:
        return "! loss" if any(path.state == "lossy" for path in link.paths) else "! slow", rtt
    return _format_rate(link) or "probes pass", rtt


def _create_card(seen: Overview, names: Sequence[str], inside: Link, columns: int) -> tuple[Markup, int]:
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
    is_quiet = inside.kind in ("idle", "unmeasured") and not inside.is_blocked
    text = "" if is_quiet else f"inside: {' · '.join(filter(None, describe_link(inside)))}"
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
    if traffic and traffic.is_blocked:
        return ""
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
    states = defaultdict[str, set[str]](set)
    for flow in called:
        states[flow.service].add(flow.state)
    return rows + [_describe_import(service, states[service]) for service in sorted(states)]


def _describe_import(service: str, states: set[str]) -> Row:
    if READY in states:
        return "called", service, "imported"
    return ("denied", service, "denied") if states == {BLOCKED} else ("broken", service, "unavailable")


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


Pair = tuple[int, int]

WIDTH = 1360
MARGIN = 12
PADDING = 10
TITLE = 28
LANE = 42
MAX_LANES = 5
PORT = 13
CORNER = 10
HEAD = 10
LABEL_WIDTH = 136
LABEL_HEIGHT = 38
FACING = 2
"""The number of cards that face each other, with straight arrows between them."""


class Box(NamedTuple):
    """A rectangle, with the names of SVG's attributes."""

    x: float
    y: float
    width: float
    height: float


class Arrow(NamedTuple):
    """The SVG paths of an arrow's line and head, and the place of its label."""

    line: str
    head: str
    label: Box


def assign_lanes(pairs: Sequence[Pair]) -> dict[Pair, int]:
    """Return the lanes of as many arrows as fit, counted from the cards. Earlier pairs have priority."""
    lanes: dict[Pair, int] = {}
    for pair in pairs:
        tried: dict[Pair, int] = {}
        for each in sorted([*lanes, pair], key=lambda each: (abs(each[0] - each[1]), each)):
            taken = {lane for other, lane in tried.items() if _has_overlap(each, other)}
            tried[each] = min(set(range(1, len(taken) + 2)) - taken)
        if max(tried.values()) <= MAX_LANES:
            lanes = tried
    return lanes


@dataclass(frozen=True)
class Layout:
    """The geometry of a map with ``count`` cards."""

    count: int
    card_height: float
    lanes: dict[Pair, int]

    @property
    def width(self) -> float:
        """Return the width of the whole map. Fewer units make two cards appear larger."""
        return WIDTH * 0.75 if self.count == FACING else WIDTH

    @property
    def height(self) -> float:
        """Return the height of the whole map."""
        return self.get_card(0).y + self.card_height + self._get_space(is_above=False) + PADDING + MARGIN

    def get_card(self, number: int) -> Box:
        """Return the place of a card."""
        inner = self.width - 2 * (MARGIN + PADDING)
        gap = inner / 3 if self.count == FACING else 3 * PADDING
        width = (inner - gap * (self.count - 1)) / self.count
        top = MARGIN + TITLE + self._get_space(is_above=True)
        return Box(MARGIN + PADDING + number * (width + gap), top, width, self.card_height)

    def get_cloud(self, first: int, last: int) -> Box:
        """Return the area behind the cards of one cloud."""
        left = self.get_card(first)
        right = self.get_card(last)
        return Box(
            x=left.x - PADDING,
            y=MARGIN,
            width=right.x + right.width - left.x + 2 * PADDING,
            height=self.height - 2 * MARGIN,
        )

    def get_arrow(self, pair: Pair) -> Arrow:
        """Return the arrow from one card to another."""
        way = 1 if pair[0] < pair[1] else -1
        card = self.get_card(pair[0])
        label_x = (card.x + self.get_card(pair[0] + way).x + card.width - LABEL_WIDTH) / 2
        if self.count == FACING:
            y = card.y + card.height / 2 - way * LANE * 0.7
            start = card.x + card.width if way > 0 else card.x
            end = self.width / 2
            end += end - start
            line = f"M{start:g} {y:g}H{end - way * HEAD:g}"
            head = f"M{end:g} {y:g}l{-way * HEAD} -6v12z"
        else:
            edge = card.y if way > 0 else card.y + card.height
            y = edge - way * (self.lanes[pair] * LANE - PADDING)
            turn = way * CORNER
            start = self._get_port(pair, 0, way)
            end = self._get_port(pair, 1, -way)
            line = (
                f"M{start:g} {edge:g}V{y + turn:g}q0 {-turn} {turn} {-turn}"
                f"H{end - turn:g}q{turn} 0 {turn} {turn}V{edge - way * HEAD:g}"
            )
            head = f"M{end:g} {edge:g}l-6 {-way * HEAD}h12z"
        return Arrow(line, head, Box(label_x, y - LABEL_HEIGHT / 2, LABEL_WIDTH, LABEL_HEIGHT))

    def _get_port(self, pair: Pair, end: int, side: int) -> float:
        """Return where an arrow meets a card. Outer lanes end nearer to the center, so that they cross fewer arrows."""
        shared = sorted(
            lane for each, lane in self.lanes.items() if each[end] == pair[end] and _has_overlap(each, pair)
        )
        card = self.get_card(pair[end])
        step = min(PORT * card.width / 190, (card.width + 2 * PADDING - LABEL_WIDTH) / 2 / len(shared))
        return card.x + card.width / 2 + side * step * (len(shared) - shared.index(self.lanes[pair]) - 0.3)

    def _get_space(self, *, is_above: bool) -> float:
        lanes = [lane for (a, b), lane in self.lanes.items() if (a < b) == is_above]
        return max(lanes) * LANE + PADDING if lanes and self.count != FACING else 0


def _has_overlap(one: Pair, other: Pair) -> bool:
    return (one[0] < one[1]) == (other[0] < other[1]) and min(one) < max(other) and min(other) < max(one)
