"""Load a federation's state from this machine and from the clusters in the kubeconfig."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base import denials
from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import DEFAULT_FEDERATION, DEFAULT_NAMESPACE, Datacenter, Federation
from meshkit.base.process import invocation
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.context_names import find_context
from meshkit.mesh.federation import state_refresh
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import differences, discover, readable_state
from meshkit.mesh.federation.state import state_directory
from meshkit.mesh.federation.state.state_directory import FederationIdentity, State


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
            readable_state.complete(state, found, open_cluster)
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
            found = discover.discover(clusters, self.namespace or DEFAULT_NAMESPACE, partial=partial)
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
    markers, _ = discover.read_markers(clients.open_unasked, contexts, namespace or DEFAULT_NAMESPACE)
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
    markers, errors = discover.read_markers(clients.open_unasked, contexts, namespace)
    found = discover.choose(markers, errors, name)
    if found is None and errors:
        error = discover.create_search_error(name, namespace, errors)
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
    state_refresh.refresh(state, found, open_cluster, partial(find_contexts, found))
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
    lines = [f"  {line}" for line in differences.describe(before.federation, after)]
    if lines:
        caller.say("\n".join((title, *lines)))


def _search(
    name: str, namespace: str, federation_id: str = "", contexts: Sequence[str] = ()
) -> FederationIdentity | None:
    """Find a federation in the clusters of the kubeconfig, without interactive logins."""
    contexts = contexts or [entry.name for entry in read_contexts(strict=True)]
    return discover.search(clients.open_unasked, contexts, namespace or DEFAULT_NAMESPACE, name, federation_id)


def find_contexts(known: FederationIdentity) -> dict[str, str]:
    """Return the federation's datacenters that are in the kubeconfig, with their contexts."""
    # An ID without a generation can be that of a failed first run.
    federation_id = known.id if known.generation else ""
    found = _search(known.federation.name, known.federation.primary.namespace, federation_id)
    return found.federation.contexts if found else {}


def open_cluster(datacenter: Datacenter) -> Kube:
    """Return the client of a datacenter's cluster."""
    return clients.open_clusters((datacenter,))[datacenter.name]
