"""Choose the implementation for a federation's Consul chart."""

from __future__ import annotations

from meshkit.federation.charts.interface import ConsulChart
from meshkit.federation.charts.light.chart import LIGHT
from meshkit.federation.charts.official.chart import OFFICIAL
from meshkit.model.federation import Federation


def get_chart(federation: Federation) -> ConsulChart:
    """Return a federation's chart. Until ``resolve_defaults`` has chosen one, this is the light chart."""
    return OFFICIAL if federation.official else LIGHT
