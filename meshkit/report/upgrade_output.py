"""Convert the plan of an upgrade to text and JSON-ready data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from meshkit.base.model.changes import Change, DatacenterUpgrade
from meshkit.base.model.federation import Federation


def as_text(
    federation: Federation, upgrades: Sequence[DatacenterUpgrade], rotations: Sequence[Change] = ()
) -> Iterator[str]:
    """Yield the upgrade plan as lines of text, with the datacenters in the order of the upgrade."""
    yield f"upgrade of federation {federation.name}:"
    for each in upgrades:
        yield f"  {'=' if each.is_done else '~'} {each.datacenter.name}: {_describe(each)}"
    if rotations:
        yield from describe_rotations(rotations)
    elif all(each.is_done for each in upgrades):
        yield "nothing to change"


def as_json(
    federation: Federation, upgrades: Sequence[DatacenterUpgrade], rotations: Sequence[Change] = (), *, done: bool
) -> dict[str, Any]:
    """Return the upgrade plan as JSON-ready data. ``done`` is whether the upgrade has finished."""
    return {
        "federation": federation.name,
        "done": done,
        "datacenters": [
            {
                "name": each.datacenter.name,
                "from": {"consul": each.before.consul, "chart": each.before.chart},
                "stops": [{"consul": stop.consul, "chart": stop.chart or each.before.chart} for stop in each.stops],
                "to": {"consul": each.target.consul, "chart": each.target.chart or each.before.chart},
                "up_to_date": each.is_done,
            }
            for each in upgrades
        ],
        "rotations": [asdict(each) for each in rotations],
    }


def _describe(each: DatacenterUpgrade) -> str:
    if each.is_done:
        return f"already runs Consul {each.before.consul}"
    route = (*each.stops, each.target)
    chart = f", chart {each.before.chart} to {' to '.join(stop.chart for stop in route)}" if each.target.chart else ""
    return f"Consul {each.before.consul or 'unknown'} to {' to '.join(stop.consul for stop in route)}{chart}"


def describe_rotations(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the lines about the secrets that need replacing."""
    yield "secrets that the old versions may have leaked:"
    for change in changes:
        place = f" in {change.datacenter}" if change.datacenter else ""
        why = f" ({change.why})" if change.why else ""
        yield f"  {change.action} {change.what}{place}{why}"
