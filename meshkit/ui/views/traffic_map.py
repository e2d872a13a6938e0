"""Create the map of clouds, clusters, services and traffic."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby, permutations

from meshkit.base.platforms.catalog import get_title
from meshkit.report.formatting import count
from meshkit.report.html.components import scroll
from meshkit.report.html.markup import Markup, tag
from meshkit.services.expose.prices import CLOUDS
from meshkit.ui.links import KINDS, Link, create_links
from meshkit.ui.overview import Overview
from meshkit.ui.views.map_cards import create_card, describe
from meshkit.ui.views.map_layout import FACING, PADDING, Arrow, Layout, Pair, assign_lanes
from meshkit.ui.views.parts import heading, view
from meshkit.ui.views.traffic_table import list_flows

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
    cards = [create_card(seen, names, links.get((n, n), Link()), columns) for n, names in enumerate(groups)]
    layout = Layout(len(groups), max(height for _, height in cards), assign_lanes(wanted))
    picture = tag(
        "svg",
        _draw_clouds(seen, groups, layout),
        [tag("foreignObject", card, **layout.get_card(n)._asdict()) for n, (card, _) in enumerate(cards)],
        [
            _draw_arrow(layout.get_arrow((a, b)), links.get((a, b), Link()), groups[a], groups[b])
            for a, b in sorted(layout.lanes)
        ],
        viewBox=f"0 0 {layout.width:g} {layout.height:g}",
    )
    hidden = {"arrow": len(wanted) - len(layout.lanes), "cluster": len(neighbors[MAX_CARDS - 1 :])}
    notes = [f"{count(number, f'more {noun}')} not shown." for noun, number in hidden.items() if number]
    notes.append("Choose a cluster to see its services and paths.")
    legend = tag("p", [tag("span", text, class_=kind) for kind, text in LEGEND.items()], tag("small", " ".join(notes)))
    return tag(
        "section", scroll(picture, "map"), legend, id="map", class_="map facing" if len(groups) == FACING else "map"
    )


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


def _draw_arrow(arrow: Arrow, link: Link, sources: Sequence[str], destinations: Sequence[str]) -> Markup:
    first, second = describe(link)
    ends = [names[0] if len(names) == 1 else count(len(names), "cluster") for names in (sources, destinations)]
    pair = (sources[0], destinations[0]) if len(sources) == len(destinations) == 1 else min(link.broken, default=None)
    label = tag(
        "a",
        tag("b", first),
        tag("small", second),
        href=f"/path/{pair[0]}/{pair[1]}" if pair else None,
        title=f"{ends[0]} → {ends[1]}",
    )
    return tag(
        "g",
        tag("path", d=arrow.line, class_="line"),
        tag("path", d=arrow.head, class_="head"),
        tag("foreignObject", label, **arrow.label._asdict()),
        class_=f"arrow {link.kind}",
        data_key=f"{sources[0]} {destinations[0]}",
    )
