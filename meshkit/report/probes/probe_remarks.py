"""Create the notes of a probe report about unmet expectations, unreachable targets and missing data."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from meshkit.probes.evaluation.connection_layers import LAYERS, sort_probes
from meshkit.probes.evaluation.expect import Verdict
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
from meshkit.report.formatting import count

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
            listed[each.series] += each.bad if each.kind in ("down", "loss") else 0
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
