"""Choose the version of Consul for an upgrade, and the chart that installs it."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.changes import UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context


def resolve_target(context: Context, consul: str, chart: str, path: str) -> UpgradeTarget:
    """Return the target for the given versions, or raise UsageError if the versions are unknown or don't match.

    ``path`` is an archive or folder with version ``chart`` of the chart.
    """
    if consul and not versions.is_version(consul):
        raise UsageError(f"invalid Consul version {consul}", hint=f"use three numbers, such as {versions.NEWEST}")
    return get_chart(context.federation).upgrades.resolve_target(context, consul=consul, chart=chart, path=path)


def apply_target(federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Datacenter:
    """Return a datacenter's configuration after its upgrade."""
    if "@" in mesh_images.get_user_image(datacenter.values):
        raise UsageError(
            "values.global.image refers to an image by its digest",
            hint="replace the digest with a tag, or set the new image's digest and run meshkit federate",
            scope=datacenter.name,
        )
    values = get_chart(federation).upgrades.update_images(federation, datacenter, target)
    return replace(
        datacenter, values=values, consul_version=target.consul, chart_version=target.chart, chart_path=target.path
    )
