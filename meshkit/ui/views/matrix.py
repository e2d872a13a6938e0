"""Create the matrix with the latency between all datacenters, or between groups of datacenters."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median

from meshkit.diagnosis.health.paths import Path
from meshkit.report.formatting import NOTHING, count, format_duration, format_share
from meshkit.report.html.components import scroll
from meshkit.report.html.markup import Content, Markup, tag
from meshkit.report.html.matrix import legend
from meshkit.report.html.scale import Scale, format_milliseconds
from meshkit.ui.overview import WORST_FIRST, Overview
from meshkit.ui.views.parts import clock, heading, view

SIGNS = {"down": "✘", "lossy": "!", "slow": "!", "unknown": "?", "ok": "✔"}
DENSE = 13
"""The minimum number of columns for which the cells contain no charts."""

Groups = Mapping[str, Sequence[str]]
"""The datacenters in each row or column, by the name of the row or column."""


def group_view(seen: Overview, row: str, column: str) -> Markup:
    """Return the view of the latency between two groups. ``row`` and ``column`` can also name single clusters."""
    rows = seen.groups.get(row) or (seen.clusters[row].name,)
    columns = seen.groups.get(column) or (seen.clusters[column].name,)
    title = f"{row} → {column}"
    return view(title, "/", heading(title), matrix(seen, ungroup(rows), ungroup(columns)))


def ungroup(names: Sequence[str]) -> Groups:
    """Return a group for each datacenter."""
    return {name: (name,) for name in names}


def matrix(seen: Overview, rows: Groups, columns: Groups) -> Markup:
    """Return a table with the latency from the datacenters in rows to those in columns."""
    scale = Scale.over(path.median_s for path in seen.paths.values() if path.median_s)
    head = tag(
        "tr", tag("td", tag("small", "from ↓ to →")), [_name(seen, *each, scope="col") for each in columns.items()]
    )
    body = [
        tag("tr", _name(seen, *row, scope="row"), [_cell(seen, row, each, scale) for each in columns.items()])
        for row in rows.items()
    ]
    kind = "heat live dense" if len(columns) >= DENSE else "heat live"
    table = tag("table", tag("thead", head), tag("tbody", body), class_=kind)
    keys = legend(scale, "probes fail", "some probes fail, or latency is higher than usual")
    return tag("div", scroll(table, "latency matrix"), keys)


def _name(seen: Overview, name: str, members: Sequence[str], scope: str) -> Markup:
    if len(members) == 1:
        link = f"/cluster/{members[0]}"
        below = seen.clusters[members[0]].region
    else:
        link = f"/paths/{name}/{name}"
        below = count(len(members), "cluster")
    is_group_column = scope == "col" and len(members) > 1  # its row has the number
    small = tag("small", below) if below and not is_group_column else None
    return tag("th", tag("a", name, href=link), small, scope=scope, title=name)


def _cell(seen: Overview, row: tuple[str, Sequence[str]], column: tuple[str, Sequence[str]], scale: Scale) -> Markup:
    row_title, sources = row
    column_title, destinations = column
    pairs = [(source, destination) for source in sources for destination in destinations]
    paths = [seen.paths[pair] for pair in pairs if pair in seen.paths]
    if not paths:
        return tag("td", None if row == column else NOTHING, class_="none")
    if len(pairs) == 1:
        return _path_cell(seen, paths[0], scale)
    return _group_cell(seen, paths, (row_title, column_title), scale)


def _path_cell(seen: Overview, path: Path, scale: Scale) -> Markup:
    kind = ""
    value = format_milliseconds(path.median_s)
    sign = SIGNS[path.state]
    below = ""
    if path.median_s:
        kind = f"h{scale.step(path.median_s)}"
    if path.state == "down":
        kind = "down"
        value = sign
        sign = ""
        below = f"{path.layer} {clock(path.since)}"
    elif path.state == "unknown":
        kind = "stale"
        below = f"as of {clock(path.at)}"
    elif path.state == "lossy":
        kind = f"{kind} lossy"
        below = f"{format_share(path.loss)} failed"
    elif path.state == "slow":
        kind = f"{kind} lossy"
        below = f"usual {format_milliseconds(path.usual_s)}"
    chart = _chart(seen, [path]) if len(seen.clusters) < DENSE else None  # with more, few paths have a history
    detail = tag("small", sign, tag("span", f" {below}")) if below else chart
    label = f"{path.source} to {path.destination}: {path.state}, {below or format_duration(path.median_s)}"
    return _linked_cell(kind, [tag("b", value), detail], f"/path/{path.source}/{path.destination}", label)


def _chart(seen: Overview, paths: Sequence[Path]) -> Markup:
    """Return the chart of the first path that has a history, unless the matrix has too many columns."""
    found = ((seen.clusters[path.source].history.value or {}).get(path.destination) for path in paths)
    chart = next((history.chart for history in found if history), None) if len(seen.groups) < DENSE else None
    return tag("span", chart, class_="spark")


def _group_cell(seen: Overview, paths: Sequence[Path], names: tuple[str, str], scale: Scale) -> Markup:
    """Return a cell with the number of paths in the worst state, or with the median latency if all paths work."""
    worst = min((path.state for path in paths), key=WORST_FIRST.index)
    bad = sum(path.state == worst for path in paths)
    known = [path.median_s for path in paths if path.median_s]
    middle = median(known) if known else None
    kind = f"h{scale.step(middle)}" if middle else ""
    below = ""
    value = format_milliseconds(middle)
    if worst != "ok":
        kind = {"down": "down", "unknown": "stale count"}.get(worst, f"{kind} lossy count")
        value = f"{SIGNS[worst]} {bad}"
        below = f"of {len(paths)}"
    label = f"{names[0]} to {names[1]}: {bad} of {len(paths)} {worst}, median {format_duration(middle)}"
    detail = tag("small", below) if below else _chart(seen, paths)
    return _linked_cell(kind, [tag("b", value), detail], f"/paths/{names[0]}/{names[1]}", label)


def _linked_cell(kind: str, content: Content, link: str, label: str) -> Markup:
    return tag("td", tag("a", content, href=link, title=label, aria_label=label), class_=kind)
