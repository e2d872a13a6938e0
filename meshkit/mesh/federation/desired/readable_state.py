"""Give commands that change nothing the desired state, from its public copy if the user may not read Secrets."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.files.formats import NewerVersionError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import public_state, shared_state
from meshkit.mesh.federation.public_state import PublicCopy
from meshkit.mesh.federation.state.state_directory import FederationIdentity, State

NO_COPY = (
    "the clusters have no copy of the desired state without secrets, because an older meshkit has changed them.\n"
    "An administrator of the mesh creates that copy with: meshkit federate"
)


def complete(state: State, known: FederationIdentity, open_cluster: shared_state.Open) -> None:
    """Use the public copy if ``state_refresh.refresh`` could read no Secret. ``known`` has the kubeconfig contexts.

    Raise MeshkitError if the desired state is unknown, or if a missing permission hides whether it is up to date.
    """
    local = state.identity()
    if state.read_error is None or (local and not denials.is_denial(state.read_error)):
        return
    found = _find_newest(known, open_cluster)
    if found is None:
        if denials.is_denial(state.read_error):
            state.read_error.detail = NO_COPY
        raise state.read_error
    if local is None or local.id != found.identity.id or local.generation < found.identity.generation:
        state.use_public(found.identity.with_contexts(known.federation.contexts), found.rotations)


def read_identity(kube: Kube, namespace: str) -> FederationIdentity | None:
    """Return one cluster's desired state, or None if it has none. Never save the result, which can lack values."""
    found: shared_state.Copy | PublicCopy | None
    try:
        found = shared_state.read(kube, namespace)
    except ForbiddenError:
        found = public_state.read(kube, namespace)
        if found is None:
            raise
    return found.identity if found else None


def _find_newest(known: FederationIdentity, open_cluster: shared_state.Open) -> PublicCopy | None:
    """Return the primary's copy, or the newest of the others if the primary's can't be read."""

    def read(dc: Datacenter) -> PublicCopy | None:
        return public_state.read(open_cluster(dc), dc.namespace)

    errors: Mapping[str, MeshkitError] = {}
    for is_primary in (True, False):
        calls = {dc.name: partial(read, dc) for dc in known.federation.datacenters if dc.primary == is_primary}
        copies, failed = call_all(calls, shared_state.TIMEOUT_S)
        errors = {**errors, **failed}
        for error in failed.values():
            if isinstance(error, NewerVersionError):
                raise error
        if not all(copy and copy.identity.id == known.id for copy in copies.values()):
            return None  # the other copies may have missed the change that has removed this one
        if copies:
            newest: PublicCopy = max(copies.values(), key=lambda copy: copy.identity.generation)
            return newest
    raise next(iter(errors.values()))
