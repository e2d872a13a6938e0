"""Describe the next revision of a release in one cluster, and the plan for all its clusters."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.clusters.backends.client_protocols import Installation, Manifest
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.deploy.app_yaml import Release
from meshkit.deploy.helm_revisions import Site
from meshkit.deploy.readiness import UNWATCHED
from meshkit.deploy.release_records import Extent, Record


@dataclass(frozen=True)
class Target:
    """A chosen cluster.

    ``objects`` and ``hooks`` are what the chart renders, or what an up-to-date release contains.
    """

    site: Site
    wanted: Installation
    objects: Sequence[Manifest] = field(default=(), repr=False)
    hooks: Sequence[Manifest] = field(default=(), repr=False)
    warnings: Sequence[str] = ()
    """What the preview can't know, and what the API server warns about."""
    is_previewed: bool = True
    """Whether ``objects`` and ``hooks`` are known. If not, they are empty, and only Helm renders the chart."""
    is_provisional: bool = False
    """Whether the rollout of needed releases can change the objects, so that the release is planned again."""
    is_forced: bool = False
    """Whether the cluster gets a new revision even if its chart and values are unchanged."""

    def warn(self, *texts: str) -> Target:
        """Return the target with more warnings."""
        return replace(self, warnings=(*self.warnings, *texts))

    @property
    def is_outdated(self) -> bool:
        """Return whether the cluster needs a new revision."""
        current = self.site.current
        is_same = (current.mark or "").removesuffix(UNWATCHED) == self.wanted.description.removesuffix(UNWATCHED)
        return self.is_forced or current.status != "deployed" or not is_same

    @property
    def needs_work(self) -> bool:
        """Return whether the cluster needs a new revision, or the checks of the current one."""
        return self.is_outdated or self.site.is_unverified


@dataclass(frozen=True)
class Plan:
    """The rollout of a release. ``reasons`` say why each cluster was or wasn't chosen.

    ``continued`` is the record of an earlier rollout that this one completes.
    """

    release: Release
    version: str
    session: Session[PlainCluster]
    targets: Mapping[str, Target]
    reasons: Mapping[str, str]
    extent: Extent
    continued: Record | None = None
    waves: Sequence[Sequence[str]] = ()
