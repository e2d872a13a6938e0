"""Find a federation through the ConfigMap in each of its clusters, which lists all datacenters.

The ConfigMaps don't contain kubeconfig contexts, because the contexts can have different names on each machine.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from textwrap import indent

from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.files.formats import NewerVersionError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.concurrent_calls import NoResponseError, call_all
from meshkit.mesh.federation.manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.markers import Marker, read_marker
from meshkit.mesh.federation.shared_state import TIMEOUT_S
from meshkit.mesh.federation.state.state_directory import FederationIdentity

Markers = dict[str, Marker]


class IncompleteSearchError(UnreachableError):
    """The search found no federation, but an unreachable cluster may belong to one."""


def discover(kube: Mapping[str, Kube], namespace: str, *, partial: bool = False) -> FederationIdentity:
    """Return the federation of these contexts with all its datacenters.

    One cluster may be unreachable, because it must belong to the only datacenter that has no context yet. With
    ``partial``, ignore clusters that are in no federation and datacenters without a context, to remove the rest of a
    federation.
    """
    markers, errors = read_markers(lambda name: kube[name], tuple(kube), namespace)
    for error in errors.values():
        if not isinstance(error, UnreachableError):
            raise error
    unmarked = [context for context in kube if context not in markers and context not in errors]
    if not markers and len(errors) > 1:
        raise create_search_error("", namespace, errors)
    if not markers or (unmarked and not partial):
        raise next(iter(errors.values()), None) or _create_error(unmarked, namespace)
    if len({marker.federation_id for marker in markers.values()}) > 1:
        listed = ", ".join(f"{context} in {marker.federation}" for context, marker in markers.items())
        raise UsageError(
            f"these clusters are in different federations: {listed}", hint="use only contexts of one federation"
        )
    found = _combine(markers)
    missing = [dc.name for dc in found.federation.datacenters if not dc.context]
    contexts = found.federation.contexts
    if len(missing) == len(errors) == 1:
        contexts[missing.pop()] = next(iter(errors))
    if missing and not partial:
        raise next(iter(errors.values()), None) or UsageError(
            f"no contexts given for these datacenters of federation {found.federation.name}: {', '.join(missing)}",
            hint="add the kubeconfig contexts of these datacenters' clusters, because the command applies to the whole "
            "federation",
        )
    known = tuple(dc for dc in found.with_contexts(contexts).federation.datacenters if dc.context)
    return replace(found, federation=replace(found.federation, datacenters=known))


def search(
    open_cluster: Callable[[str], Kube], contexts: Sequence[str], namespace: str, name: str, federation_id: str = ""
) -> FederationIdentity | None:
    """Return the federation with this name and ID. If both are empty, return the only federation.

    Ignore clusters that can't be read. Datacenters whose clusters were not found have an empty context.
    """
    return choose(*read_markers(open_cluster, contexts, namespace), name, federation_id)


def choose(
    markers: Markers, errors: Mapping[str, MeshkitError], name: str, federation_id: str = ""
) -> FederationIdentity | None:
    """Return the result of ``search`` for the ConfigMaps and errors of ``read_markers``."""
    named = {
        context: marker
        for context, marker in markers.items()
        if name in ("", marker.federation) and federation_id in ("", marker.federation_id)
    }
    if len({marker.federation_id for marker in named.values()}) > 1:
        listed = ", ".join(f"{marker.federation} ({context})" for context, marker in named.items())
        raise UsageError(f"found several federations: {listed}", hint="choose one with --federation NAME or --context")
    newer = [error for error in errors.values() if isinstance(error, NewerVersionError)]
    if newer and not named:
        raise newer[0]
    return _combine(named) if named else None


def create_search_error(name: str, namespace: str, errors: Mapping[str, MeshkitError]) -> MeshkitError:
    """Return the error for a search that found no federation, but couldn't read the clusters of these contexts."""
    wanted = f"federation {name}" if name else "a federation"
    lines = (f"{context}: {error.text}\n{indent(error.detail, '  ')}".rstrip() for context, error in errors.items())
    detail = "\n".join(lines)
    unreachable = [context for context, error in errors.items() if isinstance(error, UnreachableError)]
    if unreachable:
        return IncompleteSearchError(
            f"can't look for {wanted} in clusters that are unreachable: {', '.join(unreachable)}",
            hint=f"check your VPN and firewall, then test the connection: {kubectl(unreachable[0])} get nodes",
            detail=detail,
        )
    hint = f"log in if necessary, then test your access: {kubectl(next(iter(errors)), namespace)} get configmaps"
    return UsageError(
        f"found no federation {name}".rstrip() + " on this machine or in the readable clusters of your kubeconfig",
        hint=denials.HINT if all(map(denials.is_denial, errors.values())) else hint,
        detail=detail,
        code="state_unavailable",
    )


def _combine(markers: Markers) -> FederationIdentity:
    """Return the federation of these contexts. Raise MeshkitError if the clusters don't have the same primary.

    The desired state is read from the primary's cluster, so another cluster must not be able to claim this role.
    During a promotion, the old primary's cluster is the first to name the new one.
    """
    resigned = {marker.datacenter for marker in markers.values() if marker.primary != marker.datacenter}
    current = [marker for marker in markers.values() if marker.primary not in resigned]
    # For a moment, the old and the new primary name each other. The state in either cluster leads to the new one.
    current = current or [next(iter(markers.values()))]
    first = current[0]
    primaries = {marker.primary for marker in current}
    if len(primaries) > 1:
        raise MeshkitError(
            f"the clusters of federation {first.federation} have different primaries: {', '.join(sorted(primaries))}",
            hint="if meshkit promote has replaced an unreachable primary, name only the other clusters with --context. "
            f"Otherwise, compare ConfigMap {FEDERATION_CONFIGMAP} in these clusters, and correct the wrong primary",
        )
    found = Federation(
        first.federation, first.layout, first.chart, chart_version=first.chart_version, gitops=first.gitops
    )
    # Of several contexts for a cluster, use the first.
    contexts = {marker.datacenter: context for context, marker in reversed(markers.items())}
    return FederationIdentity(first.federation_id, found).with_contexts(contexts)


def read_markers(
    open_cluster: Callable[[str], Kube], contexts: Sequence[str], namespace: str
) -> tuple[Markers, dict[str, MeshkitError]]:
    """Return the ConfigMaps and errors by context. Also search the namespaces that the found ConfigMaps list."""

    def read(context: str, place: str) -> Marker | None:
        return read_marker(open_cluster(context), place)

    markers: Markers = {}
    errors: dict[str, MeshkitError] = {}
    namespaces = [namespace]
    for place in namespaces:
        left = [context for context in contexts if context not in markers and context not in errors]
        found, failed = call_all({context: partial(read, context, place) for context in left}, TIMEOUT_S)
        errors |= {context: _describe_timeout(error, context) for context, error in failed.items()}
        markers |= {context: marker for context, marker in found.items() if marker}
        layouts = (dc for marker in markers.values() for dc in marker.layout)
        namespaces += [name for name in dict.fromkeys(dc.namespace for dc in layouts) if name not in namespaces]
    return {context: markers[context] for context in contexts if context in markers}, errors


def _describe_timeout(error: MeshkitError, context: str) -> MeshkitError:
    """Add the context and a hint to the error of a call that exceeded its deadline."""
    if isinstance(error, NoResponseError):
        error.scope = context
        error.hint = f"check your VPN and firewall, then test the connection: {kubectl(context)} get nodes"
    return error


def _create_error(contexts: list[str], namespace: str) -> MeshkitError:
    return MeshkitError(
        f"{', '.join(contexts)}: found no federation in namespace {namespace}",
        hint="create or extend one with meshkit federate, or use --consul-namespace if Consul is in another namespace",
    )
