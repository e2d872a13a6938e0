"""Find the newest copy of the shared state in the clusters, and update this machine's state directory with it."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.shared_state import Copy, Open
from meshkit.mesh.federation.state.state_directory import (
    AUTHORITY,
    IDENTITY,
    FederationIdentity,
    State,
    has_key,
)
from meshkit.mesh.pki.authority import combine_copies


def refresh(
    state: State, known: FederationIdentity, open_cluster: Open, find_contexts: Callable[[], Mapping[str, str]]
) -> None:
    """Use the clusters' copy of the state if it is newer than this machine's.

    ``known`` contains the known datacenters with their kubeconfig contexts. ``find_contexts`` returns the contexts of
    datacenters that joined later, or whose cluster was replaced.
    """
    known, found = _follow_promotions(state, known, open_cluster, find_contexts)
    datacenters = known.federation.datacenters
    contexts = known.federation.contexts
    local = state.identity()
    if found and not any(dc.name == found.identity.federation.primary.name and dc.primary for dc in datacenters):
        # Another first run was faster. After the first run, no secondary may name another primary.
        is_first_run = not (local and local.generation)
        found = _find_newest(state, found.identity.with_contexts(contexts), open_cluster) if is_first_run else None
    is_outdated = local and found and found.identity.generation > local.generation
    if is_outdated and found and AUTHORITY not in found.files and (moved := _find_recovered(known, find_contexts)):
        contexts |= moved
        found = _find_newest(state, known.with_contexts(contexts), open_cluster)
    if found and local and local.id != found.identity.id and local.generation:
        found = None  # preflight reports that the cluster belongs to another federation
    files = {name: content for name, content in found.files.items() if name != IDENTITY} if found else {}
    newest = found.identity if found else None
    if local and (newest is None or (local.id == newest.id and local.generation >= newest.generation)):
        newest = local
    if newest is None:
        return
    if any(dc.name not in contexts for dc in newest.federation.datacenters):
        contexts = {**find_contexts(), **contexts}
    newest = newest.with_contexts(contexts)
    if AUTHORITY in files:
        if local and local.id == newest.id:
            files[AUTHORITY] = combine_copies(files[AUTHORITY], state.export_files().get(AUTHORITY, b""))
        if not has_key(files[AUTHORITY]):
            with_key = shared_state.read_ca_key(newest.federation.primary, open_cluster)
            files[AUTHORITY] = combine_copies(files[AUTHORITY], with_key)
    files |= {} if newest == local else {IDENTITY: newest.dump()}
    state.use(files, is_confirmed=found is None or AUTHORITY in found.files)


def _follow_promotions(
    state: State, known: FederationIdentity, open_cluster: Open, find_contexts: Callable[[], Mapping[str, str]]
) -> tuple[FederationIdentity, Copy | None]:
    """Return the datacenters with today's primary, and the newest copy. Only a primary can name its successor."""
    while (found := _find_newest(state, known, open_cluster)) and _names_successor(found, known):
        contexts = known.federation.contexts
        if any(dc.name not in contexts for dc in found.identity.federation.datacenters):
            contexts = {**find_contexts(), **contexts}
        known = found.identity.with_contexts(contexts)
    return known, found


def _names_successor(found: Copy, known: FederationIdentity) -> bool:
    if not found.is_from_primary or found.identity.id != known.id or found.identity.generation <= known.generation:
        return False
    return found.identity.federation.primary.name != known.federation.primary.name


def _find_recovered(known: FederationIdentity, find_contexts: Callable[[], Mapping[str, str]]) -> dict[str, str]:
    """Return the primary's name and new kubeconfig context if another machine has recovered the primary.

    Return an empty dict if there is no new context. Ignore contexts that the federation's datacenters already use.
    """
    primary = known.federation.primary.name
    context = find_contexts().get(known.federation.primary.name, "")
    return {} if context in ("", *(dc.context for dc in known.federation.datacenters)) else {primary: context}


def _find_newest(state: State, known: FederationIdentity, open_cluster: Open) -> Copy | None:
    """Return the primary's copy, or else the newest of the others. If none can be read, set ``state.read_error``."""
    errors: list[MeshkitError] = []
    for datacenters in ([dc for dc in known.federation.datacenters if dc.primary], known.federation.secondaries):
        copies, failed = shared_state.read_copies(datacenters, open_cluster)
        errors += failed
        if copies:
            state.read_error = None
            newest: Copy | None = max(copies.values(), key=lambda copy: copy.identity.generation if copy else 0)
            return newest
    state.read_error = max(errors, key=denials.is_denial, default=None)
    return None
