"""Format the states of sites, for ``site list``, ``status`` and the page."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from meshkit.base.model.federation_state import SiteState
from meshkit.report.formatting import NOTHING, Table, format_time

COLUMNS = ("site", "via", "state", "since", "calls", "offers")


def as_table(sites: Sequence[SiteState]) -> Table:
    """Return a row for each site."""
    return COLUMNS, list(map(as_row, sites))


def as_row(site: SiteState) -> tuple[str, ...]:
    """Return the cells for ``COLUMNS``."""
    return (
        site.name,
        site.hub,
        site.state,
        format_time(site.since) if site.since else NOTHING,
        ", ".join(_describe_import(site, name) for name in site.imports) or NOTHING,
        ", ".join(f"{name} ({state})" for name, state in site.offers.items()) or NOTHING,
    )


def _describe_import(site: SiteState, name: str) -> str:
    if failure := site.import_failures.get(name):
        return f"{name} ({failure})"
    return f"{name} at {site.imports[name]}" if site.imports[name] else name


def as_json(site: SiteState) -> dict[str, Any]:
    """Return a site's fields, with its time as in RFC 3339."""
    return asdict(site) | {"since": format_time(site.since) if site.since else None}
