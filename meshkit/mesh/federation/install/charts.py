"""Find the charts of the mesh probe and the demo, which are included in meshkit."""

from __future__ import annotations

from pathlib import Path

from meshkit.deploy.helm_releases import get_charts_directory


def get_probe_chart() -> Path:
    """Return the path of the chart that installs probes."""
    return get_charts_directory() / "mesh-probe"


def get_digits_chart() -> Path:
    """Return the path of the demo application's chart."""
    return get_charts_directory() / "digits"
