"""Open the store through which meshkit changes config entries."""

from __future__ import annotations

from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.compare_and_set import ConfigEntryStore
from meshkit.mesh.federation.context import Context


def create_store(context: Context) -> ConfigEntryStore:
    """Return the config entry store that the federation's chart needs."""
    return get_chart(context.federation).config_entries.create_store(context)
