"""Convert a probe report to tables and notes for the terminal.

The table of series has every measurement, and the table of links compares the layers between two datacenters. The
matrix has a row for each source and a column for each destination, and shows only a pair's most important series.
With an objective, a further table has the error budgets of the probes and of the real requests.

The notes below the tables name unmet expectations, unreachable targets and missing data, most severe first. They end
with a summary.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, Link, sort_probes
from meshkit.probes.evaluation.expect import REFUSED, Verdict
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.outages.outage_records import REQUESTS
from meshkit.probes.outages.outage_texts import format_paths
from meshkit.probes.probe_report import ProbeReport, TargetState, TargetStatus
from meshkit.probes.reasons import (
    INCOMPLETE_ANSWERS,
    OK,
    REASONS,
    UNTESTED,
    WRONG_ANSWERS,
    WRONG_DNS_ANSWERS,
    format_one_line,
)
from meshkit.probes.sample import Series
from meshkit.report.formatting import (
    COLUMN_GAP,
    NOTHING,
    Table,
    count,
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
        REFUSED if refused else _format_loss(summary),
        format_interval(*summary.loss_interval) if summary.sent and not refused else NOTHING,
        *(format_duration(summary.latency.quantile(q)) for q in QUANTILES.values()),
        format_duration(summary.jitter_s),
        get_clock(summary),
        format_error(summary.rtt_error_s if summary.latency_of == "rtt" else 0.0),
    )


def _format_loss(summary: Summary) -> str:
    """Return the loss, with its parts if it includes probes that succeeded."""
    parts = f" ({summary.failed:,} failed, {summary.resent:,} resent)" if summary.resent else ""
    return format_share(summary.loss) + parts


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


BUDGET_COLUMNS = ("from", "to", "probe", "availability", "failed", "resent", "budget left", "not measured")
_STEPS = 100_000


def as_budget_table(report: ProbeReport) -> Table:
    """Return a row for each probe, and for the real requests from each cluster to each exposure or export."""
    rows = [
        (
            *map(format_one_line, (each.series.source, each.series.target, each.series.probe)),
            format_availability(each),
            f"{each.failed:,} of {each.counted:,}",
            NOTHING if each.series.probe == REQUESTS else f"{each.resent:,}",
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


STATES: dict[TargetState, str] = {
    "path down": "path down: unreachable from {sources}, but reachable from other agents",
    "target down": "target down: unreachable from all agents with usable results ({sources})",
    "unknown": "path or target down: unreachable from {sources}, and no other agent has usable results",
}
ANSWERED_STATES: dict[TargetState, str] = {
    "path down": "path down: the answer is wrong for {sources}, but correct for other agents",
    "target down": "target down: the answer is wrong for all agents with usable results ({sources})",
    "unknown": "reachable from {sources}, but the answer is wrong",
}
"""Texts for targets that answer, for example with a redirect or an expired certificate."""
CONNECTED_STATES: dict[TargetState, str] = {
    "path down": "path down: connects from {sources} without a complete answer, but succeeds from other agents",
    "target down": "target down: connects from all agents with usable results ({sources}) without a complete answer",
    "unknown": "path or target down: connects from {sources}, but gets no complete answer",
}
"""Texts for targets that accept connections, but then hang or close them."""
UNTESTED_STATES: dict[TargetState, str] = dict.fromkeys(
    STATES, "not tested from {sources}, because a secret, the OAuth2 server or the proxy failed"
)


def remarks(report: ProbeReport) -> Iterator[str]:
    """Yield the notes of a probe report, most severe first, and a summary at the end."""
    for verdict in report.verdicts:
        if not verdict.is_met and not verdict.is_implied:
            yield f"✘ {_describe_unmet(verdict)}"
    yield from _failures(report)
    for sign, subject, text in list_problems(report):
        yield format_one_line(f"{sign} {subject}: {text}" if subject else f"{sign} {text}")
    for summary in report.summaries.values():
        if summary.answers:
            yield format_one_line(f"= {summary.series}: {', '.join(summary.answers)}")
    yield summarize(report)


def list_problems(report: ProbeReport) -> Iterator[tuple[str, str, str]]:
    """Yield a sign, a subject and a text for each problem except unmet expectations, most severe first."""
    for datacenter, why in sorted(report.missing.items()):
        yield "✘", datacenter, f"no results: {why}"
    yield from _list_unreachable(report)
    if report.failing_requests:
        yield "✘", format_paths(report.failing_requests), "the requests of callers are failing"
    for agent, why in sorted(report.unhealthy.items()):
        yield "!", f"agent {agent}", f"unhealthy: {why}; its samples are marked *"
    for series, summary in report.summaries.items():
        if summary.fault and not summary.failed:
            yield "!", str(series), summary.fault
    yield from _doubts(report)
    for note in report.notes:
        yield "~", "", note


def summarize(report: ProbeReport) -> str:
    """Return a summary of a probe report in one line."""
    if not report.outages:
        return _summarize_probes(report)
    ongoing = sum(outage.ended is None for outage in report.outages)
    return f"{count(len(report.outages), 'outage')}, {ongoing or 'none'} ongoing; {_summarize_probes(report)}"


def _summarize_probes(report: ProbeReport) -> str:
    written = [verdict for verdict in report.verdicts if not verdict.is_implied]
    expected = len(written)
    unmet = sum(not verdict.is_met for verdict in written)
    if unmet:
        return f"{unmet} of {count(expected, 'expectation')} not met"
    if report.missing:
        return f"no results from {count(len(report.missing), report.noun)}"
    if expected and report.unmet:
        failed = sum(verdict.summary.failed for verdict in report.unmet)
        return f"{count(failed, 'probe')} failed, which no expectation allows"
    if expected:
        return f"{count(expected, 'expectation')} met"
    sent = sum(summary.sent for summary in report.summaries.values())
    failed = sum(summary.failed for summary in report.summaries.values())
    return f"{count(sent, 'sample')}, {failed:,} failed" if sent else "no samples"


def _describe_unmet(verdict: Verdict) -> str:
    reason = verdict.summary.main_reason
    meaning = f" ({REASONS[reason]})" if reason in REASONS else ""
    return format_one_line(f"{verdict.summary.series}: {verdict.condition} not met: {verdict.observed}") + meaning


def _failures(report: ProbeReport) -> Iterator[str]:
    """Yield a line for each series with failures that no expectation covers. Skip layers above a broken layer."""
    skipped = {verdict.summary.series for verdict in report.verdicts if verdict.covers_failures}
    failing = {verdict.summary.series for verdict in report.unmet}
    skipped |= _find_explained(report, failing, failing - skipped)
    for link in report.links:
        if link.broken and link.layers[link.broken].series in failing:
            skipped |= {link.layers[layer].series for layer in link.consequences}
    for series, summary in report.summaries.items():
        if not summary.failed or series in skipped:
            continue
        reasons = sorted(summary.reasons.keys() - {OK})
        counts = ", ".join(f"{summary.reasons[reason]} of {summary.sent} {reason}" for reason in reasons)
        text = summary.fault or "; ".join(REASONS[reason] for reason in reasons if reason in REASONS)
        yield format_one_line(f"{'✘' if series in failing else '!'} {series}: {counts}: {text}")


def _find_explained(report: ProbeReport, failing: set[Series], shown: set[Series]) -> set[Series]:
    """Return the series whose failures are mostly in the list of outages. A reason for the exit code stays visible."""
    listed: Counter[Series] = Counter()
    above: set[Series] = set()
    for outage in report.outages:
        for each in outage.all_episodes:
            listed[each.series] += each.bad if each.kind in ("down", "loss") and not each.is_of_packets else 0
        lowest = {each.series for each in outage.lowest}
        if lowest <= shown - above:
            above |= {each.series for each in outage.episodes} - lowest
    explained = {series for series, summary in report.summaries.items() if 2 * listed[series] > summary.failed}
    return explained - (failing - above)


def _list_unreachable(report: ProbeReport) -> Iterator[tuple[str, str, str]]:
    """Yield a sign, the names and a text for targets that agents can't reach. Combine targets with equal failures."""
    probes: dict[tuple[str, str], list[str]] = defaultdict(list)
    for each in report.target_statuses:
        sources = {Series(source, each.destination, each.service, each.probe) for source in each.sources}
        if each.state != "up" and not (sources and sources <= report.allowed):
            series = Series("", each.destination, each.service, each.probe)
            target = each.destination if each.probe in LAYERS else series.target
            text = _choose_texts(report, each)[each.state].format(sources=", ".join(each.sources))
            probes[target, text].append(each.probe)
    targets: dict[str, list[str]] = defaultdict(list)
    for (target, text), names in probes.items():
        targets[f"{', '.join(sort_probes(names))}: {text}"].append(target)
    for text, names in targets.items():
        yield "✘", ", ".join(names), text


def _choose_texts(report: ProbeReport, status: TargetStatus) -> dict[TargetState, str]:
    """Return the texts for the furthest stage that all failing sources reached: an answer, a connection or neither."""
    if status.probe in LAYERS:  # an answer can come from a hop before the target
        return STATES
    series = (Series(source, status.destination, status.service, status.probe) for source in status.sources)
    reasons = [report.summaries[each].reasons.keys() if each in report.summaries else set() for each in series]
    answers = WRONG_DNS_ANSWERS if status.probe == "dns" else WRONG_ANSWERS
    for wanted, texts in (
        (answers, ANSWERED_STATES),
        (INCOMPLETE_ANSWERS, CONNECTED_STATES),
        (UNTESTED, UNTESTED_STATES),
    ):
        if all(wanted & each for each in reasons):
            return texts
    return STATES


def _doubts(report: ProbeReport) -> Iterator[tuple[str, str, str]]:
    """Yield a sign, the agent's name and a text for each agent that skipped probes."""
    agents: Counter[str] = Counter()
    for summary in report.summaries.values():
        agents[summary.series.source] += summary.skipped
    for agent, skipped in agents.items():
        if skipped:
            yield "~", agent, f"{count(skipped, 'probe')} skipped, because the agent was overloaded"
