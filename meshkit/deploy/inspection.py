"""Compare a release's record with its Helm revision and its objects."""

from __future__ import annotations

from dataclasses import replace

from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy import object_drift, readiness
from meshkit.deploy.outcomes import DRIFTED, NOT_READY, RUNNING, ReleaseStatus
from meshkit.deploy.site import Site


def inspect(kube: Kube, cluster: PlainCluster, status: ReleaseStatus) -> ReleaseStatus:
    """Add what Helm and the objects of a release report."""
    site = Site.read(kube, replace(cluster, namespace=status.namespace), status.name)
    found = replace(status, version=site.current.version, revision=site.current.number)
    if status.state == RUNNING or site.is_unverified or not site.record.last.installed:
        return found
    if foreign := find_foreign_change(site):
        return replace(found, state=DRIFTED, detail=foreign)
    if drift := tuple(line for each in object_drift.find(kube, site) for line in (*each.lines, *each.spared)):
        return replace(found, drift=drift, state=DRIFTED if status.healthy else status.state)
    reason = status.healthy and readiness.find_unready(kube, status.namespace, site.current.objects)
    return replace(found, state=NOT_READY, detail=reason) if reason else found


def find_foreign_change(site: Site) -> str:
    """Return what another program has done with Helm since the last rollout, or an empty string."""
    current = site.current
    if not current.chart:
        return "another program has uninstalled the release"
    if current.is_pending or (current.mark is None and current.number != site.record.last.before):
        return f"another program has created revision {current.number} (status {current.status})"
    return ""
