"""Convert a probe report to tables for the terminal.

The table of series has every measurement, and the table of links compares the layers between two datacenters. The
matrix has a row for each source and a column for each destination, and shows only a pair's most important series.
With an objective, a further table has the error budgets.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, Link
from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line
from meshkit.report.formatting import (
    COLUMN_GAP,
    NOTHING,
    Table,
    format_difference,
    format_duration,
    format_error,
    format_interval,
    format_period,
    format_share,
)

COLUMNS = (
    "from",
    "to",
    "service",
    "probe",
    "sent",
    "loss",
    "likely loss",
    "p50",
    "p90",
    "p99",
    "jitter",
    "timed by",
    "precision",
)
QUANTILES = {"p50": 0.5, "p90": 0.9, "p99": 0.99}
UNHEALTHY = "*"
"""Mark of unhealthy agents."""
BROKEN = "✘"


def as_tables(report: ProbeReport, *, links: bool) -> Iterator[Table]:
    """Yield the table of series and, if requested, the table of links."""
    yield COLUMNS, [_row(summary, report) for summary in report.summaries.values()]
    if links and report.links and (report.federation or report.floors):  # a single layer would repeat the first table
        rows = [
            (format_one_line(link.source), format_one_line(link.destination), describe_layers(link), _floor(link))
            for link in report.links
        ]
        yield ("from", "to", "layers", "floor"), rows


def choose_main(summaries: Iterable[Summary]) -> Summary:
    """Return a pair's most important series: the highest layer, then the highest loss, then the highest latency."""
    layers = list(LAYERS)

    def weight(summary: Summary) -> tuple[int, float, float]:
        probe = summary.series.probe
        return layers.index(probe) if probe in LAYERS else -1, summary.loss or 0.0, summary.median_s or 0.0

    return max(summaries, key=weight)


def mark_agent(name: str, report: ProbeReport) -> str:
    """Return an agent's name, with a mark if it is unhealthy."""
    return format_one_line(name) + (UNHEALTHY if name in report.unhealthy else "")


def describe_layers(link: Link) -> str:
    """Return a link's results by layer, such as ``network 70.4 ms, gateway ok, mesh +1.9 ms (setup 215 ms)``."""
    return ", ".join(_describe_layer(link, name) for name in LAYERS if name in link.layers)


def get_clock(summary: Summary) -> str:
    """Return the clock that measured the latency, or "phases" if the latency is the sum of all phases."""
    if summary.latency_of == "rtt":
        return summary.rtt_source or "user"
    return "phases" if summary.latency_of else NOTHING


def _describe_layer(link: Link, name: str) -> str:
    summary = link.layers[name]
    if not summary.sent:
        return f"{name} not probed"
    if summary.is_down:
        sign = f"{BROKEN} " if name == link.broken else ""
        return f"{sign}{name} {format_one_line(summary.main_reason)}"
    loss = f" (loss {format_share(summary.loss)})" if summary.failed else ""
    if name == MESH and link.mesh_adds_s is not None:
        setup = f" (setup {format_duration(link.setup_s)})" if link.setup_s is not None else ""
        return f"{name} {format_difference(link.mesh_adds_s)}{setup}{loss}"
    if name in (MESH, NETWORK) or (name == GATEWAY and summary.rtt.count):
        return f"{name} {format_duration(summary.median_s)}{loss}"
    return f"{name} ok{loss}"


def _floor(link: Link) -> str:
    """Return a link's minimum possible round-trip time as text."""
    if link.floor_s is None:
        return NOTHING
    return f"light in fiber {link.floor_s * 1e3:.{0 if link.floor_s >= 0.01 else 1}f} ms"  # noqa: PLR2004, 10 ms


def _row(summary: Summary, report: ProbeReport) -> tuple[str, ...]:
    series = summary.series
    refused = summary.series in report.refused
    return (
        mark_agent(series.source, report),
        *map(format_one_line, (series.destination, series.service, series.probe)),
        str(summary.sent),
        REFUSED if refused else format_share(summary.loss),
        format_interval(*summary.loss_interval) if summary.sent and not refused else NOTHING,
        *(format_duration(summary.latency.quantile(q)) for q in QUANTILES.values()),
        format_duration(summary.jitter_s),
        get_clock(summary),
        format_error(summary.rtt_error_s if summary.latency_of == "rtt" else 0.0),
    )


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


BUDGET_COLUMNS = ("from", "to", "probe", "availability", "failed", "budget left", "not measured")
_STEPS = 100_000


def as_budget_table(report: ProbeReport) -> Table:
    """Return a row for each series."""
    rows = [
        (
            *map(format_one_line, (each.series.source, each.series.target, each.series.probe)),
            format_availability(each),
            f"{each.failed:,} of {each.counted:,}",
            _format_remaining(each),
            f"{format_period(each.unmeasured_s)} of {format_period(report.period_s)}",
        )
        for each in report.budgets
    ]
    return BUDGET_COLUMNS, rows


def _format_remaining(budget: Budget) -> str:
    if budget.remaining is None:
        return NOTHING
    share = f"{budget.remaining:,.0%}"
    return share if budget.is_met else f"✘ {share}"


def format_availability(budget: Budget) -> str:
    """Return a percentage that is rounded down, so that a missed objective never looks met."""
    if not budget.counted:
        return NOTHING
    return f"{(budget.counted - budget.failed) * _STEPS // budget.counted / _STEPS:.3%}"
