"""Convert a probe report to a matrix with a row for each source and a column for each destination."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.probes.evaluation.layers import Link
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line
from meshkit.report.formatting import COLUMN_GAP, NOTHING, format_duration, format_share
from meshkit.report.probes.tables import BROKEN, choose_main, mark_agent

CORNER = "FROM \\ TO"
LEGEND = "median round-trip time; ! some probes failed or lost a packet, ✘ all failed, ? no results"


def as_matrix(report: ProbeReport, width: int) -> Iterator[str]:
    """Yield the lines of the matrix. Columns that don't fit into ``width`` characters continue in another block."""
    cells = {(link.source, link.destination): _describe(link) for link in report.links}
    sources = sorted({source for source, _ in cells} | report.missing.keys())
    destinations = sorted({destination for _, destination in cells} | report.missing.keys())
    first = _align([CORNER, *(mark_agent(name, report) for name in sources)])
    block = first
    for there in destinations:
        unknown = {here: "?" for here in sources if here != there and report.missing.keys() & {here, there}}
        texts = [cells.get((here, there)) or unknown.get(here, NOTHING) for here in sources]
        column = _align([format_one_line(there), *texts])
        if block is not first and len(block[0] + COLUMN_GAP + column[0]) > width:
            yield from map(str.rstrip, [*block, ""])
            block = first
        block = [line + COLUMN_GAP + cell for line, cell in zip(block, column, strict=True)]
    yield from map(str.rstrip, block)
    yield LEGEND


def _align(texts: list[str]) -> list[str]:
    width = max(map(len, texts))
    return [text.ljust(width) for text in texts]


def _describe(link: Link) -> str:
    """Return the latency of the highest layer and the highest loss, or what is broken."""
    main = choose_main(link.layers.values())
    if link.broken:
        return f"{BROKEN} {link.broken if len(link.layers) > 1 else format_one_line(main.main_reason)}"
    if not main.sent:
        return "?"
    loss = max(summary.loss or 0.0 for summary in link.layers.values())
    return format_duration(main.median_s) + (f" ! {format_share(loss)}" if loss else "")
