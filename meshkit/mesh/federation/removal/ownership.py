"""Check that a cluster's Consul belongs to this federation before deleting Consul with its data.

The marker is a ConfigMap that is created first and deleted last. If a cluster has Consul but no marker, the marker was
lost, an adoption was interrupted, or the context refers to another cluster. meshkit recognizes Helm releases that it
installed itself, but releases from GitOps need a new marker first.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.deploy import helm_releases
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, SERVER_SELECTOR
from meshkit.mesh.federation import markers
from meshkit.mesh.federation.charts.official import removal, stale_resources
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.markers import Marker

MAX_NAMES = 3


def check_ownership(context: Context, dc: Datacenter, alternative: str) -> None:
    """Raise MeshkitError if the cluster's Consul does not belong to this datacenter of the federation.

    ``alternative`` is the command or option that leaves the cluster unchanged.
    """
    marker = markers.read_marker(context.kube[dc.name], dc.namespace)
    if marker is None:
        _check_unmarked(context, dc, alternative)
        return
    if not _is_same_federation(context, marker):
        text = f"the cluster belongs to another federation, {marker.federation}"
    elif marker.datacenter != dc.name:
        text = f"the cluster belongs to datacenter {marker.datacenter} of this federation"
    else:
        return
    hint = f"check that {dc.context} is the right context, or leave the cluster unchanged: {alternative}"
    raise MeshkitError(text, hint=hint, scope=dc.name)


def _is_same_federation(context: Context, marker: Marker) -> bool:
    """Return whether the marker belongs to this federation. Compare names if the state directory is missing."""
    identity = context.state.identity()
    if identity is None:
        return marker.federation == context.federation.name
    return marker.federation_id == identity.id


def _check_unmarked(context: Context, dc: Datacenter, alternative: str) -> None:
    """Raise MeshkitError if a cluster without a marker has a Consul installation that is not from meshkit."""
    release = context.helm(dc.name).release(CONSUL_RELEASE, dc.namespace)
    if release and helm_releases.is_installed_by_meshkit(release):
        return
    found = ([f"Helm release {CONSUL_RELEASE}"] if release else []) + list(_find_consul(context, dc))
    if found:
        federation = context.federation
        clusters = shlex.join(f"{each.name}={each.context}" for each in federation.datacenters)
        command = f"meshkit federate {clusters} --federation {federation.name}"
        mark = f"mark this Consul if it belongs to the federation: {command}. Otherwise " if federation.gitops else ""
        raise MeshkitError(
            f"the cluster has a Consul installation without a marker of federation {federation.name}: "
            f"{removal.format_names(found, MAX_NAMES)}",
            hint=f"{mark}leave the cluster unchanged: {alternative}",
            scope=dc.name,
        )


def _find_consul(context: Context, dc: Datacenter) -> Iterator[str]:
    """Yield Consul servers in all namespaces, and Consul's data in the datacenter's namespace.

    Servers in other namespaces matter, because the removal also deletes cluster-wide objects.
    """
    kube = context.kube[dc.name]
    for servers in kube.list("StatefulSet", selector=SERVER_SELECTOR):
        yield f"StatefulSet {servers['metadata']['namespace']}/{servers['metadata']['name']}"
    yield from stale_resources.list_data(kube, dc.namespace)
