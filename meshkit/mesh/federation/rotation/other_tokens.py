"""Replace the ACL tokens that meshkit did not create, after an attacker may have administered Consul.

Such an attacker can read each token and create new ones, and Consul doesn't record who has created a token. So every
token is replaced by a copy with the same rights and a new secret, which only administrators can read. The chart's pods
restart to log in again. meshkit never restarts the pods of applications, so their logins stay.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import acl, consul_names
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import workloads
from meshkit.mesh.federation.rotation.replacement import save_secrets_everywhere
from meshkit.mesh.federation.rotation.tokens import PERMISSIONS
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.steps.settings import create_accessor
from meshkit.mesh.pki.secret_types import Token

TASK = "other-tokens"
"""The name in ``versions.toml`` and among the due rotations. The rotation of tokens includes this step if it is due."""

ANONYMOUS = "00000000-0000-0000-0000-000000000002"
MAX_DESCRIPTION = 60
REVIEW = (
    "an administrator of Consul could also have added auth methods, binding rules, rights and intentions. Review them, "
    "and restart your pods with sidecars to replace their tokens"
)

ListDerived = Callable[[Context], Collection[str]]
"""Returns the secrets of the tokens that meshkit derives from the management token."""


def create_step(list_derived: ListDerived) -> Step[Context]:
    """Return the step that follows the replacement of meshkit's own tokens."""
    plan = partial(list_changes, list_derived=list_derived)
    return Step(TASK, "replaced the other ACL tokens", plan, partial(_replace_all, list_derived), expected_s=60)


def list_changes(context: Context, list_derived: ListDerived) -> tuple[Change, ...]:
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
    due = {name: leaked for name, leaked in read_secrets(context).due.items() if name != TASK}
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
    roll_out(context, lambda dc: workloads.restart_clients(context, TASK, dc, reason))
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
