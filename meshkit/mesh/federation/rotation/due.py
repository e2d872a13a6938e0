"""Track the secrets that may have leaked, until rotations have replaced them.

The state names each such secret with a fingerprint of its newest value. So ``status`` reports it on every machine, and
any command that replaces this value also settles the entry. Finishing a rotation that had already created the value
settles nothing.

A leaked secret can reveal the new values of those after it in ``unfinished.ORDER``. For example, a server certificate
and the old replication token give access to new tokens. So a secret stays due while an earlier one is due.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.changes import Change
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.components import GATEWAYS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import workloads
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.rotation.replacement import save_secrets, save_secrets_everywhere
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.secrets import GOSSIP
from meshkit.mesh.federation.state.unfinished import CA, GOSSIP_KEY, MESH_CA, ORDER, TOKENS
from meshkit.mesh.pki import certs

TASK = "settle"
TITLES = {
    CA: "the CA and the server certificates",
    GOSSIP_KEY: "the gossip key",
    TOKENS: "meshkit's ACL tokens",
    MESH_CA: "the mesh CA",
}
MAX_NAMES = 3


def mark(context: Context, names: Collection[str] = ORDER, *, removed: Collection[str] = ()) -> None:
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
    if name == MESH_CA:
        return str(mesh_ca.get_active_root(context, context.federation.primary.name)["ID"])
    if name == CA:
        return certs.inspect(context.state.ca_certificate() or "").fingerprint
    secrets = read_secrets(context)
    key = GOSSIP if name == GOSSIP_KEY else "bootstrap"
    newest = {GOSSIP: secrets.gossip, **secrets.tokens, **secrets.upcoming}[key]
    return hashlib.sha256(newest.reveal().encode()).hexdigest()


def create_last_step(name: str) -> Step[Context]:
    """Return the step that ends a due rotation."""

    def plan(context: Context) -> tuple[Change, ...]:
        secrets = context.state.secrets()
        if secrets is None or name not in secrets.due:
            return ()
        if _needs_new_gateways(context, name):
            return (Change("replace", "mesh gateways", why="to end connections that have used old certificates"),)
        return (Change("update", "the list of due rotations"),)

    result = f"replaced {TITLES[name]}"
    return Step(TASK, result, plan, partial(_settle, name), expected_s=20, is_independent=True)


def _needs_new_gateways(context: Context, name: str) -> bool:
    """Return whether open connections outlast the rotation, because TLS checks certificates only in the handshake."""
    return name == MESH_CA or (name == CA and get_chart(context.federation).pods.reload_ca)


def _settle(name: str, context: Context) -> None:
    due = dict(read_secrets(context).due)
    newest = _identify(context, name)
    if newest == due[name]:
        return
    if _needs_new_gateways(context, name):
        roll_out(context, lambda dc: workloads.restart(context, TASK, dc, GATEWAYS, newest), keep_going=True)
    if due.keys() & ORDER[: ORDER.index(name)]:
        due[name] = newest
    else:
        del due[name]
    former = read_secrets(context).former_members if due else ()
    save_secrets_everywhere(context, lambda secrets: replace(secrets, due=due, former_members=former))


def find_obstacles(context: Context, names: Collection[str]) -> Mapping[str, str]:
    """Return why rotations need a decision or work of the user, by name. Skip checks that need an unreachable part."""
    found = {}
    for name, find in ((CA, _find_ca_obstacle), (MESH_CA, _find_mesh_ca_obstacle)):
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
        more = f" and {len(services) - MAX_NAMES} more" if len(services) > MAX_NAMES else ""
        return f"you must then restart the sidecars of {', '.join(services[:MAX_NAMES])}{more}" if services else ""
    needs_restarts = chart.application_pods.plan_restarts(context, has_new_ca=False)
    return "you must restart your pods with sidecars during that rotation" if needs_restarts else ""


def _find_mesh_ca_obstacle(context: Context) -> str:
    is_managed = mesh_ca.is_managed(context.consul(context.federation.primary.name).mesh_ca_settings())
    return "" if is_managed else "the mesh has your own CA, whose root you must replace first"
