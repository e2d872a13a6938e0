"""Replace meshkit's ACL tokens, and all other tokens after an attacker may have administered Consul.

If the management token in a server's configuration doesn't exist, the server creates it when it becomes the primary's
leader. So all servers restart with the new token before the old one is deleted.

An attacker can read each token and create new ones, and Consul doesn't record who has created a token. So every other
token is replaced by a copy with the same rights and a new secret, which only administrators can read. The chart's
pods restart to log in again. meshkit never restarts the pods of applications, so their logins stay.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import acl, consul_names
from meshkit.mesh.federation import node_loss, secret_reload, state_directory
from meshkit.mesh.federation.backup_creation import BACKUP
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import consul_timers, mesh_workloads
from meshkit.mesh.federation.mesh_components import SERVERS
from meshkit.mesh.federation.rotation.secret_replacement import CHECK, Replacement, save_secrets_everywhere
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_files import TOKEN_NAMES
from meshkit.mesh.federation.steps.settings_step import create_accessor
from meshkit.mesh.pki.secret_types import Secret, Token

TASK = state_directory.TOKEN_ROTATION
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
            mesh_workloads.restart(context, TASK, dc, workload, reason)
            if workload is SERVERS and dc.primary:
                consul_timers.share_members(context, dc)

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
        lambda dc: secret_reload.wait_for_files(context, TASK, dc, consul_names.TOKENS.values(), secret_reload.PROGRAMS)
    )

    def pending() -> str:
        consul = context.consul(context.federation.primary.name)
        for dc in context.federation.secondaries:
            if problem := acl.find_replication_problem(context.consul(dc.name).acl_replication()):
                return f"{dc.name}: {problem}"
        delete_tokens(consul, old)
        get_chart(context.federation).server_tokens.delete(consul)
        left = find_holders(context, old)
        return f"old ACL tokens not deleted yet in {left}" if left else ""

    context.wait(TASK, context.federation.name, pending)


def delete_tokens(consul: Consul, secrets: Collection[Secret]) -> None:
    """Delete the tokens that exist."""
    for secret in secrets:
        if found := consul.token(secret.reveal()):
            consul.delete_token(found["AccessorID"])


def find_holders(context: Context, secrets: Collection[Secret]) -> str:
    """Return the names of the datacenters that still have one of these tokens, separated by commas."""
    found = context.select(lambda dc: any(context.consul(dc.name).token(secret.reveal()) for secret in secrets))
    return ", ".join(dc.name for dc in found)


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


OTHER_TOKENS = "other-tokens"
"""The name in ``versions.toml`` and among the due rotations. The rotation of tokens includes this step if it is due."""

ANONYMOUS = "00000000-0000-0000-0000-000000000002"
MAX_DESCRIPTION = 60
REVIEW = (
    "an administrator of Consul could also have added auth methods, binding rules, rights and intentions. Review them, "
    "and restart your pods with sidecars to replace their tokens"
)

ListDerived = Callable[[Context], Collection[str]]
"""Returns the secrets of the tokens that meshkit derives from the management token."""


def create_other_tokens_step(list_derived: ListDerived) -> Step[Context]:
    """Return the step that follows the replacement of meshkit's own tokens."""
    plan = partial(list_other_changes, list_derived=list_derived)
    return Step(OTHER_TOKENS, "replaced the other ACL tokens", plan, partial(_replace_all, list_derived), expected_s=60)


def list_other_changes(context: Context, list_derived: ListDerived) -> tuple[Change, ...]:
    """Return a change for the chart's logins, and one for each token of a user or an attacker."""
    found = context.each(lambda dc: list(_list_foreign(context, dc, list_derived)))
    changes = [Change("replace", "the logins of the chart's pods", why="injectors and gateways restart")]
    for name, tokens in found.items():
        for token in tokens:
            if token.get("ExpirationTime"):
                changes.append(Change("delete", _describe(token), name, "it would expire anyway"))
            else:
                changes.append(Change("replace", _describe(token), name, "its users need the new secret"))
    return tuple(changes)


def _replace_all(list_derived: ListDerived, context: Context) -> None:
    context.each(lambda dc: _replace_foreign(context, dc, list_derived))
    _replace_logins(context)
    context.observe(Note(REVIEW))
    due = {name: leaked for name, leaked in read_secrets(context).due.items() if name != OTHER_TOKENS}
    save_secrets_everywhere(context, lambda secrets: replace(secrets, due=due))


def _replace_foreign(context: Context, datacenter: Datacenter, list_derived: ListDerived) -> None:
    consul = context.consul(datacenter.name)
    for token in list(_list_foreign(context, datacenter, list_derived)):
        if not token.get("ExpirationTime"):
            secret = Token.create().reveal()
            accessor = create_accessor(secret)
            consul.write_token(secret, accessor, {key: token[key] for key in PERMISSIONS if key in token})
            command = f"meshkit consul --datacenter {datacenter.name} -- acl token read -accessor-id {accessor}"
            text = f"replaced {_describe(token)}. Delete the copy if you don't know it, or read its secret: {command}"
            context.observe(Note(text, datacenter.name))
        consul.delete_token(token["AccessorID"])


def _replace_logins(context: Context) -> None:
    """Restart the chart's pods, and delete all earlier logins. A login keeps its rights when its rule changes."""
    old = context.each(lambda dc: [each["AccessorID"] for each in _list_stored(context, dc) if _is_privileged(each)])
    reason = hashlib.sha256(json.dumps(old, sort_keys=True).encode()).hexdigest()
    roll_out(context, lambda dc: mesh_workloads.restart_clients(context, OTHER_TOKENS, dc, reason))
    for name, accessors in old.items():
        for accessor in accessors:
            context.consul(name).delete_token(accessor)


def _is_privileged(token: Manifest) -> bool:
    """Return whether a token is the login of one of the chart's parts, or a login as one of meshkit's services."""
    method = token.get("AuthMethod") or ""
    services = (each["ServiceName"] for each in token.get("ServiceIdentities") or ())
    is_reserved = any(re.match(consul_names.RESERVED_SERVICES, name) for name in services)
    return bool(method) and (method.startswith(consul_names.LOCAL_AUTH_METHOD) or is_reserved)


def _list_foreign(context: Context, datacenter: Datacenter, list_derived: ListDerived) -> Iterator[Manifest]:
    """Yield the tokens that are no logins, and that no rotation of tokens deletes. Descriptions prove no origin."""
    own = {*(secret.reveal() for secret in read_secrets(context).all_tokens), *list_derived(context)}
    for token in _list_stored(context, datacenter):
        is_of_server = datacenter.primary and str(token.get("Description")).startswith(acl.SERVER_DESCRIPTION)
        if not (
            token.get("AuthMethod") or token["SecretID"] in own or token["AccessorID"] == ANONYMOUS or is_of_server
        ):
            yield token


def _list_stored(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return a datacenter's tokens without those that it replicates from the primary."""
    return [each for each in context.consul(datacenter.name).tokens() if datacenter.primary or each.get("Local")]


def _describe(token: Manifest) -> str:
    return (
        f"ACL token {token['AccessorID']} {json.dumps(shorten(str(token.get('Description') or ''), MAX_DESCRIPTION))}"
    )
