"""Undo changes by hand to the objects of a release. This needs neither the chart nor helm."""

from __future__ import annotations

from collections.abc import Mapping

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Note
from meshkit.base.model.changes import Deletion
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import Session
from meshkit.deploy import inspection, object_drift, readiness, routed_services
from meshkit.deploy.object_drift import Drift
from meshkit.deploy.records import Entry
from meshkit.deploy.rollout import roll_out
from meshkit.deploy.run import Run
from meshkit.deploy.site import Site


def find_repairs(session: Session[PlainCluster], sites: Mapping[str, Site], *, secrets: bool) -> dict[str, list[Drift]]:
    """Return the drift by cluster. Leave out clusters in which a rollout or another program has the last word."""

    def find(cluster: PlainCluster) -> list[Drift]:
        site = sites[cluster.name]
        kube = session.kube[cluster.name]
        reason = (
            "its rollout is not finished"
            if site.is_unverified or not site.record.last.installed
            else inspection.find_foreign_change(site)
        )
        if routed_services.find_routes(site.current.objects) and not routed_services.has_proxies(
            kube, cluster.namespace
        ):
            reason = "its Services would select proxies that don't exist"
        if reason:
            session.observe(
                Note(f"release {site.record.name} needs a rollout instead of a repair, because {reason}", cluster.name)
            )
            return []
        found = object_drift.find(kube, site, secrets=secrets)
        for line in (line for each in found for line in each.spared):
            session.observe(Note(f"release {site.record.name}: {line}", cluster.name))
        return [each for each in found if each.lines]

    return {name: found for name, found in session.each(find).items() if found}


def list_deletions(repairs: Mapping[str, list[Drift]]) -> tuple[Deletion, ...]:
    """Return the data that the repairs would delete in all clusters."""
    drifts = [drift for found in repairs.values() for drift in found]
    return tuple(deletion for drift in drifts for deletion in drift.deletions)


def heal(run: Run, *, secrets: bool) -> None:
    """Repair one cluster after the other, and wait for its pods. A failure doesn't stop the other clusters."""
    session = run.session
    sites = session.each(lambda each: run.read(each.name))
    repairs = find_repairs(session, sites, secrets=secrets)  # the confirmation may have taken long
    session.approvals.require(list_deletions(repairs))
    entries = {
        name: Entry("heal", sites[name].current.version, revision=sites[name].current.number, result="running")
        for name in repairs
    }
    session.raise_errors(run.start(entries), len(entries))

    def repair(cluster: PlainCluster) -> None:
        began = session.clock.monotonic()
        try:
            call_each(lambda each: each.heal(session.kube[cluster.name]), repairs[cluster.name], limit=1)
            current = sites[cluster.name].current
            if readiness.is_watched(current.mark):
                readiness.wait_until_ready(session, cluster, current.objects)
        except MeshkitError:
            run.record_failure(cluster.name)
            raise
        run.update(cluster.name, result="done")
        session.observe(Finished("heal", session.clock.monotonic() - began, cluster.name, text=f"repaired {run.name}"))

    roll_out(session, repair, map(session.get_cluster, repairs), keep_going=True)
