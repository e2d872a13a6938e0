"""Tell users what a failed or interrupted command left in the clusters, and how to remove it.

meshkit undoes nothing by itself, and load balancers and volumes cost money. So the error gets notes with each cluster's
objects. A note suggests a removal only for datacenters whose installation was never complete.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.protected_objects import CLAIM
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, GATEWAY_SERVICE, SERVERS
from meshkit.mesh.federation import markers, mesh_components
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.removal import teardown
from meshkit.probes.control.agent_names import PROBE_RELEASE, SCHEDULE_RELEASE

TIMEOUT_S = 10.0
"""The time in seconds by which reading the clusters may delay the error."""

NOUNS = {"Pod": "pod", CLAIM: "volume claim", "Service": "Service", "Secret": "Secret", "ConfigMap": "ConfigMap"}
T = TypeVar("T")


@contextmanager
def report_installation(context: Context) -> Iterator[None]:
    """Add notes to an error of ``federate``: what the clusters contain, and the command that removes it.

    Never suggest removing a datacenter that was complete before this run, or that meshkit has adopted.
    """
    before = context.state.identity()
    members = {dc.name for dc in before.federation.datacenters} if before else set()
    try:
        yield
    except KeyboardInterrupt:
        if new := [dc for dc in _get_members(context) if dc.name not in members]:
            names = ", ".join(dc.name for dc in new)
            context.observe(Note(f"the new objects stay in {names}{_format_removal(context, new)}"))
        raise
    except MeshkitError as error:

        def is_unfinished(dc: Datacenter) -> bool:
            is_complete = dc.name in members and mesh_components.has_probe(context, dc)
            return not is_complete and not _is_adopted(context, dc)

        found = _read_all(is_unfinished, _get_members(context), error)
        unfinished = [dc for dc in _get_members(context) if found.get(dc.name, dc.name not in members)]
        if _add_inventory(context, unfinished, error):
            error.add_note(f"to continue, run the command again{_format_removal(context, unfinished)}")
        elif (after := context.state.identity()) and before and after.federation != before.federation:
            error.add_note(
                "left in the clusters: the new desired state, which not all datacenters may have yet. "
                "To go back, run meshkit federate with the earlier options or file"
            )
        raise


@contextmanager
def report_removal(context: Context, datacenters: Sequence[Datacenter]) -> Iterator[None]:
    """Add notes to an error of a removal: what the clusters still contain."""
    try:
        yield
    except MeshkitError as error:
        if _add_inventory(context, datacenters, error):
            error.add_note("to remove the rest, run the command again")
        raise


def _get_members(context: Context) -> list[Datacenter]:
    """Return the datacenters in the state directory. meshkit installs nothing in other clusters."""
    identity = context.state.identity()
    saved = {dc.name for dc in identity.federation.datacenters} if identity else set()
    return [dc for dc in context.federation.datacenters if dc.name in saved]


def _is_adopted(context: Context, dc: Datacenter) -> bool:
    """Return whether the servers are older than the federation's marker, which meshkit creates before it installs."""
    kube = context.kube[dc.name]
    servers = kube.get(Ref("StatefulSet", SERVERS, dc.namespace))
    marker = kube.get(Ref("ConfigMap", FEDERATION_CONFIGMAP, dc.namespace))
    if servers is None or marker is None:
        return servers is not None
    return bool(servers["metadata"]["creationTimestamp"] < marker["metadata"]["creationTimestamp"])


def _format_removal(context: Context, datacenters: Sequence[Datacenter]) -> str:
    """Return a sentence to append, or an empty string if the removal would include other datacenters."""
    names = [dc.name for dc in datacenters]
    command = ["destroy"] if any(dc.primary for dc in datacenters) else ["leave", *names]
    if command == ["destroy"] and len(datacenters) < len(_get_members(context)):
        return ""
    where = "all clusters" if command == ["destroy"] else ", ".join(names)
    words = shlex.join(["meshkit", *command, "--federation", context.federation.name])
    return f". To remove Consul with its data from {where} instead, run: {words}"


def _add_inventory(context: Context, datacenters: Sequence[Datacenter], error: MeshkitError) -> bool:
    """Add a note for each cluster that has objects of the federation or can't be read. Return whether there is one."""
    found = _read_all(partial(_describe, context), datacenters, error)
    texts = {dc.name: found.get(dc.name, "unknown, because meshkit can't read the cluster") for dc in datacenters}
    for name, text in texts.items():
        if text:
            error.add_note(f"left in {name}: {text}")
    return any(texts.values())


def _read_all(read: Callable[[Datacenter], T], datacenters: Sequence[Datacenter], error: MeshkitError) -> dict[str, T]:
    """Return the results of all clusters that respond. Don't wait again for a cluster that ``error`` names."""
    parts = error.errors if isinstance(error, CombinedError) else (error,)
    lost = {part.scope for part in parts if isinstance(part, UnreachableError)}
    calls = {dc.name: partial(read, dc) for dc in datacenters if lost.isdisjoint((dc.name, dc.context))}
    return call_all(calls, TIMEOUT_S)[0]


def _describe(context: Context, dc: Datacenter) -> str:
    """Return the federation's objects in a cluster, or an empty string if the cluster has none."""
    kube = context.kube[dc.name]
    identity = context.state.identity()
    marker = markers.read_marker(kube, dc.namespace)
    if marker is None or (identity and marker.federation_id != identity.id):
        return ""
    helm = context.helm(dc.name)
    releases = (CONSUL_RELEASE, PROBE_RELEASE, SCHEDULE_RELEASE)
    parts = [f"Helm release {name}" for name in releases if helm.release(name, dc.namespace)]
    objects = list(teardown.find_leftovers(context, dc))
    if (gateway := Ref("Service", GATEWAY_SERVICE, dc.namespace)) in objects:
        objects.remove(gateway)
        parts.append(f"load balancer {GATEWAY_SERVICE}")
    counts = Counter(ref.kind for ref in objects)
    for kind, noun in NOUNS.items():
        if count := counts[kind]:
            parts.append(f"{count} {noun}s" if count > 1 else f"1 {noun}")
    text = f"{', '.join(parts)} in namespace {dc.namespace}"
    if outside := get_chart(context.federation).removal.describe_cluster_objects(kube):
        text += f", and {outside}"
    return text
