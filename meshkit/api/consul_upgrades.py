"""Upgrade Consul, and replace the secrets that a vulnerable Consul or chart may have leaked.

An upgrade shows its plan and asks for confirmation. Unless it is forced, it checks the federation's health and saves
a backup. Then it upgrades one group of datacenters after the other.

The rotations for leaked secrets become due before the first change of a version, so that no interruption can lose
them. They run only after all datacenters have safe versions, because the new secrets would leak too. ``federate``
can also end a leak by changing a version. It only makes the rotations due, and leaves them to ``meshkit rotate``.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path

from meshkit.api import rotations
from meshkit.api.operation_results import Result
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.changes import Change, DatacenterUpgrade, Deletion, StepResult, UpgradeTarget
from meshkit.clusters import deletion_plans
from meshkit.clusters.procedures import Step
from meshkit.deploy import chart_files
from meshkit.mesh.consul import versions
from meshkit.mesh.federation import backup_creation, federation_lock, node_loss
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.chart_description import read_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import release_objects
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.mesh.federation.rotation import rotation_plans, token_rotation
from meshkit.mesh.federation.rotation.secret_replacement import save_secrets
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_directory import MESH_CA_ROTATION, ROTATION_ORDER
from meshkit.mesh.federation.upgrade import datacenter_upgrades, upgrade_plan, upgrade_route
from meshkit.report import plan_output
from meshkit.services.expose import proxy_namespaces

ROTATIONS = "rotations"
"""The name of the result's step that lists the replaced secrets."""


def upgrade(caller: Caller, context: Context, target: UpgradeTarget, *, force: bool, dry_run: bool) -> Result:
    """Show the plan, ask for confirmation, upgrade all datacenters, and replace the secrets that may have leaked."""
    moves = upgrade_plan.create_plan(context, target, partial=dry_run)
    began = context.clock.monotonic()
    changes = tuple(
        Change("update", f"Consul to {target.consul}", move.datacenter.name, move.before.error)
        for move in moves
        if not move.is_done
    )
    leaked = find_new_leaks(context, moves)
    due = leaked | find_unfinished_leaks(context, moves)
    rotations = plan_leak_rotations(context, due)
    deletions = _list_deletions(context, moves)

    def ask() -> None:
        if (changes or deletions or rotations) and not dry_run:
            caller.say("\n".join(plan_output.upgrade_as_text(context.federation, moves, rotations)))
            more = ", and replace these secrets" if rotations else ""
            caller.confirm(f"upgrade federation {context.federation.name} to Consul {target.consul}{more}?")

    deletion_plans.approve(context, deletions, ask)
    if dry_run:
        upgraded_at = began
    else:
        with federation_lock.held(context, "upgrade") as locked:
            upgraded = _upgrade_all(locked, moves, leaked, force=force)
            upgraded_at = context.clock.monotonic()
            if due:
                replace_leaked_secrets(upgraded, due)
    steps = [StepResult(datacenter_upgrades.TASK, upgraded_at - began, changes)]
    if rotations:
        steps.append(StepResult(ROTATIONS, context.clock.monotonic() - upgraded_at, rotations))
    return Result(context.federation, tuple(steps), upgrades=moves)


def _list_deletions(context: Context, moves: Sequence[DatacenterUpgrade]) -> list[Deletion]:
    """Return what Helm deletes at any stop or at the target."""
    states = upgrade_plan.list_desired_states(context.federation, moves)
    found = (release_objects.list_dropped(replace(context, federation=desired)) for desired in states)
    return list(dict.fromkeys(chain.from_iterable(found)))


def _upgrade_all(
    context: Context, moves: Sequence[DatacenterUpgrade], leaked: Collection[str], *, force: bool
) -> Context:
    if not force:
        datacenter_upgrades.check_health(context, moves)
        if not all(move.is_done for move in moves):  # repeated runs must not push out the backups of old versions
            backup_creation.save_automatic_backup(context)
    if leaked:
        mark_leaks(context, leaked)
    return datacenter_upgrades.upgrade_all(context, moves, force=force)


def find_target(context: Context, consul: str, version: str, path: str) -> UpgradeTarget:
    """Return the version to upgrade to."""
    federation = context.federation
    kind = mesh_file.find_chart_kind(path, Path.cwd())
    if kind and kind != federation.chart:
        raise UsageError(
            f"the federation has the {federation.chart_title} chart, which can't be changed", hint="remove --chart"
        )
    if kind or not path:
        return upgrade_plan.resolve_target(context, consul, version, "")
    try:
        found = read_chart(path, Path.cwd())
    except chart_files.UnusableError as error:
        raise UsageError(f"--chart: {error}", hint=mesh_file.create_chart_hint(path, Path.cwd())) from error
    if version and version != found.version:
        raise UsageError(f"{path} has version {found.version}, not {version}", hint="remove --chart-version")
    if found.kind != federation.chart:
        raise UsageError(
            f"the federation uses the {federation.chart} chart, but {path} contains the {found.kind} chart",
            hint=f"use a {federation.chart} chart, or remove the federation and create a new one: meshkit destroy",
        )
    return upgrade_plan.resolve_target(context, consul, found.version, found.path)


def find_new_leaks(context: Context, moves: Sequence[DatacenterUpgrade]) -> frozenset[str]:
    """Return the rotations that an upgrade makes due, because it ends all leaks."""
    return upgrade_route.find_leaks_of_upgrade(context.federation, moves) if _is_safe(moves) else frozenset()


def find_unfinished_leaks(context: Context, moves: Sequence[DatacenterUpgrade]) -> frozenset[str]:
    """Return the rotations that an interrupted upgrade may have left."""
    return versions.LEAKS.intersection(read_secrets(context).due) if _is_safe(moves) else frozenset()


def _is_safe(moves: Sequence[DatacenterUpgrade]) -> bool:
    return not versions.find_leaks(moves[0].target.consul, moves[0].target.chart)


def plan_leak_rotations(context: Context, names: Collection[str]) -> tuple[Change, ...]:
    """Return what ``replace_leaked_secrets`` will do, without details if Consul doesn't answer before its upgrade."""
    if not names:
        return ()
    ordered = [name for name in ROTATION_ORDER if name in names]
    with suppress(MeshkitError):
        others = rotations.plan_other_tokens(context) if token_rotation.OTHER_TOKENS in names else ()
        return (*rotations.plan_due(context, ordered), *others)
    titles = {**rotation_plans.TITLES, token_rotation.OTHER_TOKENS: "all other ACL tokens"}
    return tuple(Change("replace", title) for name, title in titles.items() if name in names)


def mark_leaks(context: Context, names: Collection[str]) -> None:
    """Make rotations due. This also works while Consul is down, because the upgrade may be its repair."""
    # Without a fingerprint, any value counts as leaked.
    unknown = {name: "" for name in (MESH_CA_ROTATION, token_rotation.OTHER_TOKENS) if name in names}
    known = [name for name in ROTATION_ORDER if name in names and name not in unknown]
    rotation_plans.mark_due(context, known)
    save_secrets(context, lambda secrets: replace(secrets, due={**secrets.due, **unknown}))
    if MESH_CA_ROTATION in names:
        with suppress(MeshkitError):
            rotation_plans.mark_due(context, [MESH_CA_ROTATION])


def replace_leaked_secrets(context: Context, names: Collection[str]) -> None:
    """Run these due rotations in a locked federation. Raise MeshkitError if it is unhealthy afterwards."""
    ordered = [name for name in ROTATION_ORDER if name in names]
    with rotation_plans.report_unfinished(context, ordered), node_loss.watch(context) as watched:
        rotations.replace_due(watched, ordered)
    if problem := rotation_plans.find_problem(context, ordered):
        raise problem
    proxy_namespaces.raise_skipped(context)


def add_leak_step(context: Context, steps: Sequence[Step[Context]]) -> Sequence[Step[Context]]:
    """Return the steps of ``federate``, with one that makes rotations due if the new desired state ends all leaks."""
    identity = context.state.identity()
    names = upgrade_route.find_leaks(identity.federation) if identity and context.state.secrets() else frozenset()
    if identity is None or not names or upgrade_route.find_leaks(context.federation):
        return steps
    known = identity.federation

    def act(locked: Context) -> None:
        mark_leaks(replace(locked, federation=known), names)  # the step trust saves the new desired state
        rotations.report_due(locked, "the old versions may have leaked them. Wait until this command has ended")

    change = Change("update", "the list of due rotations", why="the old versions may have leaked secrets")
    step = Step("leaks", "secrets need a rotation after this upgrade", lambda _: (change,), act, expected_s=1)
    position = [each.name for each in steps].index("preflight") + 1
    return (*steps[:position], step, *steps[position:])
