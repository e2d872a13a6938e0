"""Replace secrets, and verify the federation afterwards."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from meshkit.api.operation_results import IncompleteError, Result
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model import observer_protocol
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import federation_lock, mesh_manifests, node_loss, runner, state_directory
from meshkit.mesh.federation.backup_creation import BACKUP
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.rotation import ca_rotation, mesh_ca, rotation_plans, token_rotation
from meshkit.report import plan_output
from meshkit.services.expose import proxy_credentials, proxy_namespaces
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import observer_installation


def check_names(names: Sequence[str], *, if_due: bool) -> None:
    """Raise UsageError unless these secrets can be rotated."""
    hint = f"use one of: {', '.join(rotation_plans.ROTATIONS)}"
    if not names:
        raise UsageError("expected a secret to rotate", hint=hint)
    if unknown := [name for name in names if name not in rotation_plans.ROTATIONS]:
        raise UsageError(f"can't rotate {unknown[0]}: unknown secret", hint=hint)
    if if_due and set(names) != {"certificates"}:
        hint = "rotate only certificates: meshkit rotate certificates --if-due"
        raise UsageError("--if-due is only for certificates", hint=hint)


def list_renewals(federation: Federation) -> list[Step[Context]]:
    """Return the steps that update the pods whose Secrets depend on the CA and the management token."""
    renewals = [proxy_credentials.RENEW] if federation.all_exposures else []
    if federation.observer:
        renewals.append(observer_installation.RENEW)
    return renewals


def _create_steps(context: Context, names: Sequence[str], *, is_key_lost: bool = False) -> Sequence[Step[Context]]:
    """Return the steps of these rotations, with those that update the proxies and the observers."""
    follow_ups: dict[str, Sequence[Step[Context]]] = {}
    if {"ca", "tokens"} & {*names}:
        # These pods must trust a new CA before servers use it, and need new tokens when the old ones are revoked.
        follow_ups |= dict.fromkeys(("trust", "revoke"), list_renewals(context.federation))
    if context.federation.all_exposures:
        follow_ups[mesh_ca.RENEW] = [proxy_credentials.CERTIFICATES]
        follow_ups[mesh_ca.DISTRUST] = [proxy_credentials.RENEW, proxy_credentials.REFUSAL]
    steps = rotation_plans.choose_steps(context, names, is_key_lost=is_key_lost)
    groups = [[step, *follow_ups.get(step.name, ())] for step in steps]
    if _includes_other_tokens(context, names):
        last = next(group for group in reversed(groups) if group[0] is token_rotation.STEPS[-1])
        last.append(token_rotation.create_other_tokens_step(_list_derived_tokens))
    return [step for group in groups for step in group]


def _includes_other_tokens(context: Context, names: Collection[str]) -> bool:
    secrets = context.state.secrets()
    return token_rotation.TASK in names and secrets is not None and token_rotation.OTHER_TOKENS in secrets.due


def _list_derived_tokens(context: Context) -> list[str]:
    identities = [get_identity(place) for place in find_places(context.federation.all_exposures)]
    if context.federation.observer:
        identities.append(observer_protocol.NAME)
    return [proxy_credentials.derive_token(context, identity) for identity in identities]


def plan_other_tokens(context: Context) -> tuple[Change, ...]:
    """Return how a rotation of tokens changes the tokens of others, after an attacker may have administered Consul."""
    return token_rotation.list_other_changes(context, _list_derived_tokens)


def plan_due(context: Context, names: Sequence[str] = state_directory.ROTATION_ORDER) -> tuple[Change, ...]:
    """Return what ``replace_due`` will do if these rotations are due, and warn about those that it must leave out."""
    obstacles = rotation_plans.find_obstacles(context, names)
    effects = {
        state_directory.CA_ROTATION: _describe_new_key(context),
        state_directory.TOKEN_ROTATION: (
            "servers, mesh gateways and probes restart one by one, which ends the open connections of sidecars"
        ),
        state_directory.MESH_CA_ROTATION: mesh_ca.SIDECAR_WINDOW,
    }
    for name, reason in obstacles.items():
        context.observe(Note(f"warning: this command can't replace {rotation_plans.TITLES[name]}, because {reason}"))
    return tuple(
        Change("keep", rotation_plans.TITLES[name], why=f"{obstacles[name]}; run meshkit rotate afterwards")
        if name in obstacles
        else Change("replace", rotation_plans.TITLES[name], why=effects.get(name, ""))
        for name in names
    )


def _describe_new_key(context: Context) -> str:
    if ca_rotation.find_shared_passphrase(context):
        return "the new CA key replaces the shared one"
    primary = context.federation.primary
    is_shared = context.kube[primary.name].get(Ref("Secret", mesh_manifests.CA_KEY_SECRET, primary.namespace))
    return f"only this machine gets the new CA key{', and the shared key is deleted' if is_shared else ''}"


def replace_due(context: Context, only: Collection[str] = state_directory.ROTATION_ORDER) -> tuple[StepResult, ...]:
    """Run the due rotations in a locked federation. Report those that need the user, which stay due."""
    names = [name for name in state_directory.find_due(context.state) if name in only]
    obstacles = rotation_plans.find_obstacles(context, names)
    results = runner.run(context, _create_steps(context, [name for name in names if name not in obstacles]))
    report_due(context, "; ".join(obstacles.values()))
    return results


def replace_restored_root(context: Context) -> tuple[StepResult, ...]:
    """Replace the mesh CA if a restore has made that due. Keep all stored backups, which the user may still need."""
    names = [mesh_ca.TASK]
    if not rotation_plans.is_in_use(context, mesh_ca.TASK):
        return ()
    obstacles = rotation_plans.find_obstacles(context, names)
    steps = [] if obstacles else [step for step in _create_steps(context, names) if step.name != BACKUP.name]
    results = runner.run(context, steps)
    report_due(context, "; ".join(obstacles.values()))
    return results


def report_due(context: Context, reason: str) -> None:
    """Warn if rotations are due, with the command that runs them."""
    if names := state_directory.find_due(context.state):
        why = f", because {reason}" if reason else ""
        command = _format_command(context, names)
        context.observe(Note(f"warning: old secrets are still valid{why}. To replace them, run: {command}"))


def require_revoked(context: Context, result: Result) -> None:
    """Raise IncompleteError if the secrets of the datacenters that have left are still valid."""
    if names := state_directory.find_due(context.state):
        hint = f"finish the removal: {_format_command(context, names)}"
        error = MeshkitError("copies of the old secrets still give access", hint=hint)
        raise IncompleteError(f"removed {', '.join(result.datacenters)} from the federation", (error,), result)


def _format_command(context: Context, names: Sequence[str]) -> str:
    return f"meshkit rotate {' '.join(names)} --federation {context.federation.name}"


def rotate(  # noqa: PLR0913 - the options of the command
    caller: Caller, context: Context, names: Sequence[str], *, if_due: bool, ca_key_lost: bool, dry_run: bool
) -> Result:
    """Run or plan rotations. Raise IncompleteError if the federation is unhealthy afterwards."""
    steps = ca_rotation.DUE_STEPS if if_due else _create_steps(context, names, is_key_lost=ca_key_lost)
    if dry_run:
        return Result(context.federation, runner.run_dry(context, steps))
    if _includes_other_tokens(context, names):
        caller.say("\n".join(plan_output.describe_rotations(plan_other_tokens(context))))
    caller.confirm(f"replace {', '.join(names)} in federation {context.federation.name}?")
    # Without the primary, which has the lease, certificates of the other datacenters can still be renewed.
    with federation_lock.held(
        context, f"rotate {' '.join(names)}".rstrip(), with_lease=not if_due or teardown.has_primary(context, ())
    ) as locked:
        with rotation_plans.report_unfinished(locked, names), node_loss.watch(locked) as watched:
            result = Result(context.federation, runner.run(watched, steps))
        problem = rotation_plans.find_problem(locked, names)
    if problem:
        raise IncompleteError("the rotation has ended, but the federation is unhealthy", (problem,), result)
    proxy_namespaces.raise_skipped(context)
    return result
