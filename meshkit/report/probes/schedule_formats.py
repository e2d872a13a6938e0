"""Format a probe schedule as a table and as JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from meshkit.base.config import units
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, LAYER_PROBES, SERVICE, ProbeSpec
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import get_target

COLUMNS = ("name", "probes", "from", "to", "every", "by", "expect")
ALL = "all"


def get_rows(wanted: Sequence[ProbeSpec]) -> list[tuple[str, ...]]:
    """Return a table row for each entry of a schedule."""
    return [_create_row(entry) for entry in wanted]


def _create_row(entry: ProbeSpec) -> tuple[str, ...]:
    default_destination = ALL if entry.kind in {LAYER_PROBES, SERVICE} else "-"
    return (
        entry.name,
        describe(entry),
        ", ".join(entry.sources) or ALL,
        ", ".join(entry.destinations) or default_destination,
        units.format_duration(entry.every_s),
        _describe_runner(entry),
        ", ".join(entry.expect) or "-",
    )


def _describe_runner(entry: ProbeSpec) -> str:
    if entry.every_s >= CRON_JOB_FROM_S:
        return "CronJob"
    return "agent and nodes" if entry.by else "agent"


def merge_rows(found: Mapping[str, Sequence[ProbeSpec]]) -> list[tuple[tuple[str, ...], str]]:
    """Return the distinct rows of all schedules, each with the datacenters whose schedule contains the row."""
    places: dict[tuple[str, ...], list[str]] = {}
    for name, wanted in found.items():
        for row in get_rows(wanted):
            places.setdefault(row, []).append(name)
    return [(row, ", ".join(names)) for row, names in places.items()]


def describe(entry: ProbeSpec) -> str:
    """Describe what an entry probes, for example ``service backend``."""
    if entry.kind == LAYER_PROBES:
        return LAYER_PROBES if entry.layers == tuple(LAYERS) else f"{LAYER_PROBES}: {', '.join(entry.layers)}"
    if entry.kind == SERVICE:
        as_ = f" as {entry.target['as']}" if "as" in entry.target else ""
        return f"service {entry.target['service']}{as_}"
    return f"{entry.kind} {get_target(entry.target)}"


def describe_load(wanted: Sequence[ProbeSpec], datacenters: Sequence[str]) -> str:
    """Return the number of series and probes per second of each datacenter."""
    load = probes_file.calculate_load(wanted, datacenters)
    return "; ".join(f"{source}: {n} series, {rate:.3g} probes per second" for source, (n, rate) in load.items())


def describe_webhook(webhook: Webhook | None) -> str:
    """Return where the notifications go."""
    return f"notifications go to {webhook}" if webhook else "the schedule has no webhook, so it sends no notifications"


def describe_secrets(wanted: Sequence[ProbeSpec]) -> list[str]:
    """Return a line for each Secret, with the entries that use it."""
    users: dict[str, list[str]] = {}
    for entry in wanted:
        for name in sorted({reference.secret for reference in entry.find_references().values()}):
            users.setdefault(name, []).append(entry.name)
    return [f"the agents may read Secret {name} for {', '.join(entries)}" for name, entries in users.items()]


def as_json(wanted: Sequence[ProbeSpec]) -> list[dict[str, Any]]:
    """Return the entries for JSON. An empty ``from`` means all datacenters."""
    return [
        {
            "name": entry.name,
            "kind": entry.kind,
            "layers": list(entry.layers) if entry.kind == LAYER_PROBES else [],
            "target": dict(entry.target),
            "from": list(entry.sources),
            "to": list(entry.destinations),
            "every_s": entry.every_s,
            "timeout_s": entry.timeout_s,
            "expect": list(entry.expect),
            **({"by": entry.by} if entry.by else {}),
            **({"retries": entry.retries} if entry.retries else {}),
            **({"labels": dict(entry.labels)} if entry.labels else {}),
        }
        for entry in wanted
    ]
