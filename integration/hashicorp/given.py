"""Read the settings for tests of the official chart from environment variables.

Only MESHKIT_OFFICIAL_CHART is required. scripts/test-official describes all variables.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

CHART, VERSION, UPGRADE = "MESHKIT_OFFICIAL_CHART", "MESHKIT_OFFICIAL_CHART_VERSION", "MESHKIT_OFFICIAL_UPGRADE"
IMAGES, REGISTRY, CONTEXTS = "MESHKIT_OFFICIAL_IMAGES", "MESHKIT_OFFICIAL_REGISTRY", "MESHKIT_OFFICIAL_CONTEXTS"
CLUSTERS = "MESHKIT_OFFICIAL_CLUSTERS"
ARCHIVES = (".tar", ".tar.gz")
"""Suffixes of image archives. Charts in the same folder end in .tgz."""

PAIR = 2

WITHOUT_CHART = f"{CHART} is not set: the official chart as a .tgz or a folder, or its repository's URL"
WITHOUT_IMAGES = (
    f"set {IMAGES} to archives for the lab's nodes, {REGISTRY} to a registry that nodes can pull from, "
    f"or {CONTEXTS}=A,B to clusters that can pull"
)


class WrongError(Exception):
    """Raised if an environment variable has an invalid value."""


@dataclass(frozen=True)
class Given:
    """Settings of the tests.

    ``chart`` is a path or URL. ``upgrade`` is the path or version of a newer chart, or empty. Without ``contexts``, lab
    clusters with the names in ``clusters`` are started and removed.
    """

    chart: str
    version: str = ""
    upgrade: str = ""
    images: tuple[Path, ...] = ()
    registry: str = ""
    contexts: tuple[str, ...] = ()
    clusters: tuple[str, ...] = ("official-aks", "official-eks")

    @property
    def packed(self) -> bool:
        """Return whether the chart is on this machine."""
        return "://" not in self.chart

    @property
    def for_helm(self) -> tuple[str, ...]:
        """Return the chart as arguments for helm."""
        version = ("--version", self.version) if self.version else ()
        if self.packed:
            return (self.chart,)
        if self.chart.startswith("oci://"):
            return (f"{self.chart.rstrip('/')}/consul", *version)
        return ("consul", "--repo", self.chart, *version)

    @property
    def chart_options(self) -> tuple[str, ...]:
        """Return the options of ``meshkit federate`` for the chart."""
        if self.packed:
            return ("--chart", self.chart)
        version = ("--chart-version", self.version) if self.version else ()
        return ("--chart", "hashicorp", "--chart-repo", self.chart, *version)

    @property
    def chart_keys(self) -> dict[str, str]:
        """Return the keys of mesh.yaml for the chart."""
        if self.packed:
            return {"chart": self.chart}
        return {"chartRepo": self.chart} | ({"chartVersion": self.version} if self.version else {})

    @property
    def for_meshkit(self) -> tuple[str, ...]:
        """Return the options of ``meshkit federate`` for the chart and the registry."""
        return (*self.chart_options, *(("--image-registry", self.registry) if self.registry else ()))

    @property
    def for_upgrade(self) -> tuple[str, ...]:
        """Return the options that select the newer chart for meshkit. Without a newer chart, select the current one."""
        wanted = self.upgrade or self.chart
        if "://" in wanted:
            return ("--chart-version", self.version) if self.version else ()
        return ("--chart" if Path(wanted).exists() else "--chart-version", wanted)


def given(environment: Mapping[str, str] = os.environ) -> Given | None:
    """Read the settings. Return None without a chart, and raise WrongError for invalid values."""
    chart = environment.get(CHART, "")
    if not chart:
        return None
    if "://" not in chart:
        path = Path(chart).expanduser().resolve()
        if not path.exists():
            raise WrongError(f"{CHART}: there is no {path}")
        chart = str(path)
    found = Given(
        chart,
        environment.get(VERSION, ""),
        environment.get(UPGRADE, ""),
        _archives(environment.get(IMAGES, "")),
        environment.get(REGISTRY, ""),
        _pair(environment, CONTEXTS),
        _pair(environment, CLUSTERS) or Given.clusters,
    )
    if found.contexts and found.images:
        raise WrongError(f"{IMAGES} is for the lab's nodes: load them into the clusters of {CONTEXTS} yourself")
    return found


def _archives(text: str) -> tuple[Path, ...]:
    """Return archives from a list of files and folders, which are separated by colons."""
    found: list[Path] = []
    for part in filter(None, text.split(os.pathsep)):
        path = Path(part).expanduser().resolve()
        inside = sorted(p for p in path.iterdir() if p.name.endswith(ARCHIVES)) if path.is_dir() else [path]
        if not inside or not inside[0].is_file():
            raise WrongError(f"{IMAGES}: there is no archive at {path}")
        found += inside
    return tuple(found)


def _pair(environment: Mapping[str, str], name: str) -> tuple[str, ...]:
    names = tuple(filter(None, environment.get(name, "").split(",")))
    if names and len(names) < PAIR:
        raise WrongError(f"{name}: two names are needed, with a comma between them")
    return names[:PAIR]
