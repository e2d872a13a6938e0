"""Define what the operations on releases return. These values contain no secrets."""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.errors import UnreachableError
from meshkit.base.model.changes import Deletion

CURRENT = "up to date"
STANDBY = "standby"
RUNNING = "in progress"
UNREACHABLE = "unreachable"
DRIFTED = "drifted"
NOT_READY = "not ready"
SECRET_DRIFT = "(only --heal-secrets discards it)"  # noqa: S105 - no secret
"""The end of a line of drift about a value in a Secret."""

TASK = "deploy"
"""The name under which the operations report their progress."""


@dataclass(frozen=True)
class ClusterChange:
    """What an operation does in a cluster, and why. ``wave`` starts at 1, and is 0 for a cluster that stays as it is.

    ``action`` is install, upgrade, verify, rollback, uninstall, heal, none, standby, skipped or "not chosen".
    """

    cluster: str
    action: str
    reason: str = ""
    wave: int = 0
    installed: str = ""
    differences: tuple[str, ...] = ()


@dataclass(frozen=True)
class Rollout:
    """The changes that an operation made to a release. After a dry run, these are the planned changes.

    ``traffic`` lists the changes to the mesh's routing, and ``warnings`` lists possible problems. ``deletions`` lists
    the data that the operation deletes. ``rollback_deletions`` lists the new data that a rollback would delete.
    """

    name: str
    namespace: str
    version: str
    clusters: tuple[ClusterChange, ...]
    traffic: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    deletions: tuple[Deletion, ...] = ()
    rollback_deletions: tuple[Deletion, ...] = ()

    @property
    def changed(self) -> tuple[str, ...]:
        """Return the clusters that the operation changes."""
        return tuple(each.cluster for each in self.clusters if each.wave)


@dataclass(frozen=True)
class ReleaseStatus:
    """A release in one cluster. ``drift`` lists the changes by hand.

    ``state`` is "up to date", standby, "in progress", behind, interrupted, failed, drifted, "not ready" or unreachable.
    """

    name: str
    namespace: str
    cluster: str
    version: str
    revision: int
    state: str
    detail: str = ""
    drift: tuple[str, ...] = ()

    @property
    def healthy(self) -> bool:
        """Return whether the release needs no attention."""
        return self.state in (CURRENT, STANDBY, RUNNING)

    @property
    def exit_code(self) -> int:
        """Return the exit code of ``deploy status`` for this state."""
        return UnreachableError.exit_code if self.state == UNREACHABLE else int(not self.healthy)


@dataclass(frozen=True)
class HistoryEntry:
    """One cluster's part in a run. ``started`` is in UTC, and the same for all clusters of the run."""

    name: str
    namespace: str
    cluster: str
    started: str
    operator: str
    action: str
    version: str
    revision: int
    result: str
