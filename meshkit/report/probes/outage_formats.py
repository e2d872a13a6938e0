"""Format outages as lines and as JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_records import Episode, Evidence, Outage
from meshkit.probes.probe_report import ProbeReport
from meshkit.report.formatting import count, format_time

MAX_SHOWN = 20


def list_lines(report: ProbeReport) -> Iterator[str]:
    """Yield the outages, oldest first, and an empty line. Of many, prefer ongoing, critical and recent ones."""
    ranked = sorted(report.outages, key=lambda each: (each.ended is None, each.severity == "critical", each.began))
    shown = ranked[-MAX_SHOWN:]
    for outage in sorted(shown, key=lambda each: each.began):
        text = outage_texts.describe(outage, report.ended, has_mesh=bool(report.federation))
        yield f"{outage_texts.SIGNS[outage.severity]} {text}"
        yield from (f"    {line}" for line in outage_texts.list_details(outage, report.ended))
    if len(ranked) > len(shown):
        yield f"~ {count(len(ranked) - len(shown), 'more outage')}; to see all, use --output html or json"
    if shown:
        yield ""


def as_json(outages: Sequence[Outage], *, has_mesh: bool) -> list[dict[str, Any]]:
    """Return outages as JSON-ready data. The ends of an ongoing outage are null."""
    return [
        {
            "began": format_time(each.began),
            "ended": _format_end(each.ended),
            "recovered": _format_end(each.recovered),
            "precision_s": each.precision_s,
            "is_cut_off": each.is_cut_off,
            "severity": each.severity,
            "kind": each.kind,
            "layer": each.layer,
            "reason": each.reason,
            "where": outage_texts.format_paths(each.lowest),
            "text": outage_texts.describe_fault(each, has_mesh=has_mesh),
            "paths": [{"from": source, "to": destination} for source, destination in each.paths],
            "series": list(map(_convert_episode, each.all_episodes)),
            "effects": list(map(_convert_evidence, each.effects)),
            "coincidences": list(map(_convert_evidence, each.coincidences)),
        }
        for each in outages
    ]


def _convert_episode(episode: Episode) -> dict[str, Any]:
    series = episode.series
    return {
        "from": series.source,
        "to": series.destination,
        "service": series.service,
        "probe": series.probe,
        "kind": episode.kind,
        "began": format_time(episode.began),
        "ended": _format_end(episode.ended),
        "sent": episode.sent,
        "bad": episode.bad,
        "reason": episode.reason,
        "detail": episode.detail,
    }


def _convert_evidence(evidence: Evidence) -> dict[str, Any]:
    return {"at": format_time(evidence.at), "cluster": evidence.cluster, "kind": evidence.kind, "text": evidence.text}


def _format_end(at: float | None) -> str | None:
    return format_time(at) if at else None
