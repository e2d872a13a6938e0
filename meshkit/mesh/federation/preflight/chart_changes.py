"""Check whether ``federate`` would change Consul's version in existing datacenters.

Users must run ``meshkit upgrade`` instead, because it checks the mesh first and can continue after an interruption.
With GitOps, users control the rollout, so only upgrades that Consul doesn't support are refused. This also applies to
images in the Helm values.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Federation
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts


def find_chart_changes(
    federation: Federation, known: Federation | None, seen: Mapping[str, ClusterFacts]
) -> Iterator[UsageError]:
    """Yield an error for each version that can't be installed. ``known`` is the federation of the last run."""
    yield from _find_refused_images(federation, seen)
    if known is not None:
        installed = {name for name, facts in seen.items() if facts.has_servers}
        yield from get_chart(federation).upgrades.check_changes(federation, known, installed)


def _find_refused_images(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[UsageError]:
    """Yield an error for each image in the Helm values to which Consul doesn't support a direct upgrade."""
    for dc in federation.datacenters:
        before = seen[dc.name].consul_version if dc.name in seen else ""
        after = mesh_images.get_version(mesh_images.get_user_image(dc.values))
        if before == after or not versions.is_version(before) or not versions.is_version(after):
            continue
        if why := versions.explain_refused_upgrade(before, after):
            hint = f"change values.global.image to a supported version: {versions.UPGRADE_RULES}"
            yield UsageError(why, hint=hint, scope=dc.name)
