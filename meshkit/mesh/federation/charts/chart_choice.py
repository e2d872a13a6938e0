"""Choose the implementation for a federation's Consul chart."""

from __future__ import annotations

from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.charts.chart_interface import ConsulChart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.entry_store import ConfigEntryStore


def get_chart(federation: Federation) -> ConsulChart:
    """Return a federation's chart. Until ``resolve_defaults`` has chosen one, this is the light chart.

    Import it only now, because many commands that import this module need one chart or none.
    """
    if federation.official:
        from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL  # noqa: PLC0415 - for a fast start

        return OFFICIAL
    from meshkit.mesh.federation.charts.light_chart import LIGHT  # noqa: PLC0415 - for a fast start

    return LIGHT


def create_entry_store(context: Context) -> ConfigEntryStore:
    """Return the config entry store that the federation's chart needs."""
    return get_chart(context.federation).config_entries.create_store(context)
