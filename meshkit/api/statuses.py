"""Read the status of a federation."""

from __future__ import annotations

from dataclasses import replace

from meshkit.api import program_versions
from meshkit.federation import drift, observe, placement
from meshkit.federation.context import Context
from meshkit.federation.rotation import catalog
from meshkit.model.federation import FederationState


def read(context: Context) -> FederationState:
    """Return the state of all datacenters and links, with drift, versions and unfinished rotations."""
    seen = placement.add(context, observe.observe(context, drift.create_finder(context)), with_crowding=False)
    readable = [context.get_cluster(dc.name) for dc in seen.datacenters if not dc.error]
    programs = program_versions.read(context, readable)
    datacenters = tuple(replace(dc, programs=programs.get(dc.name, ())) for dc in seen.datacenters)
    return replace(
        seen,
        datacenters=datacenters,
        unfinished_rotations=catalog.find_unfinished(context.state),
        is_gitops=context.federation.gitops,
    )
