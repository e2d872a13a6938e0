"""Connect the releases of one command to a federation."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.model.exposure import Exposure
from meshkit.base.model.federation import Federation
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.exposures import FindTagged


@dataclass
class MeshLink:
    """A federation whose exposures change from release to release. ``store`` saves and applies them under its lock."""

    context: Context
    find_tagged: FindTagged
    store: Callable[[Context, Sequence[Exposure]], object]
    skip_unreachable: bool = False
    planned: dict[str, Exposure] = field(default_factory=dict)
    """The exposures of the command's releases by name. All releases are planned before the first one starts."""

    def get_planned_federation(self) -> Federation:
        """Return the federation after the rollouts that are planned so far."""
        known = {each.name: each for each in self.context.federation.exposures} | self.planned
        return replace(self.context.federation, exposures=tuple(known.values()))

    def find_datacenters(self, session: Session[PlainCluster]) -> dict[str, str]:
        """Return the datacenters of those clusters that have one, by cluster."""
        by_context = {dc.context: dc.name for dc in self.context.clusters}
        return {each.name: by_context[each.context] for each in session.clusters if each.context in by_context}

    def update(self, context: Context, changed: Sequence[Exposure]) -> None:
        """Apply the exposures of a context, and wait for the proxies of the changed ones."""
        self.store(context, changed)
        self.context = context
