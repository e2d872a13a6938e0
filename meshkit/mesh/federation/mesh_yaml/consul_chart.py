"""Find the Consul chart that the user selected."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from meshkit.base.config.config_files import Problem
from meshkit.base.errors import PULL_CHART
from meshkit.base.model.federation import LIGHT_CHART, OFFICIAL_CHART
from meshkit.deploy.chart_files import UnusableError
from meshkit.mesh.federation.charts.description import ChartDescription, read_chart
from meshkit.mesh.federation.charts.official import chart_versions

KINDS = {LIGHT_CHART: LIGHT_CHART, OFFICIAL_CHART: OFFICIAL_CHART, "official": OFFICIAL_CHART}
"""The kinds of charts by the names that users can write."""

_BY_NAME = ("", LIGHT_CHART, OFFICIAL_CHART)
_REPOSITORY = re.compile(
    r"(?:(?:https|oci)://[^\s@/]+|http://(?:localhost|127\.0\.0\.1|\[::1\])(?::\d+)?)(?:/[^\s@]*)?"
)
"""URLs of chart repositories. HTTP is allowed only on this machine, because attackers could replace the chart."""

_VERSION_HINT = "use a supported version: {}, or a later patch release"


def choose_chart(data: Mapping[str, Any], folder: Path) -> ChartDescription:
    """Return the chart that a valid document selects."""
    chart = str(data.get("chart") or "")
    chart = find_kind(chart, folder) or chart
    version = str(data.get("chartVersion") or "")
    if chart not in _BY_NAME:
        return read_chart(chart, folder)
    if not chart and (version or data.get("chartRepo")):
        chart = OFFICIAL_CHART  # only the official chart has versions and repositories
    return ChartDescription(chart, version=version)


def problems(data: Mapping[str, Any], folder: Path) -> Iterator[Problem]:
    """Yield the problems of the keys ``chart``, ``chartVersion`` and ``chartRepo``."""
    chart = _text(data, "chart")
    version = _text(data, "chartVersion")
    repository = _text(data, "chartRepo")
    chart = find_kind(chart, folder) or chart
    found = ChartDescription(chart)
    if chart not in _BY_NAME:
        try:
            found = read_chart(chart, folder)
        except UnusableError as error:
            yield Problem(("chart",), str(error), create_hint(chart, folder))
            return
        if found.kind == OFFICIAL_CHART and not chart_versions.find_known_version(found.version):
            text = f"{chart} contains the official chart {found.version}, which meshkit does not support"
            yield Problem(("chart",), text, _VERSION_HINT.format(chart_versions.format_versions()))
    yield from _check_source(found, version, repository)


def find_kind(name: str, folder: Path) -> str:
    """Return the kind of chart with this name, or an empty string if it is unknown or ``folder`` has such a chart."""
    path = folder / name
    is_path = any(map(os.path.isfile, (path, path / "Chart.yaml")))  # Path.is_file can raise PermissionError
    return "" if is_path else KINDS.get(name, "")


def create_hint(text: str, folder: Path) -> str:
    """Return the hint for a text that is neither the name nor the path of a usable chart."""
    if not os.path.lexists(folder / text):
        if similar := get_close_matches(text.lower(), KINDS, n=1):
            return f"use the chart {similar[0]}"
        if re.fullmatch(r"[\w-]+", text):
            return "use light for meshkit's own chart, or official for HashiCorp's"
    return f"correct the path, or download the chart: {PULL_CHART.replace('VERSION', chart_versions.DEFAULT)}"


def _check_source(found: ChartDescription, version: str, repository: str) -> Iterator[Problem]:
    """Yield the problems of a chart's version and repository."""
    included = "can't be set for the light chart" if found.kind == LIGHT_CHART and not found.path else ""
    if version and (included or found.version not in ("", version)):
        text = included or f"{found.path} contains version {found.version}"
        yield Problem(("chartVersion",), text, "remove the chart version")
    elif version and not chart_versions.find_known_version(version):
        text = f"meshkit does not support the official chart {version}"
        yield Problem(("chartVersion",), text, _VERSION_HINT.format(chart_versions.format_versions()))
    if repository and (included or found.path):
        text = included or f"can't be set for the chart in {found.path}"
        yield Problem(("chartRepo",), text, "remove the chart repository")
    elif repository and not _REPOSITORY.fullmatch(repository):
        text = "expected a URL that begins with https:// or oci:// and contains no password"
        yield Problem(("chartRepo",), text, f"use a URL such as {chart_versions.REPOSITORY}")


def _text(data: Mapping[str, Any], key: str) -> str:
    """Return a string value, or an empty string. The schema reports other types."""
    value = data.get(key)
    return value if isinstance(value, str) else ""


def get_keys(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the options for the chart by their keys in mesh.yaml."""
    keys = {"chart": "chart", "chartVersion": "chart_version", "chartRepo": "chart_repo"}
    return {key: options.get(option, "") for key, option in keys.items()}
