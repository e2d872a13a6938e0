"""Change one release under its leases: keep its records up to date, and run helm.

A ``Run`` acquires the release's lease in each cluster, and checks that no other run has changed the release since the
plan. It stores each stage before it begins, so that the next run can continue after an interruption.

``upgrade``, ``roll_back`` and ``uninstall`` each first check that the plan has named what they delete. While helm runs,
the run watches the pods of hooks, and stops helm if one can't start.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Self

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Finished, Started
from meshkit.clusters import command_events
from meshkit.clusters.backends.client_protocols import Deployer, Manifest
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.lease import TIME, Lease, get_operator
from meshkit.clusters.pod_problems import CHECK_S
from meshkit.clusters.session import Session
from meshkit.deploy import (
    helm_revisions,
    post_renderer,
    readiness,
    release_losses,
    release_preview,
    release_records,
    rendered_objects,
)
from meshkit.deploy.helm_revisions import ABSENT, Revision, Site
from meshkit.deploy.release_plans import Target
from meshkit.deploy.release_records import Entry, Extent, ReleaseLease
from meshkit.deploy.routed_services import Routes


class Run:
    """A change of one release. Entering it raises MeshkitError if another run is active, or has changed the release."""

    def __init__(self, session: Session[PlainCluster], sites: Mapping[str, Site]) -> None:
        self.session = session
        self.records = {name: site.record for name, site in sites.items()}
        self.name = next(iter(self.records.values())).name
        self._leases = {
            each.name: ReleaseLease(session, each, release_records.PREFIX + self.name, f"release {self.name}")
            for each in session.clusters
        }

    def __enter__(self) -> Self:
        first, *others = sorted(self.session.clusters, key=lambda each: each.name)
        began = self.session.clock.monotonic()
        self.session.observe(Started("lock"))
        try:
            self._acquire(first)  # of two simultaneous runs, only one passes this
            self.session.each(self._acquire, others)
        except BaseException:
            self.__exit__()
            raise
        self.session.observe(
            Finished("lock", self.session.clock.monotonic() - began, text=f"locked release {self.name}")
        )
        return self

    def __exit__(self, *_: object) -> None:
        self.session.installs.stop()
        call_each(Lease.release, self._leases.values())

    def start(self, entries: Mapping[str, Entry], extent: Extent | None = None) -> dict[str, MeshkitError]:
        """Add an entry to each of these clusters, later than all earlier ones. Return the errors by cluster."""
        earlier = (
            datetime.fromisoformat(entry.started).astimezone(UTC)
            for each in self.records.values()
            for entry in each.entries
        )
        started = max([self.session.clock.now(), *(each + timedelta(microseconds=1) for each in earlier)]).strftime(
            TIME
        )
        for name, entry in entries.items():
            record = self.records[name].add(
                replace(entry, started=started, operator=os.environ.get("MESHKIT_OPERATOR", "")[:200] or get_operator())
            )
            self.records[name] = replace(record, extent=extent or record.extent)
        return self.session.try_each(lambda each: self.update(each.name), map(self.session.get_cluster, entries))[1]

    def update(self, name: str, **changes: Any) -> None:
        """Change a cluster's newest entry. Raise MeshkitError if this run has lost the lease."""
        *earlier, entry = self.records[name].entries
        self._leases[name].require()
        self.records[name] = replace(self.records[name], entries=(*earlier, replace(entry, **changes)))
        release_records.write(self.session.kube[name], self.records[name])

    def report(self, names: Iterable[str], stage: str) -> None:
        """Store what the run is doing in these clusters, for ``deploy status`` and the live page."""
        call_each(lambda name: self.update(name, result="running", stage=stage), names)

    def read(self, name: str) -> Site:
        """Read a cluster again."""
        return Site.read(self.session.kube[name], self.session.get_cluster(name), self.name)

    def record_failure(self, name: str) -> None:
        """Store that a cluster has failed, if it is still reachable."""
        with suppress(MeshkitError):
            self.update(name, result="failed")
            helm_revisions.mark_failed(self.read(name))

    def record_success(self, site: Site) -> None:
        """Store that a cluster's revision has passed all checks. ``site`` is from before the run."""
        self.update(site.cluster.name, result="done", stage="")
        if site.current.is_unready:
            helm_revisions.mark_verified(site.read_again())

    def recover(self, site: Site) -> None:
        """Let Helm work again after a killed run. Raise MeshkitError if another program is changing the release."""
        site.require_idle()
        if site.current.is_pending:
            self._leases[site.cluster.name].require()
            site.revisions.abandon(site.current.number)

    def call_helm(
        self, cluster: PlainCluster, work: Callable[[threading.Event], None], hooks: Iterable[Manifest] = ()
    ) -> None:
        """Run helm, and stop it if the pod of a hook can't start."""
        installs = self.session.installs
        failures = []
        jobs = [each for each in hooks if each["kind"] == "Job"]
        knows_secrets = not jobs

        def pending() -> str:
            nonlocal knows_secrets
            try:
                return "helm not finished yet" if installs.is_running(cluster.name, CHECK_S) else ""
            except UnreachableError as error:  # the wait would retry
                failures.append(error)
                return ""
            finally:
                knows_secrets = knows_secrets or self._remember_secrets(cluster.name)

        self._leases[cluster.name].require()
        action = self.records[cluster.name].last.action
        command = f"deploy {action} {self.name}" if action in ("rollback", "delete") else f"deploy for {self.name}"
        command_events.record(self.session, command, release_records.PREFIX + self.name, [cluster])
        installs.start(cluster.name, work)
        try:
            readiness.wait(self.session, cluster, pending, jobs)
        finally:
            installs.stop(cluster.name)
        for error in failures:
            raise error

    def _remember_secrets(self, name: str) -> bool:
        """Keep the new revision's random Secrets out of the logs of hooks. Return whether that revision exists."""
        try:
            site = self.read(name)
        except UnreachableError:
            return False
        release_preview.remember_secrets(site, [*site.current.objects, *site.current.hook_objects])
        return site.current.number == site.record.last.revision

    def _acquire(self, cluster: PlainCluster) -> None:
        self._leases[cluster.name].acquire()
        found = release_records.read(self.session.kube[cluster.name], cluster.namespace, self.name)
        if found.last != self.records[cluster.name].last:
            raise MeshkitError(
                f"{found.last.operator or 'another run'} changed release {self.name} in the meantime",
                "run the command again",
            )
        self.records[cluster.name] = found


POST_RENDERER_FAILURE = "error while running post render"


def upgrade(run: Run, deployer: Deployer, target: Target, routes: Routes, version: str) -> None:
    """Install a target's revision. ``version`` is the chart's, for the record."""
    name = target.site.cluster.name
    approvals = run.session.approvals
    transition = release_losses.plan_upgrade(run.session.kube[name], target)
    approvals.require(transition.find_deletions())
    # Templates can look up objects, so Helm may render other objects than the preview did.
    at_risk = replace(transition, new=(), hooks=()).find_losses()
    required = {rendered_objects.get_title(cause) for deletion, cause in at_risk if cause and deletion not in approvals}
    wanted = replace(target.wanted, post_renderer=post_renderer.get_program(routes, required))
    run.update(name, result="running", stage="upgrading", revision=wanted.revision, installed=version)
    try:
        run.call_helm(target.site.cluster, partial(deployer.upgrade, target.site.release, wanted), target.hooks)
    except MeshkitError as error:
        if not (required and POST_RENDERER_FAILURE in error.text):
            raise
        message = f"{error.text} {error.detail}".partition(post_renderer.REFUSAL)[2]  # Helm 4 drops it
        missing = [each for each in sorted(required) if each in message] or sorted(required)
        raise MeshkitError(
            f"{post_renderer.REFUSAL} {' or '.join(missing)}, which the plan did not name",
            hint="run the command again to get a current plan. If the chart's preview is wrong, use helm upgrade",
            scope=name,
        ) from error
    helm_revisions.tidy_history(run.read(name))


def roll_back(run: Run, deployer: Deployer, site: Site, goal: Revision) -> None:
    """Install a copy of an earlier revision."""
    name = site.cluster.name
    transition = release_losses.plan_rollback(run.session.kube[name], site, goal)
    run.session.approvals.require(transition.find_deletions())
    number = site.current.number + 1
    run.update(name, result="running", stage="rolling back", revision=number)
    with site.revisions.extend(site.current.number, transition.find_returning()):
        run.call_helm(site.cluster, partial(deployer.roll_back, site.release, goal.number))
    site.revisions.label(number, goal.mark or "rollback")
    helm_revisions.tidy_history(run.read(name))


def uninstall(run: Run, deployer: Deployer, site: Site) -> None:
    """Uninstall a release if it exists."""
    name = site.cluster.name
    run.session.approvals.require(release_losses.plan_rollback(run.session.kube[name], site, ABSENT).find_deletions())
    run.report([name], "uninstalling")
    run.call_helm(site.cluster, partial(deployer.uninstall, site.release))
