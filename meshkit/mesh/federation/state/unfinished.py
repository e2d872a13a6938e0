"""Recognize unfinished and due rotations in a federation's state."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation.state.secrets import GOSSIP, TOKEN_NAMES
from meshkit.mesh.federation.state.state_directory import State
from meshkit.mesh.pki import certs

# The rotations that keep old and new secrets in the state while they run.
GOSSIP_KEY = "gossip-key"
TOKENS = "tokens"
CA = "ca"

MESH_CA = "mesh-ca"
ORDER = (CA, GOSSIP_KEY, TOKENS, MESH_CA)
"""The order in which to replace leaked secrets. Each one can reveal the new values of those after it."""


def find_unfinished(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that are due, or have begun and not ended. Skip files that can't be read."""
    if state.public_rotations is not None:
        return state.public_rotations
    return tuple(dict.fromkeys((*find_due(state), *find_begun(state))))


def find_due(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that must replace a secret that may have leaked."""
    secrets = None
    with suppress(MeshkitError):
        secrets = state.secrets()
    return tuple(name for name in ORDER if secrets and name in secrets.due)


def find_sidecar_deadline(state: State, now: datetime) -> datetime | None:
    """Return until when the sidecars of applications accept a revoked root CA, or None if they don't."""
    secrets = None
    with suppress(MeshkitError):
        secrets = state.secrets()
    until = max(secrets.revoked_roots.values(), default=0.0) if secrets else 0.0
    return datetime.fromtimestamp(until, UTC) if until > now.timestamp() else None


def find_begun(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that have created new values, and not revoked the old ones."""
    names = []
    with suppress(MeshkitError):
        secrets = state.secrets()
        begun = {*secrets.upcoming, *secrets.retired} if secrets else set()
        rotations = {GOSSIP_KEY: {GOSSIP}, TOKENS: set(TOKEN_NAMES)}
        names += [name for name, replaced in rotations.items() if replaced & begun]
    with suppress(MeshkitError):
        if len(certs.inspect_all(state.ca_certificate() or "")) > 1:
            names.append(CA)
    return tuple(names)
