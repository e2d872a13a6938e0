"""Work on several clusters in clouds at the same time."""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Finished, Note, Progress, Started
from meshkit.base.model.changes import Deletion
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.concurrent_calls import call_all
from meshkit.provision import contexts, losses, tofu
from meshkit.provision.cloud_cluster import CloudCluster
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.inventory import Inventory
from meshkit.provision.losses import Losses
from meshkit.provision.records import Plan, Record

T = TypeVar("T")
MAX_PARALLEL = 8
"""The provider for AWS needs about 1 GB of memory for each cluster."""


@dataclass(frozen=True)
class CloudProvider:
    """The ``Provider`` for AWS, Azure and Google Cloud."""

    inventory: Inventory
    timeout_s: float

    def choose_name(self, datacenter: str) -> str:
        """Return a name that no other cluster has."""
        return f"{self.inventory.federation}-{datacenter}-{secrets.token_hex(3)}"

    def plan(self, records: Sequence[Record]) -> list[Plan]:
        """Check the programs, the kubeconfig and the logins, and return a plan for each cluster."""
        for record in records:
            contexts.check(self.inventory.federation, record.name)
        tofu.find_program()
        for record in records:
            if not shutil.which(plugin := CLOUDS[record.spec.cloud].plugin):
                text = f"the login to the cluster needs {plugin}, which is not installed"
                raise MeshkitError(text, hint=get_catalog().plugins[plugin].install, scope=record.name)
        return self._each(records, lambda record: self._open(record).plan())

    def apply(self, plans: Sequence[Plan]) -> None:
        """Create or update clusters, and add their contexts. If one fails, the others finish."""
        actions = {plan.record.name: plan.action for plan in plans}
        clock = self.inventory.clock
        observe = self.inventory.observe

        def apply(record: Record) -> None:
            begin = clock.monotonic()
            action = actions[record.name]
            if action == "keep":
                contexts.add(self.inventory, record)
            else:
                observe(Started("cluster", record.name, CLOUDS[record.spec.cloud].expected_s))
                self._open(record).apply()
            verb = "updated" if action == "update" else "created"
            text = "already up to date" if action == "keep" else f"{verb} {record.cloud_name}"
            observe(
                Finished(
                    task="cluster",
                    seconds=clock.monotonic() - begin,
                    scope=record.name,
                    changed=action != "keep",
                    text=text,
                )
            )

        trials = [plan.record for plan in plans if _needs_trial(plan)]
        self._each(trials, lambda record: self._open(record).try_region())
        self._each([plan.record for plan in plans], apply)

    def check_access(self, records: Sequence[Record]) -> None:
        """Check the state and the login of each cluster."""
        self._each(records, lambda record: self._open(record).check_access())

    def list_losses(self, records: Sequence[Record]) -> list[Losses]:
        """Return what is deleted with each cluster."""

        def read(record: Record) -> Losses:
            if not record.access:  # the cluster never had a context
                return Losses((losses.name_cluster(record),))
            self.inventory.observe(Progress("cluster", "listing the volumes", record.name))
            try:
                session = contexts.connect(self.inventory, record, record.access, self.timeout_s)
                return losses.read(session.kube[record.name], record)
            except MeshkitError as error:
                return losses.describe_unreadable(record, error)

        return self._each(records, read)

    def delete(self, records: Sequence[Record], named: Sequence[Deletion], *, force: bool) -> list[str]:
        """Delete clusters and return what stays in the clouds. If one fails, the others finish."""
        clock = self.inventory.clock
        observe = self.inventory.observe

        def delete(record: Record) -> list[str]:
            begin = clock.monotonic()
            observe(Started("delete cluster", record.name, CLOUDS[record.spec.cloud].expected_s))
            left = self._open(record).delete(named, force=force)
            observe(Finished("delete cluster", clock.monotonic() - begin, record.name, text="deleted"))
            for each in left:  # now, because another cluster may fail
                observe(Note(f"not deleted: {each}", record.name))
            return [f"{record.cloud_name} in {record.spec.cloud} {record.spec.region}: {each}" for each in left]

        return [each for left in self._each(records, delete) for each in left]

    def _open(self, record: Record) -> CloudCluster:
        return CloudCluster(self.inventory, record, self.timeout_s)

    def _each(self, records: Sequence[Record], work: Callable[[Record], T]) -> list[T]:
        def call(record: Record) -> T:
            try:
                return work(record)
            finally:
                self.inventory.observe(Progress("cluster", "", record.name))

        calls = {record.name: partial(call, record) for record in records}
        results, errors = call_all(calls, cancel=self.inventory.clock.cancel, limit=MAX_PARALLEL)
        if len(errors) > 1:
            raise CombinedError(f"{len(errors)} of {len(records)} clusters failed", tuple(errors.values()))
        for error in errors.values():
            raise error
        return list(results.values())


def _needs_trial(plan: Plan) -> bool:
    trial = CLOUDS[plan.record.spec.cloud].trial
    return any(change.action == "create" and change.what == trial for change in plan.changes)
