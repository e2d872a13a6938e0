"""Create Consul's namespace for the tests of preflight, and report it if they fail."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base import kubernetes
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import MANAGED, get_value, kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import markers
from meshkit.mesh.federation.context import Context


def create_namespace(context: Context, dc: Datacenter) -> None:
    """Create a datacenter's namespace if it doesn't exist."""
    kube = context.kube[dc.name]
    if kube.get(Ref("Namespace", dc.namespace)) is None:
        kube.apply(kubernetes.create_namespace(dc.namespace))


def note_namespaces(context: Context, error: MeshkitError, datacenters: Sequence[Datacenter]) -> None:
    """Add a note to an error for each namespace that preflight leaves behind."""
    for note in filter(None, context.each(lambda dc: _describe_namespace(context, dc), datacenters).values()):
        error.add_note(note)


def _describe_namespace(context: Context, dc: Datacenter) -> str:
    """Return how to delete the namespace if meshkit created it and ``destroy`` can't find it, or an empty string."""
    kube = context.kube[dc.name]
    labels = get_value(kube.get(Ref("Namespace", dc.namespace)), "metadata.labels") or {}
    if not MANAGED.items() <= labels.items() or markers.read_marker(kube, dc.namespace):
        return ""
    return f"left in {dc.name}: namespace {dc.namespace}. To delete it: {kubectl(dc.context)} delete ns {dc.namespace}"
