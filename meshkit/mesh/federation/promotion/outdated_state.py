"""Take the desired state from a cluster that isn't this machine's primary.

meshkit never does that by itself, because the administrator of a secondary could have written the copy. A user who
promotes a datacenter trusts its cluster anyway.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from meshkit.base.errors import UnreachableError, UsageError
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.federation import shared_state, state_refresh
from meshkit.mesh.federation.desired import lookup
from meshkit.mesh.federation.state.state_directory import FederationIdentity, State


def find_promoted(state: State, name: str) -> FederationIdentity | None:
    """Return a datacenter's desired state if it has become the primary, and this machine has missed that."""
    known = state.identity()
    if known is None:
        return None
    federation = known.federation
    former = [each.datacenter for each in federation.former_primaries]
    if name in (federation.primary.name, *former) or (federation.promotion and name == federation.promotion.old):
        return None
    datacenter = next((dc for dc in federation.datacenters if dc.name == name and dc.context), None)
    if datacenter is None:  # it may have joined since this machine's last change
        context = lookup.find_contexts(known).get(name, "")
        datacenter = Datacenter(name, context, namespace=federation.primary.namespace)
    found = _read(known, datacenter)
    return found if found and found.federation.primary.name == name else None


def follow(state: State, promoted: FederationIdentity) -> None:
    """Use the result of ``find_promoted``, with the secrets in its primary's cluster."""
    state.use_trusted(promoted)
    state_refresh.refresh(state, promoted, lookup.open_cluster, partial(lookup.find_contexts, promoted))


def trust_successor(state: State, successor: Datacenter) -> None:
    """Use this machine's desired state or that of the lost primary's successor, whichever is newer."""
    saved = State(state.path.name).identity()
    known = state.identity()
    found = _read(known, successor) if known else None
    if newest := max(filter(None, (saved, found)), key=lambda each: each.generation, default=None):
        state.use_trusted(newest)


def _read(known: FederationIdentity, datacenter: Datacenter) -> FederationIdentity | None:
    """Return a cluster's desired state with this machine's contexts. Later checks report an unreachable cluster."""
    copy = None
    with suppress(UnreachableError, UsageError):
        if datacenter.context:
            copy = shared_state.read(lookup.open_cluster(datacenter), datacenter.namespace)
    if copy is None or copy.identity.id != known.id:
        return None
    return copy.identity.with_contexts(known.federation.contexts | {datacenter.name: datacenter.context})
