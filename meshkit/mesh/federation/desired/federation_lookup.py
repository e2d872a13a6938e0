"""Find the federation that a command means, and load its state.

The search begins in the state directories on this machine. Otherwise, it reads the marker in each cluster of the
kubeconfig, without interactive logins. A marker lists all datacenters, but no kubeconfig contexts, because these can
have different names on each machine.

``load`` then takes a newer state from the clusters, and shows the user what differs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, fields, replace
from functools import partial
from textwrap import indent

from meshkit.base import denials
from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.config.wording import MAX_KNOWN, limit_lines
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.files.formats import NewerVersionError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import DEFAULT_FEDERATION, DEFAULT_NAMESPACE, Datacenter, Federation
from meshkit.base.process import invocation
from meshkit.base.redaction import escape_breaks
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import NoResponseError, call_all
from meshkit.clusters.context_names import find_context
from meshkit.mesh.federation import shared_state, state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.markers import Marker, read_marker
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.shared_state import TIMEOUT_S
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationIdentity


@dataclass(frozen=True)
class FederationChoice:
    """The name of a federation, or the contexts of its clusters. Without both, the choice is the only federation."""

    name: str = ""
    contexts: Sequence[str] = ()
    namespace: str = ""

    def find(self, caller: Caller, *, partial: bool = False) -> tuple[Federation, State]:
        """Return the federation and its state. ``partial`` leaves out datacenters without a context."""
        found, _ = self._locate(caller, partial=partial)
        state = load(caller, found)
        return _get_federation(state, found, partial=partial), state

    def find_for_reading(self, caller: Caller, *, partial: bool = False) -> tuple[Federation, State]:
        """Return the result of ``find`` for a command that changes nothing. This needs no access to Secrets."""
        with denials.explain():
            found, errors = self._locate(caller, partial=partial)
            _report_hidden(caller, found.federation, errors, partial=partial)
            state = load(caller, found)
            shared_state.use_public_copy(state, found, open_cluster)
        return _get_federation(state, found, partial=partial), state

    @contextmanager
    def read(self, caller: Caller, *, partial: bool = False) -> Iterator[Context]:
        """Connect for a command that changes nothing. Missing permissions in the block become one error."""
        with denials.explain(), caller.connect(*self.find_for_reading(caller, partial=partial)) as context:
            yield context

    def _locate(self, caller: Caller, *, partial: bool) -> tuple[FederationIdentity, Mapping[str, MeshkitError]]:
        """Return the federation, and the errors of the contexts that the search has skipped."""
        found: FederationIdentity | None
        errors: Mapping[str, MeshkitError] = {}
        if self.contexts:
            named = [find_context(context) for context in self.contexts]
            clusters = dict(clients.open_clusters(tuple(PlainCluster(context, context) for context in named)))
            found = discover(clusters, self.namespace or DEFAULT_NAMESPACE, partial=partial)
        else:
            found, errors = _search_everywhere(self.name, namespace="", note="")
        if found is None:
            raise UsageError(
                f"found no federation {self.name}".rstrip() + " on this machine or in the clusters of your kubeconfig",
                hint=_get_hint_without_federation(),
                code="state_unavailable",
            )
        if self.namespace and self.namespace not in {dc.namespace for dc in found.federation.datacenters}:
            text = f"using federation {found.federation.name}, whose Consul is not in namespace {self.namespace}"
            caller.observe(Note(f"{text}; a namespace selects a federation only together with --context"))
        return found, errors


def _get_hint_without_federation() -> str:
    hint = "add the federation's clusters to your kubeconfig, or"
    if names := state_directory.known():
        return f"{hint} choose one that this machine has: {', '.join(names)}"
    return f"{hint} create a federation: meshkit federate aks eks"


def _get_federation(state: State, found: FederationIdentity, *, partial: bool) -> Federation:
    federation = (state.identity() or found).federation
    return replace(federation, datacenters=tuple(dc for dc in federation.datacenters if dc.context or not partial))


def _report_hidden(
    caller: Caller, federation: Federation, errors: Mapping[str, MeshkitError], *, partial: bool
) -> None:
    """Raise a missing permission that hides a datacenter's cluster. Only note it if the cluster may be another one."""
    missing = [dc.name for dc in federation.datacenters if not dc.context]
    denied = {context: error for context, error in errors.items() if denials.is_denial(error)}
    has_other_reason = len(errors) - len(denied) >= len(missing)
    for context, error in denied.items():
        if datacenter_name(context) in missing or not (partial or has_other_reason):
            raise error
        if missing:
            caller.observe(Note(f"can't look for {', '.join(missing)} in this cluster: {error.text}", context))


def find_common(contexts: Sequence[str], namespace: str) -> str:
    """Return the name of the federation to which all these contexts belong, or an empty string."""
    for name in state_directory.known():
        with suppress(MeshkitError):  # the damaged state of another federation doesn't matter
            local = State(name).identity()
            members = local.federation.datacenters if local else ()
            namespace = namespace or next((dc.namespace for dc in members if dc.context in contexts), "")
    markers, _ = read_markers(clients.open_unasked, contexts, namespace or DEFAULT_NAMESPACE)
    names = {marker.federation_id: marker.federation for marker in markers.values()}
    return names.popitem()[1] if len(names) == 1 and markers.keys() == set(contexts) else ""


def find(name: str, namespace: str = "", contexts: Sequence[str] = ()) -> FederationIdentity | None:
    """Find a federation by name, or the only federation, on this machine or in these contexts (default: all)."""
    local_name = _choose_local_name(name)
    return (State(local_name).identity() if local_name else None) or _search(name, namespace, contexts=contexts)


def find_everywhere(name: str, namespace: str = "", *, note: str = "") -> FederationIdentity | None:
    """Find a federation like ``find``, but return None only if all clusters of the kubeconfig could be read.

    Otherwise, raise an error that names the other clusters. ``note`` tells what users without a federation can do.
    """
    return _search_everywhere(name, namespace, note)[0]


def _search_everywhere(
    name: str, namespace: str, note: str
) -> tuple[FederationIdentity | None, Mapping[str, MeshkitError]]:
    local_name = _choose_local_name(name)
    if local_name and (local := State(local_name).identity()):
        return local, {}
    namespace = namespace or DEFAULT_NAMESPACE
    contexts = [entry.name for entry in read_contexts(strict=True)]
    markers, errors = read_markers(clients.open_unasked, contexts, namespace)
    found = choose_federation(markers, errors, name)
    if found is None and errors:
        error = _create_search_error(name, namespace, errors)
        if note:
            error.add_note(note)
        raise error
    return found, errors


def _choose_local_name(name: str) -> str:
    """Return the name, or else that of the only federation on this machine, or an empty string."""
    names = (name,) if name else state_directory.known()
    if len(names) > 1:
        raise UsageError(f"found several federations: {', '.join(names)}", hint="choose one with --federation NAME")
    return names[0] if names else ""


def load(caller: Caller, found: FederationIdentity) -> State:
    """Return a federation's state. Use the clusters' copy if it is newer, and show the differences."""
    name = found.federation.name
    local = State(name).identity()
    if local and local.generation and local.id != found.id:
        name = f"{name}-{found.id[:8]}"
        local = None  # this machine has another federation with the same name
    state = select(name, caller.passphrase)
    shared_state.refresh(state, found, open_cluster, partial(find_contexts, found))
    newest = state.identity()
    if local and newest:
        show_changes(caller, f"using newer settings from the clusters of federation {name}:", local, newest.federation)
    return state


def select(name: str, passphrase: bytes | None) -> State:
    """Return a federation's state directory. Make hints name the federation, unless commands find it by default."""
    is_default = {name, *state_directory.known()} == {DEFAULT_FEDERATION}
    invocation.get().federation = "" if is_default else name
    return State(name, passphrase)


def show_changes(caller: Caller, title: str, before: FederationIdentity, after: Federation) -> None:
    """Show a title and the changes of the desired state. Show nothing if the desired state did not change."""
    lines = [f"  {line}" for line in describe_differences(before.federation, after)]
    if lines:
        caller.say("\n".join((title, *lines)))


def _search(
    name: str, namespace: str, federation_id: str = "", contexts: Sequence[str] = ()
) -> FederationIdentity | None:
    """Find a federation in the clusters of the kubeconfig, without interactive logins."""
    contexts = contexts or [entry.name for entry in read_contexts(strict=True)]
    return search(clients.open_unasked, contexts, namespace or DEFAULT_NAMESPACE, name, federation_id)


def find_contexts(known: FederationIdentity) -> dict[str, str]:
    """Return the federation's datacenters that are in the kubeconfig, with their contexts."""
    # An ID without a generation can be that of a failed first run.
    federation_id = known.id if known.generation else ""
    found = _search(known.federation.name, known.federation.primary.namespace, federation_id)
    return found.federation.contexts if found else {}


def open_cluster(datacenter: Datacenter) -> Kube:
    """Return the client of a datacenter's cluster."""
    return clients.open_clusters((datacenter,))[datacenter.name]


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
        raise _create_search_error("", namespace, errors)
    if not markers or (unmarked and not partial):
        raise next(iter(errors.values()), None) or _create_unmarked_error(unmarked, namespace)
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
    return choose_federation(*read_markers(open_cluster, contexts, namespace), name, federation_id)


def choose_federation(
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


def _create_search_error(name: str, namespace: str, errors: Mapping[str, MeshkitError]) -> MeshkitError:
    """Return the error for a search that found no federation, but couldn't read the clusters of these contexts."""
    wanted = f"federation {name}" if name else "a federation"
    lines = [
        f"{escape_breaks(context)}: {error.text}\n{indent(error.detail, '  ')}".rstrip()
        for context, error in errors.items()
    ]
    detail = "\n".join(limit_lines(lines, MAX_KNOWN))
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


def _create_unmarked_error(contexts: list[str], namespace: str) -> MeshkitError:
    return MeshkitError(
        f"{', '.join(contexts)}: found no federation in namespace {namespace}",
        hint="create or extend one with meshkit federate, or use --consul-namespace if Consul is in another namespace",
    )


UNCOMPARED = frozenset(
    {
        "context",
        "datacenters",
        "dns",
        "exports",
        "expose",
        "exposures",
        "has_default_primary",
        "proxies",
        "proxy_entries",
        "site_entries",
        "sites",
    }
)
SECRET_FIELDS = {"values": "Helm values", "probe": "Helm values of the mesh probe"}
"""Fields whose values are not shown, because they can contain secrets."""


def describe_differences(before: Federation, after: Federation) -> Iterator[str]:
    """Yield a line for each difference between two desired states. Ignore kubeconfig contexts."""
    yield from _compare(before, after, "")
    old = {dc.name: dc for dc in before.datacenters}
    new = {dc.name: dc for dc in after.datacenters}
    yield from (f"{name}: left the federation" for name in old if name not in new)
    for name, dc in new.items():
        if name in old:
            yield from _compare(old[name], dc, f"{name}: ")
        else:
            yield f"{name}: new datacenter"


def _compare(before: Datacenter | Federation, after: Datacenter | Federation, scope: str) -> Iterator[str]:
    for key in (field.name for field in fields(after) if field.name not in UNCOMPARED):
        old = getattr(before, key)
        new = getattr(after, key)
        if old != new:
            what = SECRET_FIELDS.get(key) or f"{key.replace('_', ' ')}: {_format(new)} instead of {_format(old)}"
            yield f"{scope}{what}{' changed' if key in SECRET_FIELDS else ''}"


def _format(value: object) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, tuple | list):
        return ", ".join(map(str, value)) or "none"
    if isinstance(value, Mapping):
        return ", ".join(f"{key} ({_format(each)})" if each else str(key) for key, each in value.items()) or "none"
    return "none" if value in ("", None) else str(value)
