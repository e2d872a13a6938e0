"""Return clusters to the revisions that they had before a rollout, or remove a release from them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Note, Started
from meshkit.clusters.backends.client_protocols import Deployer
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.protected_objects import KEEP_ANNOTATION
from meshkit.deploy import readiness, release_losses, release_records, release_run, routed_services
from meshkit.deploy.helm_revisions import Revision, Site
from meshkit.deploy.release_records import Action, Entry, get_last_deploy
from meshkit.deploy.release_run import Run
from meshkit.deploy.rendered_objects import get_title
from meshkit.deploy.traffic_control import TrafficControl


def find_goals(sites: Mapping[str, Site]) -> dict[str, Revision]:
    """Return the earlier revision of each cluster that the last rollout has changed, and no rollback has restored."""
    newest = release_records.find_newest(each.record for each in sites.values())
    goals = {}
    for name, site in sites.items():
        last = site.record.last
        is_part = last.started == newest.last.started or (
            newest.last.action == "rollback" and last.started == get_last_deploy(newest)
        )
        is_unfinished_rollback = last.action == "rollback" and not last.is_finished
        if is_part and (is_unfinished_rollback or (last.action == "deploy" and site.is_changed)):
            number = site.find_goal()
            goals[name] = site.revisions.read(number)
            if goals[name].number != number:
                raise MeshkitError(
                    f"Helm no longer stores revision {number} of release {site.record.name}",
                    "deploy the earlier chart and values",
                    scope=name,
                )
    return goals


def require_own(site: Site) -> None:
    """Raise MeshkitError if a rollback would discard another program's revision, which may be an emergency fix."""
    if site.is_overwritten:
        hint = f"deploy the chart that you want instead. To see the revisions, run: {site.history_command}"
        raise MeshkitError(
            f"another program has changed release {site.record.name} after its rollout", hint, scope=site.cluster.name
        )


def require_working(site: Site, goal: Revision) -> None:
    """Raise MeshkitError if a rollback would replace a verified revision with one that has never worked."""
    if (goal.is_unready or goal.status == "failed") and not site.is_unverified:
        raise MeshkitError(
            f"release {site.record.name} had no working revision before its last rollout",
            f"deploy the chart that you want instead. To see the revisions, run: {site.history_command}",
            scope=site.cluster.name,
        )


def check_routes(goals: Mapping[str, Revision], traffic: TrafficControl) -> None:
    """Raise MeshkitError if a revision's Service would select proxies that no longer serve it."""
    for name, goal in goals.items():
        for service, ports in routed_services.find_routes(goal.objects).items():
            if not ports.items() <= traffic.get_routes().get(service, {}).items():
                raise MeshkitError(
                    f"revision {goal.number} exposes ports of Service {service} that the mesh no longer has",
                    "deploy the earlier app.yaml instead",
                    scope=name,
                )


def after_failure(run: Run, deployer: Deployer, traffic: TrafficControl, parallel: int) -> list[str]:
    """Roll back all changed clusters that are reachable, and return their names."""
    sites, errors = run.session.try_each(lambda each: run.read(each.name))
    goals = find_goals(sites)
    _, refused = run.session.try_each(
        lambda each: _prepare_automatic(run, sites[each.name], goals[each.name]), map(run.session.get_cluster, goals)
    )
    for name in refused:
        del goals[name], sites[name]
    errors |= refused
    Rollback(run, deployer, traffic, goals).run(sites, parallel)
    run.session.raise_errors(errors, len(run.records))
    return list(goals)


def _prepare_automatic(run: Run, site: Site, goal: Revision) -> None:
    """Protect the data that is older than the run from a rollback. Raise MeshkitError if that is impossible."""
    name = site.cluster.name
    kube = run.session.kube[name]
    approvals = run.session.approvals
    if site.is_overwritten:
        raise MeshkitError("another program has changed the release since", scope=name)
    found = release_losses.plan_rollback(kube, site, goal).find_losses()
    older = [each for each in found if each.deletion not in approvals]
    if lost := [deletion.title for deletion, cause in older if not (cause and goal.number)]:
        text = f"meshkit did not start it, because it would delete {', '.join(lost)}. Copy that data if you need it"
        raise MeshkitError(text, scope=name)
    for cause in filter(None, (each.cause for each in older)):
        if ref := kube.locate(cause, site.cluster.namespace):
            kube.patch(ref, {"metadata": {"annotations": {KEEP_ANNOTATION: "keep"}}})
            run.session.observe(
                Note(f"the rollback keeps {get_title(cause)}, and marks it with {KEEP_ANNOTATION}", name)
            )


@dataclass(frozen=True)
class Rollback:
    """A change to the ``goals``. The revision ABSENT uninstalls the release."""

    locked: Run
    deployer: Deployer
    traffic: TrafficControl
    goals: Mapping[str, Revision]
    action: Action = "rollback"

    def run(self, sites: Mapping[str, Site], parallel: int) -> None:
        """Change the unverified clusters first. If one cluster fails, continue with the others."""
        run = self.locked
        session = self.locked.session
        if self.action == "rollback":
            self.traffic.begin_rollback(run)
        _, errors = session.try_each(
            lambda each: run.recover(run.read(each.name)), map(session.get_cluster, self.goals)
        )
        entries = {name: self._create_entry(site) for name, site in sites.items() if name not in errors}
        errors |= run.start(entries)
        first = [
            name
            for name in self.goals
            if name not in errors and sites[name].is_unverified and sites[name].record.last.result != "waiting"
        ]
        others = [name for name in reversed([*self.goals]) if name not in (*errors, *first)]
        if any(each.extent.gated for each in run.records.values()):  # some clusters must take the requests
            parallel = min(parallel, max(1, len(sites) // 2))
        for wave in filter(
            None, [first, *(others[start : start + parallel] for start in range(0, len(others), parallel))]
        ):
            self.traffic.hold(run, wave, force=True)
            done, failed = session.try_each(self._restore, map(session.get_cluster, wave))
            call_each(run.record_failure, failed)
            errors |= failed
            self.traffic.admit(run, [name for name in done if self.goals[name].number], force=True)
            call_each(lambda name: run.update(name, result="done", stage=""), done)
        session.raise_errors(errors, len(self.goals))
        self.traffic.finish(run)

    def _create_entry(self, site: Site) -> Entry:
        if goal := self.goals.get(site.cluster.name):
            return Entry(
                action=self.action,
                version=goal.version,
                installed=site.current.version,
                before=goal.number,
                revision=site.current.number,
            )
        return Entry(self.action, site.current.version, site.current.version, site.deployed, result="unchanged")

    def _restore(self, cluster: PlainCluster) -> None:
        run = self.locked
        session = self.locked.session
        goal = self.goals[cluster.name]
        began = session.clock.monotonic()
        site = run.read(cluster.name)
        session.observe(Started(self.action, cluster.name))
        site.require_idle()  # helm rollback ignores a running upgrade
        if self.action == "rollback":
            require_own(site)
        if goal.number:
            release_run.roll_back(run, self.deployer, site, goal)
        else:
            release_run.uninstall(run, self.deployer, site)
        run.update(cluster.name, installed=goal.version)
        readiness.wait_until_ready(session, cluster, goal.objects if readiness.is_watched(goal.mark) else ())
        text = f"restored revision {goal.number} of {run.name}" if goal.number else f"uninstalled {run.name}"
        session.observe(Finished(self.action, session.clock.monotonic() - began, cluster.name, text=text))
