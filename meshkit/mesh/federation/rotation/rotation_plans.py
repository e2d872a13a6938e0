"""Choose the steps of rotations, and track the secrets that may have leaked until rotations have replaced them.

The state names each such secret with a fingerprint of its newest value. So ``status`` reports it on every machine,
and any command that replaces this value also settles the entry. Finishing a rotation that had already created the
value settles nothing.

A leaked secret can reveal the new values of those after it in ``ROTATION_ORDER``. For example, a server certificate
and the old replication token give access to new tokens. So a secret stays due while an earlier one is due.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

from meshkit.base.config.wording import format_names
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Federation
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.federation import backup_creation, node_loss, runner
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.mesh_components import GATEWAYS
from meshkit.mesh.federation.rotation import ca_rotation, gossip_rotation, mesh_ca, token_rotation
from meshkit.mesh.federation.rotation.secret_replacement import (
    require_clusters,
    save_secrets,
    save_secrets_everywhere,
)
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_directory import (
    CA_ROTATION,
    GOSSIP_ROTATION,
    MESH_CA_ROTATION,
    ROTATION_ORDER,
    TOKEN_ROTATION,
    find_begun,
    find_due,
)
from meshkit.mesh.federation.state_files import GOSSIP
from meshkit.mesh.federation.steps import verify_step
from meshkit.mesh.pki import certs

ROTATIONS: Mapping[str, Sequence[Step[Context]]] = {
    "certificates": ca_rotation.CERTIFICATE_STEPS,
    "gossip-key": gossip_rotation.STEPS,
    "tokens": token_rotation.STEPS,
    "ca": ca_rotation.STEPS,
    "mesh-ca": mesh_ca.STEPS,
}


def get_steps(
    federation: Federation, names: Sequence[str], *, is_key_lost: bool = False, settled: Collection[str] = ()
) -> tuple[Step[Context], ...]:
    """Return the steps of these rotations, one rotation after the other. Those in ``settled`` are due.

    All rotations share the first check and the backup.
    """
    rotations = {**ROTATIONS, "ca": ca_rotation.get_steps(federation, is_key_lost=is_key_lost)}
    rotations |= {name: (*rotations[name], _create_last_step(name)) for name in settled}
    # The rotation of the CA also replaces the certificates, but only after all datacenters trust the new CA.
    needed = [name for name in names if name != "certificates" or "ca" not in names]
    steps = dict.fromkeys(step for name in needed for step in rotations[name])
    return tuple(
        backup_creation.BACKUP_FOR_NEW_CA if step is backup_creation.BACKUP and "ca" in names else step
        for step in steps
    )


def choose_steps(context: Context, names: Sequence[str], *, is_key_lost: bool = False) -> tuple[Step[Context], ...]:
    """Return the steps of these rotations. First finish those whose new values may have leaked too."""
    state = context.state
    settled = [name for name in find_due(state) if name in names]
    begun = [name for name in find_begun(state) if name in names and is_in_use(context, name)]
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
        check_context = context if token_rotation.TASK in names else verify_step.limit_timeout(context)
        with node_loss.watch(check_context) as watched:
            runner.run(watched, [step for step in STEPS if step.name == verify_step.TASK])
    except MeshkitError as error:
        return error
    return None


SETTLE = "settle"
TITLES = {
    CA_ROTATION: "the CA and the server certificates",
    GOSSIP_ROTATION: "the gossip key",
    TOKEN_ROTATION: "meshkit's ACL tokens",
    MESH_CA_ROTATION: "the mesh CA",
}
MAX_NAMES = 3


def mark_due(context: Context, names: Collection[str] = ROTATION_ORDER, *, removed: Collection[str] = ()) -> None:
    """Save on this machine and in the primary's cluster that these rotations must replace today's secrets.

    ``removed`` are the datacenters that have these secrets, and no longer belong to the federation.
    """
    former = tuple(sorted({*read_secrets(context).former_members, *removed}))
    leaked = {name: _identify(context, name) for name in names}
    save_secrets(context, lambda secrets: replace(secrets, due={**secrets.due, **leaked}, former_members=former))


def is_in_use(context: Context, name: str) -> bool:
    """Return whether a rotation is due, and has not created a new value yet."""
    secrets = context.state.secrets()
    return secrets is not None and name in secrets.due and secrets.due[name] == _identify(context, name)


def _identify(context: Context, name: str) -> str:
    """Return a fingerprint of the newest value that a rotation replaces."""
    if name == MESH_CA_ROTATION:
        return str(mesh_ca.get_active_root(context, context.federation.primary.name)["ID"])
    if name == CA_ROTATION:
        return certs.inspect(context.state.ca_certificate() or "").fingerprint
    secrets = read_secrets(context)
    key = GOSSIP if name == GOSSIP_ROTATION else "bootstrap"
    newest = {GOSSIP: secrets.gossip, **secrets.tokens, **secrets.upcoming}[key]
    return hashlib.sha256(newest.reveal().encode()).hexdigest()


def _create_last_step(name: str) -> Step[Context]:
    """Return the step that ends a due rotation."""

    def plan(context: Context) -> tuple[Change, ...]:
        secrets = context.state.secrets()
        if secrets is None or name not in secrets.due:
            return ()
        if _needs_new_gateways(context, name):
            return (Change("replace", "mesh gateways", why="to end connections that have used old certificates"),)
        return (Change("update", "the list of due rotations"),)

    result = f"replaced {TITLES[name]}"
    return Step(SETTLE, result, plan, partial(_settle, name), expected_s=20, is_independent=True)


def _needs_new_gateways(context: Context, name: str) -> bool:
    """Return whether open connections outlast the rotation, because TLS checks certificates only in the handshake."""
    return name == MESH_CA_ROTATION or (name == CA_ROTATION and get_chart(context.federation).pods.reload_ca)


def _settle(name: str, context: Context) -> None:
    due = dict(read_secrets(context).due)
    newest = _identify(context, name)
    if newest == due[name]:
        return
    if _needs_new_gateways(context, name):
        roll_out(context, lambda dc: mesh_workloads.restart(context, SETTLE, dc, GATEWAYS, newest), keep_going=True)
    if due.keys() & ROTATION_ORDER[: ROTATION_ORDER.index(name)]:
        due[name] = newest
    else:
        del due[name]
    former = read_secrets(context).former_members if due else ()
    save_secrets_everywhere(context, lambda secrets: replace(secrets, due=due, former_members=former))


def find_obstacles(context: Context, names: Collection[str]) -> Mapping[str, str]:
    """Return why rotations need a decision or work of the user, by name. Skip checks that need an unreachable part."""
    found = {}
    for name, find in ((CA_ROTATION, _find_ca_obstacle), (MESH_CA_ROTATION, _find_mesh_ca_obstacle)):
        with suppress(UnreachableError):
            if name in names and (reason := find(context)):
                found[name] = reason
    return found


def _find_ca_obstacle(context: Context) -> str:
    state = context.state
    own_name = certs.load_profile("ca").common_name.format(federation=context.federation.name)
    if certs.inspect(state.ca_certificate() or "").subject != f"CN={own_name}":
        return "meshkit did not create this CA, and your own clients of Consul would not trust a new one"
    try:
        state.authority()
    except MeshkitError as error:
        if error.code in ("ca_key_missing", "ca_key_locked"):  # a damaged key is one more reason to replace it
            return "the CA key is locked with a passphrase" if state.has_ca_key() else "this machine lacks the CA key"
    chart = get_chart(context.federation)
    if chart.pods.reload_ca:
        services = mesh_ca.list_sidecar_services(context)
        return f"you must then restart the sidecars of {format_names(services, MAX_NAMES)}" if services else ""
    needs_restarts = chart.application_pods.plan_restarts(context, has_new_ca=False)
    return "you must restart your pods with sidecars during that rotation" if needs_restarts else ""


def _find_mesh_ca_obstacle(context: Context) -> str:
    is_managed = mesh_ca.is_managed(context.consul(context.federation.primary.name).mesh_ca_settings())
    return "" if is_managed else "the mesh has your own CA, whose root you must replace first"
