"""Restart the Consul servers in their new roles, and verify each datacenter before the next one.

The new primary starts with a management token that Consul doesn't have yet. Only its creation closes the ACL bootstrap,
which gives a management token to anyone who reaches a server that doesn't block it. The old primary restarts last,
because two secondaries that name each other would forward writes in a circle.
"""

from __future__ import annotations

from functools import partial

from meshkit.base.errors import RejectedError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter, Promotion
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import acl
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, SERVER_SELECTOR
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.caller import Confirm
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases, mesh_workloads
from meshkit.mesh.federation.promotion import replicated_data
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.steps import datacenter_step, settings_step

PRIMARY = "primary"
SECONDARIES = "secondaries"
TEST_SERVICE = "meshkit-promotion"
"""The name in the certificates that show whether a datacenter can sign. No intention names it."""

BOOTSTRAPPED = "Bootstrap Token (Global Management)"
"""The description that Consul gives to the token of an ACL bootstrap. meshkit keeps no such token."""


def is_installed_as_primary(context: Context, dc: Datacenter) -> bool:
    """Return whether a datacenter's Helm release makes its servers a primary."""
    values = context.helm(dc.name).values(CONSUL_RELEASE, dc.namespace)
    return not get_value(values, "global.federation.primaryDatacenter")


def start_primary(promotion: Promotion, context: Context) -> None:
    """Restart the new primary's servers, and wait until they work as a primary."""
    primary = context.federation.primary
    token = _get_new_token(context)
    wait = partial(context.wait, PRIMARY, primary.name, pods={primary.name: SERVER_SELECTOR})
    _update_consul(context, PRIMARY, primary)
    wait(lambda: settings_step.find_blocker(context, primary))
    if context.consul(primary.name).token(token) is None:
        # After a canceled promotion, the servers already had this role, and read the token only when they start.
        mesh_workloads.restart(context, PRIMARY, primary, mesh_components.SERVERS, settings_step.create_accessor(token))

    def pending() -> str:
        consul = context.consul(primary.name)
        if consul.acl_replication().get("Enabled"):
            return "the servers still replicate as a secondary"
        if consul.close_acl_bootstrap():
            context.observe(Note("Consul had left its ACL bootstrap open; meshkit has closed it unused", primary.name))
        if consul.token(token) is None:
            return "the servers have not created the new management token yet"
        return "" if promotion.root else _find_signing_problem(context, primary)

    wait(pending, hint=_suggest_return(promotion))
    _warn_of_bootstrap(context, primary)


def start_secondaries(promotion: Promotion, confirm: Confirm, context: Context) -> None:
    """Restart the servers of all other datacenters as secondaries of the new primary, the old primary's last."""
    old = [dc for dc in context.federation.secondaries if dc.name == promotion.old]
    others = [dc for dc in context.federation.secondaries if dc not in old]
    roll_out(context, partial(_start_secondary, promotion, context), others)
    for dc in old:
        if is_installed_as_primary(context, dc):
            _confirm_late_changes(context, dc, confirm)
        _start_secondary(promotion, context, dc)


def _warn_of_bootstrap(context: Context, primary: Datacenter) -> None:
    """Name a management token that a caller got through a server that did not block the ACL bootstrap."""
    for token in context.consul(primary.name).tokens():
        if token.get("Description") == BOOTSTRAPPED:
            text = (
                "a caller got a management token from Consul's ACL bootstrap. If that wasn't you, review all tokens "
                f"and intentions, and delete it: meshkit consul -- acl token delete -id {token['AccessorID']}"
            )
            context.observe(Note(text, primary.name))


def _start_secondary(promotion: Promotion, context: Context, dc: Datacenter) -> None:
    _update_consul(context, SECONDARIES, dc)
    token = _get_new_token(context)

    def pending() -> str:
        consul = context.consul(dc.name)
        status = consul.acl_replication()
        if status.get("SourceDatacenter") != promotion.new:
            return f"the servers don't replicate from {promotion.new} yet"
        if problem := acl.find_replication_problem(status):
            return problem
        if consul.token(token) is None:
            return "the new management token is not replicated yet"
        return "" if promotion.root else _find_signing_problem(context, dc)

    hint = "" if dc.name == promotion.old else _suggest_return(promotion)
    context.wait(SECONDARIES, dc.name, pending, hint=hint, pods={dc.name: SERVER_SELECTOR})


def _confirm_late_changes(context: Context, old: Datacenter, confirm: Confirm) -> None:
    """Show the changes that the old primary has accepted since the new one stopped replicating, which it now loses."""
    primary = context.federation.primary.name
    try:
        own = replicated_data.read(context, old.name)
    except UnreachableError as error:
        context.observe(Note(f"can't look for changes that {primary} lacks: {error.text}", old.name))
        confirm(f"replace the tokens and intentions of {old.name} with those of {primary}?")
        return
    changes = list(replicated_data.list_changes(old.name, own, primary, replicated_data.read(context, primary)))
    for each in changes:
        context.observe(Note(f"changed during the promotion, so Consul will {each.action} {each.what}", old.name))
    if changes:
        confirm(f"lose these changes in {old.name}? You can repeat them after the promotion")


def _update_consul(context: Context, task: str, dc: Datacenter) -> None:
    datacenter_step.update_consul(context, task, dc, mesh_releases.require_gateway_addresses(context))


def _find_signing_problem(context: Context, dc: Datacenter) -> str:
    try:
        context.consul(dc.name).leaf(TEST_SERVICE)
    except RejectedError as error:
        return f"the servers can't sign certificates yet: {error.text}"
    return ""


def _get_new_token(context: Context) -> str:
    return read_secrets(context).promote().tokens["bootstrap"].reveal()


def _suggest_return(promotion: Promotion) -> str:
    if promotion.is_forced:
        return f"read the servers' logs, then run the command again: {promotion.command}"
    return f"run the command again, or make {promotion.old} the primary again: meshkit promote {promotion.old}"
