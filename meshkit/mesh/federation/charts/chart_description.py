"""Read from a chart's ``Chart.yaml`` which Consul chart it is.

The official chart and meshkit's light chart are both named ``consul``. An annotation marks the light chart.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from meshkit.base.model.federation import LIGHT_CHART, OFFICIAL_CHART
from meshkit.deploy.chart_files import UnusableError, read_description

ANNOTATION = "meshkit.dev/chart"
"""The annotation in the light chart's Chart.yaml, with the value ``light``."""


@dataclass(frozen=True)
class ChartDescription:
    """A Consul chart. ``kind`` is ``light``, ``hashicorp`` or empty if the user chose no chart.

    ``consul`` is the Consul version that a chart at a path installs, if known.
    """

    kind: str = ""
    path: str = ""
    version: str = ""
    consul: str = ""


def read_chart(text: str, folder: Path) -> ChartDescription:
    """Read the chart at a path relative to ``folder``. Raise UnusableError if it is not a Consul chart."""
    path, described = read_description(text, folder)
    if not described:
        raise UnusableError(f'expected light, official, or the directory or .tgz of a chart, not "{text}"')
    if described["name"] != "consul":
        raise UnusableError(f"{text} contains the chart {described['name']} instead of consul")
    annotations = described.get("annotations")
    light = isinstance(annotations, Mapping) and annotations.get(ANNOTATION) == LIGHT_CHART
    return ChartDescription(
        LIGHT_CHART if light else OFFICIAL_CHART,
        path=str(path),
        version=str(described.get("version") or ""),
        consul=str(described.get("appVersion") or ""),
    )
