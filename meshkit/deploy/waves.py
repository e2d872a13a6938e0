"""Carry out a plan. For each wave: drain it, upgrade it, check it, and return its traffic."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from meshkit.backends.deployer import Deployer
from meshkit.deploy import preview, readiness, release_checks, release_values, rollbacks, routed_services
from meshkit.deploy.records import Entry
from meshkit.deploy.rollout import roll_out
from meshkit.deploy.run import Run
from meshkit.deploy.target import Plan, Target
from meshkit.deploy.traffic_control import GateError, TrafficControl
from meshkit.errors import CombinedError, MeshkitError, UnreachableError
from meshkit.events import Finished, Started, TaskFailed
from meshkit.fleet.cluster import PlainCluster
from meshkit.fleet.concurrent_calls import call_each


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

    def run(self) -> None:
        """Change all clusters. The notes of an error say what has become of the clusters."""
        plan, session = self.plan, self.plan.session
        on_failure = plan.release.rollout.on_failure or ("rollback" if plan.extent.gated else "stop")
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
        site, continued = self.plan.targets[name].site, self.plan.continued
        last, has_work = site.record.last, any(name in wave for wave in self.plan.waves)
        entry = Entry(
            "deploy",
            self.plan.version,
            site.current.version,
            site.deployed,
            result="waiting" if has_work else "unchanged",
        )
        is_part = continued and last.action == "deploy" and last.started == continued.last.started and not has_work
        return replace(entry, before=last.before, revision=last.revision) if site.is_unverified or is_part else entry

    def _upgrade(self, run: Run, cluster: PlainCluster) -> None:
        session, target = run.session, self.plan.targets[cluster.name]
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
            run.update(cluster.name, result="done", stage="")
        text = f"revision {run.records[cluster.name].last.revision} is ready"
        session.observe(Finished(run.name, session.clock.monotonic() - began, cluster.name, text=text))

    def _install(self, run: Run, target: Target) -> None:
        site, name = target.site, target.site.cluster.name
        if max(site.revisions.list_statuses(), default=0) != site.current.number:
            raise MeshkitError(
                f"another program has changed Helm release {run.name} during the rollout",
                f"find out which one: {site.history_command}",
                scope=name,
            )
        wanted = replace(target.wanted, post_renderer=routed_services.get_program(self.traffic.get_routes()))
        run.update(name, result="running", stage="upgrading", revision=wanted.revision, installed=self.plan.version)
        with release_values.hide_in_errors(dict(wanted.values)):
            run.call_helm(site.cluster, partial(self.deployer.upgrade, site.release, wanted), target.hooks)

    def _check(self, run: Run, target: Target) -> None:
        release, site = self.plan.release, target.site
        # The preview can differ from the revision, because charts can use random names and look up objects.
        objects = site.revisions.read(target.wanted.revision).objects if target.is_outdated else target.objects
        preview.remember_secrets(site, objects)
        readiness.wait_until_ready(run.session, site.cluster, objects)
        if release.checks or release.helm_tests:
            run.report([site.cluster.name], "checking")
        for check in release.checks:
            release_checks.run_check(run.session, site.cluster, check, objects)
        if release.helm_tests:
            try:
                run.call_helm(site.cluster, partial(self.deployer.test, site.release))
            except MeshkitError as error:
                context, namespace, name = site.release
                command = f"helm --kube-context {shlex.quote(context)} -n {namespace} test {name} --logs"
                error.hint = error.hint or f"run the tests with their logs: {command}"
                raise

    def _admit(self, run: Run, wave: Sequence[PlainCluster]) -> None:
        if self.plan.extent.gated and (names := [each.name for each in wave if each.name not in self.lost]):
            self.traffic.admit(run, names)
            call_each(lambda name: run.update(name, result="done", stage=""), names)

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
            for each in failure.errors if isinstance(failure, CombinedError) else [failure]:
                error.add_note(f"the rollback failed too: {each.message}")
            error.add_note(f"to finish the rollback, run: {command}")
