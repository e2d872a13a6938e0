"""Inspect, repair, roll back and delete the releases that ``meshkit deploy`` has installed.

These operations need no app.yaml. Each one first searches the selected clusters for the records that ``deploy`` has
stored there. An unreadable cluster causes only a note during that search. An operation that changes a release then
compares the clusters that it has found with those that the records name.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from meshkit.api.release_access import Access, ReleaseChoice
from meshkit.base import denials
from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.changes import Deletion
from meshkit.clusters import clients
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import Session
from meshkit.deploy import helm_revisions, object_drift, release_losses, release_records, rendered_objects, rollbacks
from meshkit.deploy.app_yaml import LABEL_PATTERN, MAX_LABEL_LENGTH, MAX_RELEASE_NAME_LENGTH, RELEASE_NAME
from meshkit.deploy.helm_revisions import Revision, Site
from meshkit.deploy.release_outcomes import UNREACHABLE, ClusterChange, HistoryEntry, ReleaseStatus, Rollout
from meshkit.deploy.release_placement import Candidates
from meshkit.deploy.release_records import Record, Sighting
from meshkit.deploy.release_run import Run
from meshkit.deploy.traffic_control import TrafficControl
from meshkit.mesh.federation.caller import Caller
from meshkit.report import release_output


@dataclass(frozen=True)
class _Search:
    """The releases in the selected clusters, by cluster, and why other clusters can't be read."""

    access: Access
    found: Candidates
    seen: Mapping[str, Sequence[Sighting]]
    errors: Mapping[str, MeshkitError]

    def find_missing(self, sightings: Mapping[str, Sighting]) -> dict[str, MeshkitError]:
        """Return the errors of the clusters that the user has named, or that a release is known to use."""
        known = {name for each in sightings.values() for name in each.record.extent.clusters}
        return {name: error for name, error in self.errors.items() if name in known or self.access.choice.contexts}

    def require_permissions(self) -> None:
        """Raise ForbiddenError if the user may not search a cluster that has a release, or may have the only ones."""
        releases = release_records.group_sightings(self.seen).values()
        for errors in [self.find_missing(each) for each in releases] or [dict(self.errors)]:
            denials.require_none((f"the releases in {name}", error) for name, error in errors.items())

    def require_complete(self, sightings: Mapping[str, Sighting]) -> list[ClusterChange]:
        """Return the skipped clusters of a release, or raise their errors."""
        missing = self.find_missing(sightings)
        if not self.access.choice.skip_unreachable:
            self.found.require_reachable(missing)
            self.found.session.raise_errors(missing, len(missing) + len(sightings))
        return [ClusterChange(name, "skipped", error.text) for name, error in missing.items()]


def read_status(caller: Caller, choice: ReleaseChoice) -> tuple[ReleaseStatus, ...]:
    """Return the state and the drift of each release in each cluster."""
    with _search(caller, choice) as search:
        search.require_permissions()
        session = search.found.session

        def inspect(each: ReleaseStatus) -> ReleaseStatus:
            try:
                return object_drift.inspect(session.kube[each.cluster], session.get_cluster(each.cluster), each)
            except (UnreachableError, ForbiddenError) as error:
                denials.require_none([(f"release {each.name} in {each.cluster}", error)])
                return replace(each, state=UNREACHABLE, detail=error.text)

        found = call_each(inspect, release_records.summarize(search.seen))
        for (namespace, name), sightings in release_records.group_sightings(search.seen).items():
            skipped = release_records.find_newest(each.record for each in sightings.values()).extent.skipped
            found += [
                ReleaseStatus(
                    name,
                    namespace,
                    cluster,
                    version="",
                    revision=0,
                    state="behind" if cluster in skipped else UNREACHABLE,
                    detail=error.text,
                )
                for cluster, error in search.find_missing(sightings).items()
            ]
    return tuple(sorted(found, key=lambda each: (each.namespace, each.name, each.cluster)))


def read_history(caller: Caller, choice: ReleaseChoice) -> tuple[HistoryEntry, ...]:
    """Return the entries of all clusters, oldest first."""
    with _search(caller, choice) as search:
        search.require_permissions()
        found: list[HistoryEntry] = []
        for cluster, sightings in search.seen.items():
            for sighting in sightings:
                found += release_records.list_history(cluster, sighting)
    return tuple(sorted(found, key=lambda each: (each.started, each.cluster)))


def heal(caller: Caller, choice: ReleaseChoice, *, secrets: bool, dry_run: bool) -> tuple[Rollout, ...]:
    """Repair all selected releases, also if one of them fails."""
    with _search(caller, choice) as search:
        results = []
        errors = {}
        for (namespace, name), sightings in release_records.group_sightings(search.seen).items():
            try:
                skipped = search.require_complete(sightings)
                session = search.found.open(
                    namespace, [cluster for cluster, each in sightings.items() if each.record.is_member]
                )
                result = heal_release(caller, session, name, secrets=secrets, dry_run=dry_run)
                results.append(replace(result, namespace=namespace, clusters=(*result.clusters, *skipped)))
            except MeshkitError as error:
                errors[error.message] = error
    if errors:
        raise (
            errors.popitem()[1]
            if len(errors) == 1
            else CombinedError("can't repair all releases", tuple(errors.values()))
        )
    return tuple(results)


def heal_release(caller: Caller, session: Session[PlainCluster], name: str, *, secrets: bool, dry_run: bool) -> Rollout:
    """Undo the changes by hand to one release. Only with ``secrets``, discard values in its Secrets."""
    sites = _read_sites(session, name)
    repairs = object_drift.find_repairs(session, sites, secrets=secrets)
    changes = (
        ClusterChange(
            cluster,
            action="heal",
            reason="changed by hand",
            wave=number,
            installed=sites[cluster].current.version,
            differences=tuple(line for each in found for line in each.lines),
        )
        for number, (cluster, found) in enumerate(repairs.items(), 1)
    )
    namespace = next((each.namespace for each in session.clusters), "")
    deletions = object_drift.list_deletions(repairs)
    result = Rollout(name=name, namespace=namespace, version="", clusters=tuple(changes), deletions=deletions)
    if repairs and not dry_run:
        _confirm(caller, session, result, f"undo these changes to {name}?")
        with Run(session, sites) as run:
            object_drift.heal(run, secrets=secrets)
    return result


def roll_back(caller: Caller, choice: ReleaseChoice, *, parallel: int, dry_run: bool) -> Rollout:
    """Undo the last rollout of a release. A second call changes nothing."""
    with _open_release(caller, choice, parallel) as (access, everywhere, known, skipped):
        goals = rollbacks.find_goals(known)
        newest = release_records.find_newest(each.record for each in known.values())
        sites = {
            name: each
            for name, each in known.items()
            if name in goals or each.record.last.started == newest.last.started
        }
        session = replace(everywhere, clusters=tuple(map(everywhere.get_cluster, sites)))
        traffic = _open_traffic(access, session, newest)
        standby = newest.extent.standby if newest.last.action == "deploy" else ()
        rollbacks.check_routes(goals, traffic)
        result = _describe(session, sites, goals, skipped)
        if standby:
            result = replace(result, traffic=(f"switch all requests back to {', '.join(standby)}",))
        for name, goal in goals.items():
            rollbacks.require_own(sites[name])
            rollbacks.require_working(sites[name], goal)
        if not dry_run and (goals or standby or not all(each.record.last.is_finished for each in sites.values())):
            deployer = clients.open_deployer(caller.timeout_s)
            _confirm(caller, session, result, f"roll back {choice.name}?")
            with Run(session, sites) as run:
                rollbacks.Rollback(run, deployer, traffic, goals).run(sites, parallel)
        return result


def delete(caller: Caller, choice: ReleaseChoice, *, parallel: int, keep_history: bool, dry_run: bool) -> Rollout:
    """Uninstall a release, and remove its exposures and its history."""
    with _open_release(caller, choice, parallel) as (access, session, sites, skipped):
        goals = {name: helm_revisions.ABSENT for name, each in sites.items() if each.record.is_member}
        traffic = _open_traffic(access, session, release_records.find_newest(each.record for each in sites.values()))
        result = _describe(session, sites, goals, skipped)
        if not dry_run:
            deployer = clients.open_deployer(caller.timeout_s)
            _confirm(caller, session, result, f"delete {choice.name} from {', '.join(sites)}?")
            with Run(session, sites) as run:
                rollbacks.Rollback(locked=run, deployer=deployer, traffic=traffic, goals=goals, action="delete").run(
                    {name: sites[name] for name in goals}, parallel
                )
                kinds = ("Lease",) if keep_history else ("ConfigMap", "Lease")
                session.each(
                    lambda c: [
                        session.kube[c.name].delete(replace(sites[c.name].record.ref, kind=kind)) for kind in kinds
                    ]
                )
        return result


def _check_names(choice: ReleaseChoice) -> None:
    """Raise UsageError if Helm would refuse the release's name, or Kubernetes the namespace's."""
    for noun, word, pattern, length in (
        ("release", choice.name, RELEASE_NAME, MAX_RELEASE_NAME_LENGTH),
        ("namespace", choice.namespace, LABEL_PATTERN, MAX_LABEL_LENGTH),
    ):
        if word and (len(word) > length or not re.fullmatch(pattern, word)):
            raise UsageError(f"{word!r} is not the name of a {noun}", "list the releases: meshkit deploy status")


@contextmanager
def _search(caller: Caller, choice: ReleaseChoice) -> Iterator[_Search]:
    _check_names(choice)
    with ExitStack() as stack:
        access = Access(caller, choice, stack)
        found = access.select()
        session = found.session
        seen, errors = session.try_each(
            lambda each: release_records.read_sightings(session.kube[each.name], choice.namespace, choice.name)
        )
        session.raise_errors(
            {k: v for k, v in errors.items() if not isinstance(v, ForbiddenError | UnreachableError)},
            len(session.clusters),
        )
        for error in errors.values():
            if isinstance(error, ForbiddenError) and not choice.namespace:
                error.hint = "name your namespace, such as: --namespace shop"
        errors |= {each.cluster.name: each.error for each in found.selection.unreachable}
        if not any(seen.values()) and (choice.contexts or not seen):
            denials.raise_first(errors.values())
            session.raise_errors(errors, len(errors) + len(seen))
        for name, error in errors.items():
            caller.observe(Note(f"can't search for releases: {error.text}", name))
        if choice.name and not any(seen.values()):
            place = f" in namespace {choice.namespace}" if choice.namespace else ""
            raise UsageError(
                f"found no release {choice.name}{place} that meshkit has deployed",
                "list the releases: meshkit deploy status",
            )
        yield _Search(access, found, seen, errors)


@contextmanager
def _open_release(
    caller: Caller, choice: ReleaseChoice, parallel: int
) -> Iterator[tuple[Access, Session[PlainCluster], dict[str, Site], list[ClusterChange]]]:
    if not choice.name or parallel < 1:
        raise UsageError(
            "expected the name of a release, and at least 1 for parallel", "list the releases: meshkit deploy status"
        )
    with _search(caller, choice) as search:
        groups = release_records.group_sightings(search.seen)
        ((namespace, name), sightings), *others = groups.items()
        if others:
            raise UsageError(
                f"release {name} exists in the namespaces {', '.join(each for each, _ in groups)}",
                f"choose one, such as: --namespace {namespace}",
            )
        skipped = search.require_complete(sightings)
        session = search.found.open(namespace, sightings)
        yield search.access, session, _read_sites(session, name), skipped


def _read_sites(session: Session[PlainCluster], name: str) -> dict[str, Site]:
    return session.each(lambda each: Site.read(session.kube[each.name], each, name))


def _open_traffic(access: Access, session: Session[PlainCluster], newest: Record) -> TrafficControl:
    if link := access.find_mesh(session, newest.extent):
        from meshkit.services.rollouts.mesh_traffic import MeshTraffic

        return MeshTraffic(link, session, newest.name)
    return TrafficControl()


def _describe(
    session: Session[PlainCluster],
    sites: Mapping[str, Site],
    goals: Mapping[str, Revision],
    skipped: Sequence[ClusterChange],
) -> Rollout:
    """Return the plan for reaching the goals. Raise MeshkitError if another program is changing a release."""
    record = next(iter(sites.values())).record

    def describe(cluster: PlainCluster) -> tuple[ClusterChange, list[Deletion]]:
        site = sites[cluster.name]
        goal = goals[cluster.name]
        site.require_idle()
        transition = release_losses.plan_rollback(session.kube[cluster.name], site, goal)
        lines = rendered_objects.compare_objects(
            transition.old, transition.new, record.namespace, transition.find_kept()
        )
        change = ClusterChange(
            cluster.name,
            action="rollback" if goal.number else "uninstall",
            reason=f"to revision {goal.number}: {goal.version}" if goal.number else "",
            wave=1,
            installed=site.current.version,
            differences=tuple(lines),
        )
        return change, transition.find_deletions()

    found = session.each(describe, map(session.get_cluster, goals))
    changes = [found[name][0] for name in goals]
    deletions = tuple(each for name in goals for each in found[name][1])
    return Rollout(
        name=record.name, namespace=record.namespace, version="", clusters=(*changes, *skipped), deletions=deletions
    )


def _confirm(caller: Caller, session: Session[PlainCluster], result: Rollout, question: str) -> None:
    caller.say(release_output.format_plan(result, limit=release_output.MAX_LINES))
    caller.confirm(question)
    session.approvals.add(result.deletions)
