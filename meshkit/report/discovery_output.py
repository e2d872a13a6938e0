"""Convert the list of clusters in the user's kubeconfig to a table and JSON-ready data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.model.federation_state import Candidate
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.base.redaction import escape_breaks
from meshkit.report.formatting import NOTHING, Table


def as_table(found: Sequence[Candidate]) -> Table:
    """Return a table with a row for each kubeconfig context."""
    columns = ("context", "cloud", "region", "kubernetes", "nodes", "federation", "joins", "tags")
    return columns, [tuple(map(escape_breaks, _row(each))) for each in found]


def remarks(found: Sequence[Candidate]) -> Iterator[str]:
    """Yield the reasons why clusters are unreachable or can't join."""
    for each in found:
        if each.error or each.reason:
            yield escape_breaks(f"{'!' if each.error else '~'} {each.context}: {each.error or each.reason}")


def as_json(found: Sequence[Candidate]) -> list[dict[str, Any]]:
    """Return the clusters as JSON-ready data, with all tags."""
    return [
        {
            "context": each.context,
            "kubeconfig": each.file,
            "server": each.server,
            "cloud": each.platform,
            "region": each.region,
            "zones": list(each.zones),
            "kubernetes": each.version,
            "nodes": each.nodes,
            "tags": dict(each.tags),
            "federation": _membership(each),
            "can_join": each.can_join,
            "reason": each.reason,
            "error": each.error,
        }
        for each in found
    ]


def _membership(each: Candidate) -> Mapping[str, Any] | None:
    if not each.federation:
        return None
    return {"name": each.federation, "datacenter": each.datacenter, "primary": each.primary}


def _row(each: Candidate) -> tuple[str, ...]:
    known = get_platform(each.platform)
    membership = NOTHING
    refusal = "no"
    if each.federation:
        role = " (primary)" if each.primary else ""
        membership = f"{each.federation}/{each.datacenter}{role}"
        refusal = "member"
    return (
        each.context,
        known.title if known else NOTHING,
        each.region or NOTHING,
        each.version or NOTHING,
        str(each.nodes) if each.version else NOTHING,
        membership,
        "yes" if each.can_join else refusal,
        ",".join(f"{name}={value}" for name, value in sorted(each.shown.items())) or NOTHING,
    )
