"""Draw the latency of each layer of a link as bars with a common scale."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.probes.evaluation.layers import LAYERS, MESH, NETWORK, Link
from meshkit.report.formatting import format_difference, format_duration, format_share
from meshkit.report.html.markup import Content, Markup, tag
from meshkit.report.probes.tables import BROKEN

Bar = tuple[str, float, float]
"""A bar's CSS class, start in seconds and length in seconds."""


def layers(link: Link) -> Markup:
    """Return a table with the latency of each layer of a link, as bars and as text."""
    rows = list(_rows(link))
    longest = max((begin + length for _, _, bars, _ in rows for _, begin, length in bars), default=0.0) or 1.0
    body = [
        tag("tr", tag("th", name, scope="row", title=title), tag("td", _draw(bars, longest)), tag("td", text))
        for name, title, bars, text in rows
    ]
    return tag("table", tag("caption", "latency by layer"), tag("tbody", body), class_="layers")


def _rows(link: Link) -> Iterator[tuple[str, str, Sequence[Bar], Content]]:
    if link.floor_s is not None:
        text = format_duration(link.floor_s)
        yield "light in fiber", "minimum possible round-trip time", [("light", 0, link.floor_s)], text
    for name, title in LAYERS.items():
        if name in link.layers:
            yield name, title, *_layer(link, name)
    if link.setup_s is not None:
        title = "time until the first response to a new stream through the mesh"
        yield "first response", title, [("base", 0, link.setup_s)], format_duration(link.setup_s)


def _layer(link: Link, name: str) -> tuple[Sequence[Bar], Content]:
    summary = link.layers[name]
    median = link.layers[name].median_s
    if not summary.sent:
        return [], "not probed"
    if summary.is_down:
        why = "" if name == link.broken else f", needs {link.broken}"
        return [], tag("span", f"{BROKEN} {summary.main_reason}{why}", class_="bad")
    loss = f", loss {format_share(summary.loss)}" if summary.failed else ""
    if median is None:
        return [], f"ok{loss}"
    if name == MESH and link.network_s is not None and link.mesh_adds_s is not None:
        bars = [("base", 0, link.network_s), ("adds", link.network_s, max(link.mesh_adds_s, 0.0))]
        return bars, f"{format_difference(link.mesh_adds_s)}{loss}"
    ratio = f", {median / link.floor_s:.1f} × light" if name == NETWORK and link.floor_s else ""  # noqa: RUF001
    return [("own" if name == NETWORK else "base", 0, median)], f"{format_duration(median)}{ratio}{loss}"


def _draw(bars: Sequence[Bar], longest: float) -> Markup:
    drawn = [
        tag("rect", class_=kind, x=1000 * begin / longest, width=max(1000 * length / longest, 1.0), height=10)
        for kind, begin, length in bars
    ]
    return tag("svg", drawn, viewBox="0 0 1000 10", preserveAspectRatio="none", aria_hidden="true")
