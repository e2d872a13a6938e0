"""Render the plan and the results of a bandwidth measurement."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from meshkit.base.config.units import format_rate
from meshkit.probes.bandwidth.bandwidth_report import BandwidthReport, Latency, Measurement
from meshkit.report.formatting import NOTHING, Table, count, format_duration, format_share, table

LIMITS = {"sender_cpu": "sender's CPU", "receiver_cpu": "receiver's CPU", "proxy_cpu": "proxy's CPU"}
SIZES = (("TB", 1e12), ("GB", 1e9), ("MB", 1e6))
CENT = 0.01


def describe_plan(plan: BandwidthReport) -> str:
    """Return the caps and their price, to show before the confirmation."""
    tests = f"{' and '.join(map(str, plan.connections))} connection{'s' if max(plan.connections) > 1 else ''}"
    seconds = f"{len(plan.connections) * plan.test_s:g} s"
    rows = [
        (d.source, d.destination, tests, seconds, format_size(d.max_bytes), format_usd(d.estimate_usd(d.max_bytes)))
        for d in plan.directions
    ]
    lines = [table(("from", "to", "tests", "max time", "max bytes", "max price"), rows)]
    if unpriced := [each.source for each in plan.directions if each.usd_per_gib is None]:
        options = " ".join(f"--price {name}=0.09" for name in unpriced)
        lines.append(f"the egress price of {' and '.join(unpriced)} is unknown; set US dollars per GiB: {options}")
    else:
        total = f"at most {format_size(plan.max_bytes)} for {format_usd(plan.max_usd)}"
        lines.append(f"{total}, estimated from {plan.prices}")
    if not plan.federation:
        lines.append("if the pods can't reach each other, the run also needs load balancers, for which clouds charge")
    return "\n".join(lines)


def as_table(report: BandwidthReport) -> Table:
    """Return a row for each test."""
    columns = ("from", "to", "connections", "rate", "idle p50", "loaded p50", "loaded p99", "retransmitted", "limit")
    rows = [
        (
            test.source,
            test.destination,
            str(test.connections),
            NOTHING if test.bits_per_second is None else format_rate(test.bits_per_second),
            *map(format_duration, (test.idle.median_s, test.loaded.median_s, test.loaded.p99_s)),
            format_share(test.evidence.retransmitted),
            _name_limit(test),
        )
        for test in report.measurements
    ]
    return columns, rows


def list_remarks(report: BandwidthReport) -> list[str]:
    """Return the evidence for each limit, the notes, the cost and the problems."""
    lines = [f"{_name_test(test)}: {test.limit.reason}" for test in report.measurements]
    notes = ["measured through the sidecars and mesh gateways"] if report.federation else []
    notes += report.notes
    if capped := sum(test.is_capped for test in report.measurements):
        notes.append(f"{count(capped, 'test')} ended early at the cap on bytes")
    price = "" if report.estimated_usd is None else f" for {format_usd(report.estimated_usd)}"
    notes.append(f"sent {format_size(report.sent_bytes)}{price}")
    met = [f"✔ {_name_test(v.measurement)}: {v.condition}: {v.observed}" for v in report.verdicts if v.is_met]
    return [*lines, "", *(f"~ {note}" for note in notes), *met, *list_problems(report)]


def list_problems(report: BandwidthReport) -> list[str]:
    """Return the unmet expectations and the directions that failed."""
    unmet = [f"✘ {_name_test(v.measurement)}: {v.condition}: {v.observed}" for v in report.verdicts if not v.is_met]
    return [*unmet, *(f"✘ {d.source} to {d.destination}: {d.error}" for d in report.directions if d.error)]


def as_json(report: BandwidthReport) -> dict[str, Any]:
    """Return a report as JSON-ready data. Shares are from 0 to 1, and values that were not measured are null."""
    return {
        "federation": report.federation,
        "dry_run": report.is_dry_run,
        "succeeded": report.succeeded,
        "connections": report.connections,
        "test_s": report.test_s,
        "max_bytes": report.max_bytes,
        "max_usd": report.max_usd,
        "sent_bytes": report.sent_bytes,
        "estimated_usd": report.estimated_usd,
        "prices": report.prices,
        "directions": [asdict(each) for each in report.directions],
        "measurements": [
            asdict(test) | {"idle": _summarize(test.idle), "loaded": _summarize(test.loaded)}
            for test in report.measurements
        ],
        "expectations": [
            {key: getattr(verdict.measurement, key) for key in ("source", "destination", "connections")}
            | {"condition": verdict.condition, "is_met": verdict.is_met, "observed": verdict.observed}
            for verdict in report.verdicts
        ],
        "notes": report.notes,
    }


def format_size(size: int) -> str:
    """Return bytes with three significant digits, such as ``1.5 GB``."""
    rounded = float(f"{size:.3g}")
    unit, factor = next((each for each in SIZES if rounded >= each[1]), ("kB", 1e3))
    return f"{rounded / factor:g} {unit}"


def format_usd(price: float | None) -> str:
    """Return a price such as ``$0.17``."""
    if price is None:
        return "unknown"
    return "under $0.01" if 0 < price < CENT else f"${price:,.2f}"


def _name_test(test: Measurement) -> str:
    return f"{test.source} to {test.destination}, {count(test.connections, 'connection')}"


def _name_limit(test: Measurement) -> str:
    return ("probably " if test.limit.is_inferred else "") + LIMITS.get(test.limit.kind, test.limit.kind)


def _summarize(latency: Latency) -> dict[str, float | None]:
    return {"samples": len(latency.samples_s), "p50_s": latency.median_s, "p99_s": latency.p99_s}
