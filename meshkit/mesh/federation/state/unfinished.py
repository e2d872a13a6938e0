"""Recognize unfinished rotations in a federation's state."""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation.state.secrets import GOSSIP, TOKEN_NAMES
from meshkit.mesh.federation.state.state_directory import State
from meshkit.mesh.pki import inspect

# The rotations that keep old and new secrets in the state while they run.
GOSSIP_KEY = "gossip-key"
TOKENS = "tokens"
CA = "ca"


def find_unfinished(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that have begun and not ended. Skip files that can't be read."""
    if state.public_rotations is not None:
        return state.public_rotations
    names = []
    with suppress(MeshkitError):
        secrets = state.secrets()
        begun = {*secrets.upcoming, *secrets.retired} if secrets else set()
        rotations = {GOSSIP_KEY: {GOSSIP}, TOKENS: set(TOKEN_NAMES)}
        names += [name for name, replaced in rotations.items() if replaced & begun]
    with suppress(MeshkitError):
        if len(inspect.inspect_all(state.ca_certificate() or "")) > 1:
            names.append(CA)
    return tuple(names)
