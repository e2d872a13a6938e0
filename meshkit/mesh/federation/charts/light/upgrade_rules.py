"""Upgrade Consul through the image in the light chart's values."""

from __future__ import annotations

from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.model.changes import InstalledVersion, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.federation.context import Context


def resolve_target(_: Context, *, consul: str, chart: str, path: str) -> UpgradeTarget:
    """Return the target for a version of Consul. Raise UsageError if it is missing, or if the user names a chart."""
    if chart or path:
        raise UsageError("--chart and --chart-version need the official chart", hint="use --consul-version instead")
    if not consul:
        raise UsageError("no new Consul version given", hint=f"add a version: --consul-version {versions.NEWEST}")
    return UpgradeTarget(consul)


def choose_target(_federation: Federation, consul: str, _folder: Path) -> UpgradeTarget:
    """Return the target for a version of Consul, which needs no other chart."""
    return UpgradeTarget(consul)


def update_images(federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Values:
    """Return the user's values with the target's image of Consul."""
    return mesh_images.pin_version(datacenter.values, target.consul, federation.image_registry)


def get_installed_target(
    _federation: Federation, _datacenter: Datacenter, installed: InstalledVersion
) -> UpgradeTarget:
    """Return the installed version of Consul as a target."""
    return UpgradeTarget(installed.consul)


def complete(federation: Federation, _: UpgradeTarget) -> Federation:
    """Return the federation unchanged, because the upgrade has stored the version in each datacenter's values."""
    return federation


def check_changes(*_: object) -> tuple[UsageError, ...]:
    """Return nothing, because ``federate`` may replace the chart that an older or newer meshkit has included."""
    return ()
