"""Reach the clusters of releases, and their federation only if they need one."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from meshkit.clusters import clients, cluster_selection
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.deploy import routed_services
from meshkit.deploy.release_placement import Candidates
from meshkit.deploy.release_records import Extent
from meshkit.mesh.federation.caller import Caller

if TYPE_CHECKING:
    from meshkit.services.rollouts.release_exposures import MeshLink


@dataclass(frozen=True)
class ReleaseChoice:
    """The options that select releases and clusters. Empty ones select all."""

    name: str = ""
    namespace: str = ""
    contexts: Sequence[str] = ()
    tags: Sequence[str] = ()
    federation: str = ""
    skip_unreachable: bool = False

    @property
    def options(self) -> list[str]:
        """Return the options that select the same clusters, for a hint."""
        return [*(f"--context={each}" for each in self.contexts), *(f"--tag={each}" for each in self.tags)]


class Access:
    """The connections of one command, which ``stack`` closes."""

    def __init__(self, caller: Caller, choice: ReleaseChoice, stack: ExitStack) -> None:
        self._caller = caller
        self.choice = choice
        self._stack = stack
        self._link: MeshLink | None = None

    def select(self) -> Candidates:
        """Connect to the selected clusters. After ``open_mesh``, the names of datacenters select them too."""
        aliases = self._link.context.federation.contexts if self._link else {}
        words = [aliases.get(word) or word for word in self.choice.contexts]
        found = cluster_selection.select(words, self.choice.tags, namespace=self.choice.namespace or "default")
        return Candidates(clients.connect(found.clusters, self._caller.observe, self._caller.timeout_s), found, aliases)

    def open_mesh(self, name: str = "") -> MeshLink:
        """Connect to the chosen federation, or else to the one with this name, or else to the only one."""
        from meshkit.api import exposing
        from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
        from meshkit.services.rollouts.release_exposures import MeshLink

        if self._link is None:
            found = FederationChoice(self.choice.federation or name).find(self._caller)
            context = self._stack.enter_context(self._caller.connect(*found))
            self._link = MeshLink(
                context,
                partial(exposing.find_tagged, self._caller, context),
                partial(exposing.apply, dry_run=False),
                self.choice.skip_unreachable,
            )
        return self._link

    def find_mesh(self, session: Session[PlainCluster], extent: Extent) -> MeshLink | None:
        """Return the federation of a release that was exposed, unless its proxies are gone."""

        def has_proxies(cluster: PlainCluster) -> bool:
            return routed_services.has_proxies(session.kube[cluster.name], cluster.namespace)

        return (
            self.open_mesh(extent.federation) if extent.federation and any(session.each(has_proxies).values()) else None
        )

    def measure_latency(self, sources: Sequence[PlainCluster], destination: str, via: str) -> dict[str, float]:
        """Return the median round trips to the cluster of a context."""
        from meshkit.api import placement_latencies

        return placement_latencies.measure(self._caller, self.choice.federation, sources, destination, via)
