"""Define the steps of each rotation."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Federation
from meshkit.clusters.steps import Step
from meshkit.mesh.federation import node_loss, runner
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import ca, certificates, gossip_key, mesh_ca, tokens
from meshkit.mesh.federation.rotation.replacement import limit_timeout, require_clusters
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.state.unfinished import find_unfinished
from meshkit.mesh.federation.steps import verify

ROTATIONS: Mapping[str, Sequence[Step[Context]]] = {
    "certificates": certificates.STEPS,
    "gossip-key": gossip_key.STEPS,
    "tokens": tokens.STEPS,
    "ca": ca.STEPS,
    "mesh-ca": mesh_ca.STEPS,
}


def get_steps(federation: Federation, names: Sequence[str], *, is_key_lost: bool = False) -> tuple[Step[Context], ...]:
    """Return the steps of these rotations, one rotation after the other.

    All rotations share the first check and the backup.
    """
    rotations = {**ROTATIONS, "ca": ca.get_steps(federation, is_key_lost=is_key_lost)}
    # The rotation of the CA also replaces the certificates, but only after all datacenters trust the new CA.
    needed = [name for name in names if name != "certificates" or "ca" not in names]
    return tuple(dict.fromkeys(step for name in needed for step in rotations[name]))


@contextmanager
def report_unfinished(context: Context, names: Sequence[str]) -> Iterator[None]:
    """Add notes to an error if a rotation has begun, because the old secrets stay valid until it ends."""
    try:
        yield
    except (MeshkitError, KeyboardInterrupt) as error:
        if find_unfinished(context.state):
            error.add_note("left in the clusters: an unfinished rotation, in which the old secrets can still be valid")
            command = f"meshkit rotate {' '.join(names)} --federation {context.federation.name}"
            error.add_note(f"to remove the old secrets, finish the rotation: {command}")
        raise


def find_problem(context: Context, names: Sequence[str]) -> MeshkitError | None:
    """Return why the federation is unhealthy after these rotations, or why requests between datacenters fail.

    After a rotation of tokens, use the full timeout, because datacenters can need minutes to reach restarted servers.
    """
    try:
        require_clusters(context)
        check_context = context if tokens.TASK in names else limit_timeout(context)
        with node_loss.watch(check_context) as watched:
            runner.run(watched, [step for step in STEPS if step.name == verify.TASK])
    except MeshkitError as error:
        return error
    return None
