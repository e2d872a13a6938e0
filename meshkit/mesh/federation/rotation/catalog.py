"""Define the steps of each rotation."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Federation
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import node_loss, runner
from meshkit.mesh.federation.backup import create
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import ca, certificates, due, gossip_key, mesh_ca, tokens
from meshkit.mesh.federation.rotation.replacement import limit_timeout, require_clusters
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.state.unfinished import find_begun, find_due
from meshkit.mesh.federation.steps import verify

ROTATIONS: Mapping[str, Sequence[Step[Context]]] = {
    "certificates": certificates.STEPS,
    "gossip-key": gossip_key.STEPS,
    "tokens": tokens.STEPS,
    "ca": ca.STEPS,
    "mesh-ca": mesh_ca.STEPS,
}


def get_steps(
    federation: Federation, names: Sequence[str], *, is_key_lost: bool = False, settled: Collection[str] = ()
) -> tuple[Step[Context], ...]:
    """Return the steps of these rotations, one rotation after the other. Those in ``settled`` are due.

    All rotations share the first check and the backup.
    """
    rotations = {**ROTATIONS, "ca": ca.get_steps(federation, is_key_lost=is_key_lost)}
    rotations |= {name: (*rotations[name], due.create_last_step(name)) for name in settled}
    # The rotation of the CA also replaces the certificates, but only after all datacenters trust the new CA.
    needed = [name for name in names if name != "certificates" or "ca" not in names]
    steps = dict.fromkeys(step for name in needed for step in rotations[name])
    return tuple(create.STEP_FOR_NEW_CA if step is create.STEP and "ca" in names else step for step in steps)


def choose_steps(context: Context, names: Sequence[str], *, is_key_lost: bool = False) -> tuple[Step[Context], ...]:
    """Return the steps of these rotations. First finish those whose new values may have leaked too."""
    state = context.state
    settled = [name for name in find_due(state) if name in names]
    begun = [name for name in find_begun(state) if name in names and due.is_in_use(context, name)]
    ordered = [*settled, *(name for name in names if name not in settled)]
    return (
        *get_steps(context.federation, begun, is_key_lost=is_key_lost),
        *get_steps(context.federation, ordered, is_key_lost=is_key_lost, settled=settled),
    )


@contextmanager
def report_unfinished(context: Context, names: Sequence[str]) -> Iterator[None]:
    """Add notes to an error if a rotation has begun, because the old secrets stay valid until it ends."""
    try:
        yield
    except (MeshkitError, KeyboardInterrupt) as error:
        if find_begun(context.state):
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
