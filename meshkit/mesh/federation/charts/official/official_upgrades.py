"""Upgrade Consul through the version of the official chart that installs it.

Each chart version installs one version of Consul, and can also run later patches of that series. So the user names
either version, and meshkit finds the other one. During an upgrade, each datacenter stores its own chart version.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.model.changes import InstalledVersion, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.consul_names import CONSUL_CHART
from meshkit.mesh.federation.charts.official import chart_versions, official_source, official_values
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.upgrade_commands import format_command


def resolve_target(context: Context, *, consul: str, chart: str, path: str) -> UpgradeTarget:
    """Return the target for the given versions. ``path`` is an archive or folder with version ``chart``."""
    federation = context.federation
    if not chart:
        return _find_chart(context, consul)
    if not chart_versions.find_known_version(chart):
        raise UsageError(
            f"official chart {chart} is not supported",
            hint=f"use one of these versions: {chart_versions.format_versions()}",
        )
    chart_versions.refuse_defect(chart)
    if federation.chart_path and not path and chart == federation.chart_version:
        path = federation.chart_path
    if federation.chart_path and not path:
        raise UsageError(
            f"can't find the new chart, because the installed chart came from {federation.chart_path}",
            hint="add the path of the new chart's archive or folder: --chart PATH",
        )
    installs = _read_consul_version(context, chart, path) or consul
    if not installs:
        raise UsageError(f"chart {chart} does not specify its Consul version", hint="add --consul-version VERSION")
    if consul and not _can_run(installs, consul):
        raise UsageError(
            f"official chart {chart} installs Consul {installs}, not {consul}",
            hint="remove --chart-version or --consul-version",
        )
    return UpgradeTarget(consul or installs, chart, path)


def choose_target(federation: Federation, consul: str, folder: Path) -> UpgradeTarget:
    """Return the target with the newest chart for a version of Consul, or with the current chart if there is none."""
    chart = _choose_chart(federation, consul) or federation.chart_version
    if chart == federation.chart_version or not federation.chart_path:
        return UpgradeTarget(consul, chart, federation.chart_path)
    return UpgradeTarget(consul, chart, str(folder / f"{CONSUL_CHART}-{chart}.tgz"))


def update_images(federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Values:
    """Return the user's values with new tags for the images that they name. The chart selects all other images."""
    values = datacenter.values
    if mesh_images.get_user_image(values):
        values = mesh_images.pin_version(values, target.consul, federation.image_registry)
    return official_values.follow_chart(values, federation.with_chart_of(datacenter).chart_version, target.chart)


def get_installed_target(federation: Federation, datacenter: Datacenter, installed: InstalledVersion) -> UpgradeTarget:
    """Return the installed versions as a target, with the path of their chart if that chart was a local file."""
    candidates = (federation.with_chart_of(datacenter), federation)
    path = next((found.chart_path for found in candidates if found.chart_version == installed.chart), "")
    return UpgradeTarget(installed.consul, installed.chart, path)


def complete(federation: Federation, target: UpgradeTarget) -> Federation:
    """Return the federation after the upgrade of all datacenters, which then use the same chart again."""
    datacenters = tuple(replace(dc, chart_version="", chart_path="") for dc in federation.datacenters)
    return replace(federation, datacenters=datacenters, chart_version=target.chart, chart_path=target.path)


def check_changes(federation: Federation, known: Federation, installed: Collection[str]) -> Iterator[UsageError]:
    """Yield an error for each version of the chart that ``federate`` would replace in the ``installed`` datacenters."""
    before = {dc.name: known.with_chart_of(dc).chart_version for dc in known.datacenters}
    moved: dict[str, list[str]] = {}
    for dc in federation.datacenters:
        version = before.get(dc.name, "")
        if dc.name in installed and version not in ("", federation.with_chart_of(dc).chart_version):
            moved.setdefault(version, []).append(dc.name)
    for version, names in moved.items():
        yield from _create_errors(", ".join(names), version, federation, known)


def _read_consul_version(context: Context, chart: str, path: str) -> str:
    """Return the Consul version that a chart installs. Read unknown charts, which may need a download."""
    if chart in chart_versions.VERSIONS:
        return chart_versions.consul_version(chart)
    federation = replace(context.federation, chart_version=chart, chart_path=path)
    found = official_source.read_consul_version(federation, context.helm(federation.primary.name))
    return found if versions.is_version(found) else ""


def _can_run(installs: str, consul: str) -> bool:
    """Return whether a chart can run a version instead of its own. HashiCorp supports a whole series."""
    is_same_series = versions.parse_series(consul) == versions.parse_series(installs)
    return is_same_series and versions.parse(consul) >= versions.parse(installs)


def _choose_chart(federation: Federation, consul: str) -> str:
    """Return the newest chart that can run a version of Consul, or an empty string."""
    known = (*chart_versions.VERSIONS, federation.chart_version)
    fitting = [each for each in known if _can_run(chart_versions.consul_version(each), consul)]
    return max(fitting, key=versions.parse, default="")


def _find_chart(context: Context, consul: str) -> UpgradeTarget:
    """Return the newest supported chart that can run a version of Consul."""
    if not consul:
        raise UsageError("no new version given", hint=f"add a version: --consul-version {versions.NEWEST}")
    chart = _choose_chart(context.federation, consul)
    if not chart:
        raise UsageError(
            f"no supported version of the official chart installs Consul {consul}",
            hint=f"use --chart-version with one of these versions: {chart_versions.format_versions()}",
        )
    return resolve_target(context, consul=consul, chart=chart, path="")


def _create_errors(names: str, before: str, federation: Federation, known: Federation) -> Iterator[UsageError]:
    after = federation.chart_version
    consul = chart_versions.consul_version(after)
    why = versions.explain_refused_upgrade(chart_versions.consul_version(before), consul)
    if why:
        yield UsageError(
            f"can't change the chart from {before} to {after}: {why}",
            hint=f"keep version {before}, or remove the federation with meshkit destroy and create a new one",
            scope=names,
        )
    elif not federation.gitops:
        # The user needs a local chart again if the current one is local.
        path = federation.chart_path or ("PATH" if known.chart_path else "")
        yield UsageError(
            f"meshkit federate can't upgrade the chart from {before} to {after}",
            hint=f"upgrade one datacenter after the other: {format_command(known, UpgradeTarget('', after, path))}",
            scope=names,
        )
