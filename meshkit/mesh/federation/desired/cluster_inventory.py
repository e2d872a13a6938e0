"""List the clusters of all kubeconfigs, and check whether they can join a federation.

Each cluster gets the preflight checks for a federation of only this cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import DEFAULT_FEDERATION, LIGHT_CHART, Datacenter, Federation
from meshkit.base.model.federation_state import Candidate
from meshkit.base.redaction import escape_breaks
from meshkit.clusters import cluster_selection
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import markers
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.federation.preflight import cluster_facts, cluster_requirements
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import preflight_step


@dataclass(frozen=True)
class Inventory:
    """Reads clusters and checks whether they can join a federation. ``namespace`` is Consul's namespace.

    ``chart`` is the kind of chart to install, or empty for the default.
    """

    open: Callable[[str], Kube]
    clock: Clock
    namespace: str
    timeout_s: float
    chart: str = ""

    def take(self, contexts: Sequence[Candidate]) -> tuple[Candidate, ...]:
        """Read all clusters concurrently. Clusters that miss the deadline have an error."""
        looks = {bare.context: partial(self._look, bare) for bare in contexts}
        seen, unseen = call_all(looks, self.timeout_s)
        return tuple(seen.get(bare.context) or replace(bare, error=unseen[bare.context].text) for bare in contexts)

    def _look(self, bare: Candidate) -> Candidate:
        kube = self.open(bare.context)
        return self._evaluate(kube, cluster_selection.read_cluster(kube, bare))

    def _evaluate(self, kube: Kube, found: Candidate) -> Candidate:
        datacenter = Datacenter(
            datacenter_name(found.context),
            found.context,
            primary=True,
            namespace=self.namespace,
            platform=found.platform,
        )
        alone = Federation(DEFAULT_FEDERATION, (datacenter,), self.chart or LIGHT_CHART)
        permissions = get_chart(alone).preflight.list_permissions(self.namespace)
        seen = cluster_facts.observe(kube, datacenter, self.clock, permissions)
        marker = seen.marker or (markers.read_marker(kube, seen.lives_in) if seen.lives_in else None)
        found = replace(found, uid=seen.uid)
        return _member(found, marker) if marker else replace(found, reason=_reason(kube, alone, seen))


def _member(found: Candidate, marker: Marker) -> Candidate:
    return replace(
        found, federation=marker.federation, datacenter=marker.datacenter, primary=marker.datacenter == marker.primary
    )


def _reason(kube: Kube, alone: Federation, seen: ClusterFacts) -> str:
    """Return the first reason why the cluster can't join and the number of further reasons, or an empty string."""
    datacenter = alone.primary
    cluster = {alone.primary.name: seen}
    found = [
        *preflight_step.find_problems(cluster, State(DEFAULT_FEDERATION)),
        *cluster_requirements.find_problems(alone, cluster),
        *get_chart(alone).preflight.find_obstacles(kube, datacenter),
    ]
    lines = [problem.text for problem in found]
    more = f" (and {len(lines) - 1} more)" if len(lines) > 1 else ""
    return f"{lines[0]}{more}" if lines else ""


def find_duplicates(found: Sequence[Candidate], known: Collection[str] = ()) -> dict[str, str]:
    """Return the redundant contexts of clusters with several contexts, each with the context to use instead.

    Prefer contexts in ``known``, then contexts that can join.
    """
    return cluster_selection.find_duplicates(
        sorted(found, key=lambda each: (each.context not in known, bool(each.reason)))
    )


def exclude_duplicates(found: Sequence[Candidate]) -> tuple[Candidate, ...]:
    """Return the candidates. If a cluster has several contexts, mark all but one context as unable to join."""
    same = find_duplicates(found)
    return tuple(
        replace(each, reason=f"duplicate of context {same[each.context]}")
        if each.can_join and each.context in same
        else each
        for each in found
    )


def require_joinable(chosen: Sequence[Candidate], federation: str) -> None:
    """Raise MeshkitError if a chosen cluster is unreachable, in another federation, or can't join."""
    lines = [
        escape_breaks(f"{each.context}: {why}")
        for each in chosen
        if (why := each.error or each.reason or _elsewhere(each, federation))
    ]
    if lines:
        raise MeshkitError(
            f"{len(lines)} of the {len(chosen)} clusters with these tags can't join {federation}",
            hint="fix these problems, or name the clusters instead of using --tag",
            detail="\n".join(lines),
        )


def _elsewhere(each: Candidate, federation: str) -> str:
    return f"already in federation {each.federation}" if each.federation not in ("", federation) else ""
