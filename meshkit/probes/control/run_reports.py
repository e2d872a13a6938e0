"""Create the report of probes from their results."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence

from meshkit.probes import target_status
from meshkit.probes.control import local_limits
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.summary import Summary, merge_summaries
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import LOCAL
from meshkit.probes.series import Series

NOT_PERMITTED = "not_permitted"


def create_report(  # noqa: PLR0913 - the parts of a report
    federation: str,
    windows: Sequence[Summary],
    expected: Mapping[Series, Sequence[str]],
    *,
    began: float,
    missing: Mapping[str, str],
    floors: Mapping[tuple[str, str], float],
    notes: Sequence[str] = (),
) -> ProbeReport:
    """Return a report that compares each series with its expected results, and all agents' results with each other."""
    summaries = merge_summaries(windows)
    verdicts: list[expect.Verdict] = []
    for series, texts in expected.items():
        if series.source in missing:
            continue
        summary = summaries.get(series, Summary(series, began, 0.0))
        for text in texts:
            verdicts += expect.evaluate(summary, expect.parse(text))
    unhealthy = target_status.find_unhealthy_agents(summaries.values())
    accuracy = local_limits.describe_accuracy({series.source for series in summaries})
    return ProbeReport(
        federation,
        began,
        ended=time.time(),
        windows=tuple(windows),
        verdicts=tuple(verdicts),
        target_statuses=target_status.evaluate(summaries.values(), unhealthy),
        unhealthy=unhealthy,
        missing=dict(missing),
        floors=dict(floors),
        notes=(*notes, *accuracy, *_explain_permissions(summaries.values(), federation), *_explain_udp(summaries)),
    )


def _explain_udp(summaries: Mapping[Series, Summary]) -> Iterator[str]:
    if any(key.probe == "udp" and each.is_down and "timeout_reply" in each.reasons for key, each in summaries.items()):
        yield "udp probes need an echo service. Other UDP servers don't reply, even if the packets arrive"


def _explain_permissions(summaries: Iterable[Summary], federation: str) -> Iterator[str]:
    """Yield a note for each source that is not permitted to send some probes.

    The note describes how to fix the problem.
    """
    in_cluster = (
        "set probe.agent.netRaw: true for this datacenter in mesh.yaml, then run meshkit federate -f mesh.yaml"
        if federation
        else "use a namespace whose policies allow the capability NET_RAW, or probe with tcp"
    )
    for source in sorted({summary.series.source for summary in summaries if NOT_PERMITTED in summary.reasons}):
        name, fix = ("this machine", "run meshkit as root") if source == LOCAL else (source, in_cluster)
        yield f"{name} has no permission to send raw packets: {fix}"
