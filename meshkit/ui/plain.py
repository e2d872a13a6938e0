"""Prepare the page for clusters without a federation."""

from __future__ import annotations

from dataclasses import replace

from meshkit.api.plain_clusters import Connected
from meshkit.base.events import ignore
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import clients
from meshkit.ui.pages import ClusterPages
from meshkit.ui.watch import ClusterWatcher
from meshkit.ui.world import World


def create_pages(found: Connected, selection: str) -> tuple[ClusterPages, ClusterWatcher]:
    """Return the pages and their watcher. Include unreachable clusters, because they can recover."""
    session = replace(found.session, clusters=found.clusters, kube=clients.open_on_use(found.clusters), observe=ignore)
    shown = tuple(Datacenter(c.name, c.context, namespace=c.namespace, platform=c.platform) for c in found.clusters)
    world = World(Federation("", shown), selection=selection)
    for cluster in found.clusters:
        world.update(cluster.name, region=cluster.tags["region"])
    watcher = ClusterWatcher(world, session)
    return ClusterPages(world, watcher), watcher
