"""List the clusters of the kubeconfig, and select them by tags."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.base.config import tags
from meshkit.base.errors import UsageError
from meshkit.base.events import Progress
from meshkit.base.model.federation import DEFAULT_FEDERATION, DEFAULT_NAMESPACE
from meshkit.base.model.federation_state import Candidate
from meshkit.base.redaction import escape_breaks
from meshkit.clusters import clients, cluster_selection
from meshkit.clusters.backends.clock import SystemClock
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import cluster_inventory, federation_lookup
from meshkit.mesh.federation.mesh_yaml import mesh_file

TIMEOUT_S = cluster_selection.TIMEOUT_S


def find_contexts(caller: Caller, selectors: Sequence[str], name: str, options: Mapping[str, Any]) -> list[str]:
    """Return the contexts of the clusters with these tags. Raise MeshkitError if a cluster can't join.

    Return only one context for each cluster, and skip clusters whose tags are unknown.
    """
    wanted = tags.parse_selectors(selectors)
    namespace = options.get("namespace", "")
    identity = federation_lookup.find(name or DEFAULT_FEDERATION, namespace)
    members = identity.federation.datacenters if identity else ()
    chart = identity.federation.chart if identity else _choose_chart(mesh_file.get_chart_keys(options))
    found = find_candidates(caller, selectors, namespace or DEFAULT_NAMESPACE, TIMEOUT_S, chart)
    chosen = [each for each in found if tags.has_tags(each.tags, wanted)]
    for each in found:
        if each not in chosen:
            caller.say(f"{escape_breaks(each.context)}: skipped, because its tags are unknown: {each.error}")
    if not chosen:
        raise UsageError(f"no cluster has the tags {', '.join(selectors)}", hint="list all tags: meshkit discover")
    duplicates = cluster_inventory.find_duplicates(chosen, [dc.context for dc in members])
    for context, kept in duplicates.items():
        caller.say(escape_breaks(f"{context}: skipped, because context {kept} uses the same cluster"))
    chosen = [each for each in chosen if each.context not in duplicates]
    owners = {each.federation for each in chosen}
    cluster_inventory.require_joinable(chosen, name or (len(owners) == 1 and owners.pop()) or DEFAULT_FEDERATION)
    return [each.context for each in chosen]


def _choose_chart(options: Mapping[str, str]) -> str:
    """Return the kind of chart, or an empty string if it is not set or invalid. Invalid options are reported later."""
    here = Path.cwd()
    return "" if any(mesh_file.find_chart_problems(options, here)) else mesh_file.choose_chart(options, here).kind


def find_candidates(
    caller: Caller, selectors: Sequence[str], namespace: str, timeout_s: float, chart: str = ""
) -> tuple[Candidate, ...]:
    """Return the clusters with these tags (default: all clusters).

    Include unreachable clusters, because their tags are unknown. ``chart`` is the kind of chart to install, or empty
    for the default.
    """
    wanted = tags.parse_selectors(selectors)
    bare = cluster_selection.list_candidates()
    caller.observe(Progress("discover", f"connecting to {len(bare)} clusters"))
    found = cluster_inventory.Inventory(clients.open_unasked, SystemClock(), namespace, timeout_s, chart).take(bare)
    return tuple(each for each in found if tags.has_tags(each.tags, wanted) or (each.error and wanted))
