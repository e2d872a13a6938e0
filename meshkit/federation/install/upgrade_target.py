"""Choose the version of Consul for an upgrade, and the official chart that installs it."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from meshkit.consul import images, official, upgrades
from meshkit.errors import UsageError
from meshkit.federation.context import Context
from meshkit.federation.install import charts
from meshkit.federation.state import state_directory
from meshkit.model.changes import InstalledVersion, UpgradeTarget
from meshkit.model.federation import DEFAULT_FEDERATION, Datacenter, Federation


def resolve_target(context: Context, consul: str, chart: str, path: str) -> UpgradeTarget:
    """Return the target for the given versions, or raise UsageError if the versions are unknown or don't match.

    ``path`` is an archive or folder with version ``chart`` of the official chart.
    """
    federation = context.federation
    if consul and not upgrades.is_version(consul):
        raise UsageError(f"invalid Consul version {consul}", hint="use three numbers, such as 1.22.7")
    if not federation.official:
        return _resolve_light(consul, chart, path)
    if not chart:
        return _find_chart(context, consul)
    if not official.find_known_version(chart):
        raise UsageError(
            f"official chart {chart} is not supported",
            hint=f"use one of these versions: {official.format_versions()}",
        )
    official.refuse_defect(chart)
    if federation.chart_path and not path:
        raise UsageError(
            f"can't find the new chart, because the installed chart came from {federation.chart_path}",
            hint="add the path of the new chart's archive or folder: --chart PATH",
        )
    installs = _read_consul_version(context, chart, path) or consul
    if not installs:
        raise UsageError(f"chart {chart} does not specify its Consul version", hint="add --consul-version VERSION")
    if consul and consul != installs:
        raise UsageError(
            f"official chart {chart} installs Consul {installs}, not {consul}",
            hint="remove --chart-version or --consul-version",
        )
    return UpgradeTarget(installs, chart, path)


def format_command(federation: Federation, target: UpgradeTarget) -> str:
    """Return the command for an upgrade, to use in a hint."""
    return f"meshkit upgrade {_format_options(federation, target)}"


def format_gitops_steps(federation: Federation, target: UpgradeTarget) -> str:
    """Return the steps for an upgrade with GitOps, to use in a hint."""
    if not target.chart:
        return (
            "set values.global.image in mesh.yaml, run meshkit render -f mesh.yaml, commit the files, "
            "then run meshkit federate -f mesh.yaml"
        )
    clusters = (dc.name if dc.name == dc.context else f"{dc.name}={dc.context}" for dc in federation.datacenters)
    command = f"meshkit federate --gitops {shlex.join(clusters)} {_format_options(federation, target)}"
    return f"run {command}. While the command waits, run meshkit render and commit the files"


def _format_options(federation: Federation, target: UpgradeTarget) -> str:
    """Return command-line options for a target.

    For the official chart, the options contain the chart's version, because several charts install the same Consul
    version.
    """
    if target.path:
        words = f"--chart {shlex.quote(target.path)}"
    elif target.chart:
        words = f"--chart-version {target.chart}"
    else:
        words = f"--consul-version {target.consul}"
    alone = federation.name == DEFAULT_FEDERATION and len(state_directory.known()) <= 1
    return words if alone else f"{words} --federation {federation.name}"


def apply_target(federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Datacenter:
    """Return a datacenter's configuration after its upgrade.

    The official chart selects its images. If the user configured other images, change their tags.
    """
    theirs = images.get_user_image(datacenter.values)
    if "@" in theirs:
        raise UsageError(
            "values.global.image refers to an image by its digest",
            hint="replace the digest with a tag, or set the new image's digest and run meshkit federate",
            scope=datacenter.name,
        )
    values: Mapping[str, Any] = datacenter.values
    if theirs or not federation.official:
        values = images.pin_version(datacenter.values, target.consul, federation.image_registry)
    if federation.official:
        values = images.follow_chart(values, federation.with_chart_of(datacenter).chart_version, target.chart)
    return replace(
        datacenter, values=values, consul_version=target.consul, chart_version=target.chart, chart_path=target.path
    )


def get_installed_target(federation: Federation, datacenter: Datacenter, installed: InstalledVersion) -> UpgradeTarget:
    """Return the installed versions as a target, with the path of their chart if that chart was a local file."""
    if not federation.official:
        return UpgradeTarget(installed.consul)
    candidates = (federation.with_chart_of(datacenter), federation)
    path = next((found.chart_path for found in candidates if found.chart_version == installed.chart), "")
    return UpgradeTarget(installed.consul, installed.chart, path)


def complete_upgrade(federation: Federation, target: UpgradeTarget) -> Federation:
    """Return the federation after the upgrade of all datacenters, which then use the same chart again."""
    if not federation.official:
        return federation
    datacenters = tuple(replace(dc, chart_version="", chart_path="") for dc in federation.datacenters)
    return replace(federation, datacenters=datacenters, chart_version=target.chart, chart_path=target.path)


def _resolve_light(consul: str, chart: str, path: str) -> UpgradeTarget:
    if chart or path:
        raise UsageError("--chart and --chart-version need the official chart", hint="use --consul-version instead")
    if not consul:
        raise UsageError("no new Consul version given", hint="add a version, such as --consul-version 1.22.7")
    return UpgradeTarget(consul)


def _read_consul_version(context: Context, chart: str, path: str) -> str:
    """Return the Consul version that a chart installs. Read unknown charts, which may need a download."""
    if chart in official.VERSIONS:
        return official.consul_version(chart)
    federation = replace(context.federation, chart_version=chart, chart_path=path)
    found = charts.get_consul_version(federation, context.helm(federation.primary.name))
    return found if upgrades.is_version(found) else ""


def _find_chart(context: Context, consul: str) -> UpgradeTarget:
    """Return the newest supported chart that installs a version of Consul."""
    if not consul:
        raise UsageError("no new version given", hint="add --consul-version, such as 1.22.7, or --chart-version")
    chart = official.chart_for(consul)
    if not chart:
        raise UsageError(
            f"no supported version of the official chart installs Consul {consul}",
            hint=f"use --chart-version with one of these versions: {official.format_versions()}",
        )
    return resolve_target(context, consul, chart, "")
