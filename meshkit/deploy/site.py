"""Describe what one cluster stores about a release."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Kube, ReleaseName
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy import records, revisions
from meshkit.deploy.records import Record
from meshkit.deploy.revisions import Revision, Revisions, Summary


@dataclass(frozen=True)
class Site:
    """What a cluster stores about a release."""

    cluster: PlainCluster
    record: Record
    revisions: Revisions
    current: Revision
    summaries: Mapping[int, Summary]

    @classmethod
    def read(cls, kube: Kube, cluster: PlainCluster, name: str) -> Site:
        """Read a release in the cluster's namespace."""
        stored = Revisions(kube, cluster.namespace, name)
        return cls(
            cluster=cluster,
            record=records.read(kube, cluster.namespace, name),
            revisions=stored,
            current=revisions.ABSENT,
            summaries={},
        ).read_again()

    def read_again(self) -> Site:
        """Read Helm's revisions again."""
        summaries = self.revisions.list_summaries()
        current = self.revisions.read(max(summaries, default=0))
        if current.status == "uninstalled":  # with --keep-history
            return replace(self, current=replace(revisions.ABSENT, number=current.number), summaries={})
        return replace(self, current=current, summaries=summaries)

    @property
    def deployed(self) -> int:
        """Return the revision with which Helm compares the next one: the last completed one, or else the last."""
        applied = max((number for number, each in self.summaries.items() if each.is_applied), default=0)
        if applied and self.summaries[applied].status != "superseded":
            return applied
        return max(self.summaries, default=0)

    def read_applied(self) -> Revision:
        """Return the revision ``deployed``."""
        return self.current if self.deployed == self.current.number else self.revisions.read(self.deployed)

    def is_own(self, number: int) -> bool:
        """Return whether meshkit has created a revision."""
        return number in self.summaries and self.summaries[number].is_own

    def find_goal(self) -> int:
        """Return the revision to which a rollback returns, or 0 if the rollout has installed the release.

        Commit 011abee6 copied ``before`` from any unfinished entry, even if later revisions had worked.
        """
        last = self.record.last
        if last.action != "deploy" or not (last.before or self.record.has_failed_install):
            return last.before
        between = [number for number in self.summaries if last.before < number < last.revision]
        applied = [number for number in between if self.summaries[number].status == "superseded"]
        if last.before:
            return max((number for number in applied if not self.is_own(number)), default=last.before)
        return max(applied or between, default=last.revision - 1)

    @property
    def release(self) -> ReleaseName:
        """Return the release as Helm needs it."""
        return ReleaseName(self.cluster.context, self.cluster.namespace, self.record.name)

    @property
    def history_command(self) -> str:
        """Return the command that lists the revisions, for a hint."""
        context, namespace, name = self.release
        return f"helm --kube-context {shlex.quote(context)} -n {namespace} history {name}"

    @property
    def is_overwritten(self) -> bool:
        """Return whether another program has created a revision after meshkit's last one."""
        return self.current.mark is None and self.current.number > self.record.last.revision

    @property
    def is_changed(self) -> bool:
        """Return whether the last rollout has changed the cluster."""
        last = self.record.last
        return bool(last.revision) and self.current.number != last.before

    @property
    def is_unverified(self) -> bool:
        """Return whether a rollout changed the cluster, and then failed or was interrupted."""
        return self.current.is_unready or (self.is_changed and not self.record.last.is_finished)

    @property
    def is_left_unverified(self) -> bool:
        """Return whether the cluster is unverified, and no other program has completed a revision or an uninstall."""
        is_unchanged = self.is_own(self.deployed) or self.deployed == self.record.last.before
        return self.is_unverified and bool(self.current.chart) and is_unchanged

    def require_idle(self) -> None:
        """Raise MeshkitError if another program is changing the release.

        Under the lease, meshkit's own helm has ended.
        """
        last = self.record.last
        current = self.current
        name = self.record.name
        if current.status == "uninstalling":
            is_own = last.action != "deploy" and not last.is_finished
        elif current.status == "pending-rollback":
            is_own = (last.action, last.revision) == ("rollback", current.number)
        else:
            is_own = current.mark is not None
        if current.is_pending and not is_own:
            raise MeshkitError(
                f"another program is changing Helm release {name} (status {current.status})",
                "wait until that program ends. If it was interrupted, recover the release: "
                f"helm --kube-context {shlex.quote(self.cluster.context)} -n {self.cluster.namespace} "
                f"rollback {name} {self.deployed}",
                scope=self.cluster.name,
            )
