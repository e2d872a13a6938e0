"""Look up the supported versions of the official chart in ``versions.toml``.

Later patch versions are supported too, so that users can install security fixes without a new version of meshkit.
"""

from __future__ import annotations

from meshkit.base.errors import UsageError
from meshkit.mesh.consul import versions

DEFAULT = versions.DEFAULTS.chart
"""The default chart version for new federations."""


VERSIONS = tuple(versions.CHART_CONSUL)
"""The listed chart versions, oldest first. Existing federations can have those with defects, so they are included."""


def consul_version(chart: str) -> str:
    """Return the Consul version that a chart version installs by default.

    If the chart version is not listed, return the Consul version of the last listed patch version or of the default
    chart.
    """
    return versions.CHART_CONSUL[find_known_version(chart) or DEFAULT]


def find_known_version(version: str) -> str:
    """Return the chart version if ``versions.toml`` lists it.

    For a newer patch version, return the last listed patch version. Otherwise, return an empty string.
    """
    if version in VERSIONS:
        return version
    minor, _, patch = version.rpartition(".")
    patches = [known for known in VERSIONS if known.rpartition(".")[0] == minor]
    if not patches or not patch.isdecimal():  # a pre-release has a suffix
        return ""
    return patches[-1] if versions.parse(version) > versions.parse(patches[-1]) else ""


def refuse_defect(version: str) -> None:
    """Raise UsageError if a chart version has a known defect."""
    if defect := versions.CHART_DEFECTS.get(version):
        raise UsageError(
            f"meshkit does not install the official chart {version}, because {defect.reason}",
            hint=f"use the corrected chart, with chartVersion in mesh.yaml or with --chart-version {defect.fixed_in}",
        )


def refuse_outdated(version: str) -> None:
    """Raise UsageError if a chart version is too old for a new federation."""
    if version and versions.parse(version) < versions.parse(DEFAULT):
        raise UsageError(
            f"a new federation can't use the official chart {version}, whose security holes defeat the access rules",
            hint=f"use the chart {DEFAULT} or later, with chartVersion in mesh.yaml or with --chart-version {DEFAULT}",
        )


def format_versions() -> str:
    """Return the chart versions that users can choose, such as ``1.9.0 to 1.9.11, 2.0.0 to 2.0.3 except 2.0.2``."""
    minors: dict[str, list[str]] = {}
    for version in VERSIONS:
        minors.setdefault(version.rpartition(".")[0], []).append(version)
    texts = []
    for patches in minors.values():
        text = f"{patches[0]} to {patches[-1]}" if len(patches) > 1 else patches[0]
        defective = [patch for patch in patches if patch in versions.CHART_DEFECTS]
        texts.append(f"{text} except {' and '.join(defective)}" if defective else text)
    return ", ".join(texts)


def explain_unlisted_kubernetes(chart: str, kubernetes: str) -> str:
    """Return a text if HashiCorp doesn't list a version of Kubernetes for a chart version, or an empty string."""
    listed = versions.CHART_KUBERNETES.get(chart.rpartition(".")[0])
    found = versions.parse_series(kubernetes)
    if not listed or not found:
        return ""
    oldest, newest = listed
    if versions.parse(oldest) <= found <= versions.parse(newest):
        return ""
    return f"HashiCorp lists Kubernetes {oldest} to {newest} for the chart {chart}, but the cluster has {kubernetes}"
