"""Replace ACL tokens.

If the management token in a server's configuration doesn't exist, the server creates it when it becomes the primary's
leader. So all servers restart with the new token before the old one is deleted.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import acl, consul_names
from meshkit.mesh.federation import mounted_secrets, node_loss
from meshkit.mesh.federation.backup.create import STEP as BACKUP
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.components import SERVERS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import timers, workloads
from meshkit.mesh.federation.rotation.replacement import CHECK, Replacement
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state import unfinished
from meshkit.mesh.federation.state.secrets import TOKEN_NAMES
from meshkit.mesh.federation.steps.settings import create_accessor
from meshkit.mesh.pki.secret_types import Secret

TASK = unfinished.TOKENS
TOKENS = Replacement(frozenset(TOKEN_NAMES), "ACL tokens")

PERMISSIONS = ("Description", "Policies", "Roles", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies", "Local")


def _replicate(context: Context) -> None:
    """Create new tokens with the permissions of the old ones, and wait until all datacenters have the new tokens."""
    secrets = read_secrets(context)
    consul = context.consul(context.federation.primary.name)
    used = get_chart(context.federation).tokens.names
    created = {name: secret.reveal() for name, secret in secrets.upcoming.items() if name in used}
    for name, secret in created.items():
        consul.write_token(secret, create_accessor(secret), _read_permissions(consul, name, secrets.tokens[name]))

    def pending() -> str:
        found = context.each(lambda dc: all(context.consul(dc.name).token(secret) for secret in created.values()))
        missing = [name for name, has_all in found.items() if not has_all]
        return f"new ACL tokens not replicated yet to {', '.join(missing)}" if missing else ""

    context.wait(TASK, context.federation.name, pending)


def _read_permissions(consul: Consul, name: str, secret: Secret) -> Manifest:
    found = consul.token(secret.reveal())
    if found is None:
        raise MeshkitError(f"Consul does not have the ACL token {name}", hint="re-create the token: meshkit federate")
    return {key: found[key] for key in PERMISSIONS if key in found}


def _restart(context: Context) -> None:
    """Restart all workloads that read their token only when they start, one datacenter after the other."""
    tokens = read_secrets(context).tokens.values()
    reason = " ".join(sorted(create_accessor(token.reveal()) for token in tokens))
    chart = get_chart(context.federation)

    def restart(dc: Datacenter) -> None:
        for workload in chart.pods.restarted_for_tokens:
            workloads.restart(context, TASK, dc, workload, reason)
            if workload is SERVERS and dc.primary:
                timers.share_members(context, dc)

    # Stop before the first restart, because the other datacenters would be left in the middle of theirs.
    _, errors = context.try_each(lambda dc: node_loss.require_servers(context, dc, "restart the Consul servers"))
    for error in errors.values():
        if isinstance(error, node_loss.NodeLostError):
            raise error
    roll_out(context, restart, (context.federation.primary, *context.federation.secondaries), keep_going=True)
    chart.server_tokens.replace(context, TASK)


def _revoke(context: Context) -> None:
    """Delete the old tokens as soon as ACL replication works with the new token in all datacenters."""
    old = [secret for name, secret in read_secrets(context).retired.items() if name in TOKEN_NAMES]
    # The keeper and running jobs have not restarted.
    context.each(
        lambda dc: mounted_secrets.update(context, TASK, dc, consul_names.TOKENS.values(), mounted_secrets.PROGRAMS)
    )

    def pending() -> str:
        consul = context.consul(context.federation.primary.name)
        for dc in context.federation.secondaries:
            if problem := acl.find_replication_problem(context.consul(dc.name).acl_replication()):
                return f"{dc.name}: {problem}"
        delete_tokens(consul, old)
        get_chart(context.federation).server_tokens.delete(consul)
        found = context.each(lambda dc: any(context.consul(dc.name).token(secret.reveal()) for secret in old))
        left = [name for name, has_any in found.items() if has_any]
        return f"old ACL tokens not deleted yet in {', '.join(left)}" if left else ""

    context.wait(TASK, context.federation.name, pending)


def delete_tokens(consul: Consul, secrets: Sequence[Secret]) -> None:
    """Delete the tokens that exist."""
    for secret in secrets:
        if found := consul.token(secret.reveal()):
            consul.delete_token(found["AccessorID"])


RESTART = Change("update", "servers, mesh gateways and probes, which restart one after the other")
REPLICATE = Change("update", "all datacenters to accept the new ACL tokens")
STEPS = (
    CHECK,
    BACKUP,
    TOKENS.create(),
    TOKENS.distribute("replicate", "all datacenters accept the new ACL tokens", REPLICATE, _replicate, 3),
    TOKENS.switch(),
    Step("restart", "restarted servers, mesh gateways and probes", lambda _: (RESTART,), _restart, expected_s=60),
    TOKENS.revoke(_revoke, 3),
)
