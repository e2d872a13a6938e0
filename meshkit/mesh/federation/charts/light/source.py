"""Find the light chart, which is included in meshkit."""

from __future__ import annotations

from pathlib import Path

from meshkit.base.model.federation import Federation
from meshkit.deploy.helm_releases import get_charts_directory


def get_path(federation: Federation) -> Path:
    """Return the path of the user's copy of the chart, or of the included chart."""
    return Path(federation.chart_path) if federation.chart_path else get_charts_directory() / "consul"


def find_download(_: Federation) -> None:
    """Return None, because the chart is in no repository."""


def download(*_: object) -> None:
    """Do nothing, because the chart is in no repository."""
