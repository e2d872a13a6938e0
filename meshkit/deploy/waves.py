"""Describe the rollout of a release, and carry it out.

For each wave, ``Waves`` drains the clusters, upgrades them, waits for their pods and checks, and returns their traffic.
After a failure, it stops, continues or rolls back, as the release's strategy says. The error's notes say what has
become of each cluster. ``describe_rollout`` shows the same plan before it starts, with the data that it would delete.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial

from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Finished, Started, TaskFailed
from meshkit.base.kubernetes import format_helm
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Deployer
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.pod_problems import PodError
from meshkit.deploy import (
    helm_revisions,
    readiness,
    release_losses,
    release_preview,
    release_run,
    release_values,
    rendered_objects,
    rollbacks,
    routed_services,
)
from meshkit.deploy.release_outcomes import ClusterChange, Rollout
from meshkit.deploy.release_plans import Plan, Target
from meshkit.deploy.release_records import Entry
from meshkit.deploy.release_run import Run
from meshkit.deploy.rollout import roll_out
from meshkit.deploy.traffic_control import GateError, TrafficControl


@dataclass
class Waves:
    """The rollout of one release. ``lost`` collects the clusters that become unreachable, if these may be skipped."""

    plan: Plan
    deployer: Deployer
    traffic: TrafficControl
    skip_unreachable: bool = False
    options: Sequence[str] = ()
    """The options that select the same clusters again, for hints."""
    lost: set[str] = field(default_factory=set)

    @property
    def has_work(self) -> bool:
        """Return whether the rollout would change anything."""
        is_new = not all(each.site.record.is_member for each in self.plan.targets.values())
        return bool(self.plan.waves or self.plan.continued or is_new or self.traffic.describe_changes())

    @cached_property
    def transitions(self) -> dict[str, release_losses.Transition]:
        """The runs of Helm by cluster."""
        session = self.plan.session
        outdated = [name for wave in self.plan.waves for name in wave if self.plan.targets[name].is_outdated]
        return session.each(
            lambda each: release_losses.plan_upgrade(session.kube[each.name], self.plan.targets[each.name]),
            map(session.get_cluster, outdated),
        )

    @cached_property
    def deletions(self) -> list[Deletion]:
        """The data that the rollout deletes."""
        return self._collect(release_losses.Transition.find_deletions)

    @cached_property
    def rollback_deletions(self) -> list[Deletion]:
        """The data that the rollout creates, and that an automatic rollback deletes again."""
        return self._collect(release_losses.Transition.find_new_data) if self._may_go_back else []

    @property
    def _may_go_back(self) -> bool:
        return self._on_failure == "rollback" or bool(self.plan.extent.gated)

    @property
    def _on_failure(self) -> str:
        return self.plan.release.rollout.on_failure or ("rollback" if self.plan.extent.gated else "stop")

    def run(self) -> None:
        """Change all clusters, after the user has seen the plan. An error's notes say what has become of them."""
        plan = self.plan
        session = plan.session
        on_failure = self._on_failure
        session.approvals.add(self.deletions)
        with Run(session, {name: each.site for name, each in plan.targets.items()}) as run:
            session.each(
                lambda each: run.recover(run.read(each.name)),
                [each.site.cluster for each in plan.targets.values() if each.site.current.is_pending],
            )
            if plan.waves or plan.continued or not all(each.is_member for each in run.records.values()):
                session.raise_errors(
                    run.start({name: self._create_entry(name) for name in plan.targets}, plan.extent), len(plan.targets)
                )
            try:
                self.traffic.begin(run)
                roll_out(
                    session,
                    partial(self._upgrade, run),
                    groups=[list(map(session.get_cluster, wave)) for wave in plan.waves],
                    prepare=lambda wave: self.traffic.hold(run, [each.name for each in wave]),
                    verify=partial(self._admit, run),
                    keep_going=on_failure == "continue",
                )
            except MeshkitError as error:
                self._handle(run, error, goes_back=on_failure == "rollback" or isinstance(error, GateError))
                raise
            self.traffic.finish(run)

    def _create_entry(self, name: str) -> Entry:
        """Return a cluster's entry. A continued rollout keeps the revisions to which a rollback returns."""
        site = self.plan.targets[name].site
        continued = self.plan.continued
        last = site.record.last
        has_work = any(name in wave for wave in self.plan.waves)
        entry = Entry(
            "deploy",
            self.plan.version,
            site.current.version,
            site.deployed,
            result="waiting" if has_work else "unchanged",
        )
        is_part = continued and last.action == "deploy" and last.started == continued.last.started and not has_work
        if not (site.is_left_unverified or is_part):
            return entry
        # Only the rollout that has installed a release may uninstall it again.
        is_later = (has_work and self.plan.targets[name].is_outdated) or last.action != "deploy"
        starts_anew = is_later and (not last.before or name in self._recovered)
        return replace(entry, before=site.deployed if starts_anew else last.before, revision=last.revision)

    @cached_property
    def _recovered(self) -> set[str]:
        """The clusters whose pods became ready after the last rollout had ended. Gates need more than ready pods."""
        session = self.plan.session

        def is_ready(cluster: PlainCluster) -> bool:
            site = self.plan.targets[cluster.name].site
            last = site.record.last
            was_waiting = site.is_left_unverified and last.action == "deploy" and last.stage == "upgrading"
            if not was_waiting or site.record.extent.gated or site.deployed != last.revision:
                return False
            is_applied = site.summaries[site.deployed].is_applied
            objects = site.read_applied().objects
            kube = session.kube[cluster.name]
            return is_applied and not readiness.find_unready(kube, cluster.namespace, objects, skip_paused=True)

        found = session.each(is_ready, map(session.get_cluster, self.transitions))
        return {name for name in found if found[name]}

    def _collect(self, find: Callable[[release_losses.Transition], list[Deletion]]) -> list[Deletion]:
        session = self.plan.session
        found = session.each(lambda each: find(self.transitions[each.name]), map(session.get_cluster, self.transitions))
        return [deletion for each in found.values() for deletion in each]

    def _upgrade(self, run: Run, cluster: PlainCluster) -> None:
        session = run.session
        target = self.plan.targets[cluster.name]
        began = session.clock.monotonic()
        session.observe(Started(run.name, cluster.name))
        try:
            if target.is_outdated:
                self._install(run, target)
            else:
                run.report([cluster.name], "checking")
            self._check(run, target)
        except MeshkitError as error:
            run.record_failure(cluster.name)
            session.observe(TaskFailed(run.name, error.text, cluster.name))
            if not (self.skip_unreachable and isinstance(error, UnreachableError)):
                raise
            self.lost.add(cluster.name)
            return
        if not self.plan.extent.gated:
            run.record_success(target.site)
        text = f"revision {run.records[cluster.name].last.revision} is ready"
        session.observe(Finished(run.name, session.clock.monotonic() - began, cluster.name, text=text))

    def _install(self, run: Run, target: Target) -> None:
        site = target.site
        name = target.site.cluster.name
        if max(site.revisions.list_statuses(), default=0) != site.current.number:
            raise MeshkitError(
                f"another program has changed Helm release {run.name} during the rollout",
                f"find out which one: {site.history_command}",
                scope=name,
            )
        if self._may_go_back:
            new = self.transitions[name].find_new_data()  # another program may have created some since the plan
            run.session.approvals.add(each for each in new if each in self.rollback_deletions)
            run.session.approvals.add(self.transitions[name].find_new_values())
        has_failed = site.is_left_unverified and site.deployed != site.record.last.before
        helm_revisions.prepare_upgrade(site, is_unready=has_failed and name not in self._recovered)
        with release_values.hide_in_errors(dict(target.wanted.values)):
            release_run.upgrade(run, self.deployer, target, self.traffic.get_routes(), self.plan.version)

    def _check(self, run: Run, target: Target) -> None:
        release = self.plan.release
        site = target.site
        # The preview can differ from the revision, because charts can use random names and look up objects.
        objects = site.revisions.read(target.wanted.revision).objects if target.is_outdated else target.objects
        release_preview.remember_secrets(site, objects)
        try:
            readiness.wait_until_ready(run.session, site.cluster, objects if release.wait == "pods" else ())
        except (DeadlineError, PodError) as error:
            if not release.expose:
                error.add_note("if the pods wait for a person or another service, use --wait helm or --wait none")
            raise
        if release.checks or release.helm_tests:
            run.report([site.cluster.name], "checking")
        for check in release.checks:
            readiness.run_check(run.session, site.cluster, check, objects)
        if release.helm_tests:
            try:
                run.call_helm(site.cluster, partial(self.deployer.test, site.release))
            except MeshkitError as error:
                context, namespace, name = site.release
                command = f"{format_helm(context, namespace)} test {name} --logs"
                error.hint = error.hint or f"run the tests with their logs: {command}"
                raise

    def _admit(self, run: Run, wave: Sequence[PlainCluster]) -> None:
        if self.plan.extent.gated and (names := [each.name for each in wave if each.name not in self.lost]):
            self.traffic.admit(run, names)
            call_each(run.record_success, [self.plan.targets[name].site for name in names])

    def _handle(self, run: Run, error: MeshkitError, *, goes_back: bool) -> None:
        call_each(run.record_failure, [name for name, each in run.records.items() if each.last.result == "running"])
        command = f"meshkit deploy rollback {shlex.join((run.name, '-n', self.plan.release.namespace, *self.options))}"
        if not self.plan.waves:
            return
        if not goes_back:
            for result, title in (("done", "upgraded"), ("waiting", "not started")):
                if names := [name for name, each in run.records.items() if each.last.result == result]:
                    error.add_note(f"{title}: {', '.join(names)}")
            sites, errors = run.session.try_each(lambda each: run.read(each.name))
            if errors or any(each.is_changed for each in sites.values()):
                error.add_note(f"to continue, run the command again. To go back, run: {command}")
            else:
                error.add_note("no cluster was changed")
            return
        try:
            names = rollbacks.after_failure(run, self.deployer, self.traffic, self.plan.release.rollout.parallel)
            error.add_note(f"rolled back {', '.join(names)}" if names else "no cluster was changed")
        except MeshkitError as failure:
            failures = failure.errors if isinstance(failure, CombinedError) else [failure]
            for each in failures:
                error.add_note(f"the rollback failed too: {each.message}")
            error.add_note(f"to finish the rollback, run: {command}")


def describe_rollout(rollout: Waves) -> Rollout:
    """Return what a rollout would change."""
    plan = rollout.plan
    routes = rollout.traffic.get_routes()
    waves = {name: number for number, wave in enumerate(plan.waves, 1) for name in wave}
    changed = map(plan.session.get_cluster, rollout.transitions)
    kept = plan.session.each(lambda each: rollout.transitions[each.name].find_kept(), changed)

    def describe(name: str, reason: str) -> ClusterChange:
        if not (target := plan.targets.get(name)):
            return ClusterChange(name, "skipped" if name in plan.extent.skipped else "not chosen", reason)
        current = target.site.current
        if name not in waves or not target.is_outdated:
            if name in waves:
                action = "verify"
            elif target.is_outdated:
                action = "standby"
            else:
                action = "none"
            return ClusterChange(
                cluster=name, action=action, reason=reason, wave=waves.get(name, 0), installed=current.version
            )
        transition = rollout.transitions[name]
        new = routed_services.route(transition.new, routes) if target.is_previewed else transition.new
        lines = rendered_objects.compare_objects(transition.old, new, plan.release.namespace, kept[name])
        return ClusterChange(
            cluster=name,
            action="upgrade" if current.chart else "install",
            reason=reason,
            wave=waves[name],
            installed=current.version,
            differences=tuple(lines),
        )

    traffic = list(rollout.traffic.describe_changes())
    steps = ", ".join(f"{each}%" for each in plan.release.rollout.steps)
    if plan.extent.standby:
        traffic.append(f"switch all requests to {', '.join(waves)}, and drain {', '.join(plan.extent.standby)}")
    elif plan.extent.gated and waves:
        traffic.append(
            f"drain each wave, then return its requests {f'through gates at {steps}' if steps else 'without gates'}"
        )
    clusters = sorted((describe(*each) for each in plan.reasons.items()), key=lambda each: each.wave or math.inf)
    previews = dict.fromkeys(text for each in plan.targets.values() for text in each.warnings)
    warnings = (*previews, *rollout.traffic.list_warnings())
    return Rollout(
        plan.release.name,
        plan.release.namespace,
        plan.version,
        clusters=tuple(clusters),
        traffic=tuple(traffic),
        warnings=warnings,
        deletions=tuple(rollout.deletions),
        rollback_deletions=tuple(rollout.rollback_deletions),
    )
