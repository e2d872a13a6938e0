"""Convert the plan of an upgrade to text and JSON-ready data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from meshkit.base.model.changes import DatacenterUpgrade
from meshkit.base.model.federation import Federation


def as_text(federation: Federation, upgrades: Sequence[DatacenterUpgrade]) -> Iterator[str]:
    """Yield the upgrade plan as lines of text, with the datacenters in the order of the upgrade."""
    yield f"upgrade of federation {federation.name}:"
    for each in upgrades:
        yield f"  {'=' if each.is_done else '~'} {each.datacenter.name}: {_describe(each)}"
    if all(each.is_done for each in upgrades):
        yield "nothing to change"


def as_json(federation: Federation, upgrades: Sequence[DatacenterUpgrade], *, done: bool) -> dict[str, Any]:
    """Return the upgrade plan as JSON-ready data. ``done`` is whether the upgrade has finished."""
    return {
        "federation": federation.name,
        "done": done,
        "datacenters": [
            {
                "name": each.datacenter.name,
                "from": {"consul": each.before.consul, "chart": each.before.chart},
                "to": {"consul": each.target.consul, "chart": each.target.chart or each.before.chart},
                "up_to_date": each.is_done,
            }
            for each in upgrades
        ],
    }


def _describe(each: DatacenterUpgrade) -> str:
    if each.is_done:
        return f"already runs Consul {each.before.consul}"
    chart = f", chart {each.before.chart} to {each.target.chart}" if each.target.chart else ""
    return f"Consul {each.before.consul or 'unknown'} to {each.target.consul}{chart}"
