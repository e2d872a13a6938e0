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
from meshkit.mesh.federation import lock, node_loss
from meshkit.mesh.federation.backup import create
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.description import read_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import dropped_objects, upgrade_target
from meshkit.mesh.federation.mesh_yaml import consul_chart
from meshkit.mesh.federation.rotation import catalog, due, other_tokens
from meshkit.mesh.federation.rotation.replacement import save_secrets
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.unfinished import MESH_CA, ORDER
from meshkit.mesh.federation.upgrade import datacenter_upgrades, plan, route
from meshkit.report import upgrade_output
from meshkit.services.expose import proxy_namespaces

ROTATIONS = "rotations"
"""The name of the result's step that lists the replaced secrets."""


def upgrade(caller: Caller, context: Context, target: UpgradeTarget, *, force: bool, dry_run: bool) -> Result:
    """Show the plan, ask for confirmation, upgrade all datacenters, and replace the secrets that may have leaked."""
    moves = plan.create_plan(context, target, partial=dry_run)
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
            caller.say("\n".join(upgrade_output.as_text(context.federation, moves, rotations)))
            more = ", and replace these secrets" if rotations else ""
            caller.confirm(f"upgrade federation {context.federation.name} to Consul {target.consul}{more}?")

    deletion_plans.approve(context, deletions, ask)
    if dry_run:
        upgraded_at = began
    else:
        with lock.held(context, "upgrade") as locked:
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
    states = plan.list_desired_states(context.federation, moves)
    found = (dropped_objects.list_deletions(replace(context, federation=desired)) for desired in states)
    return list(dict.fromkeys(chain.from_iterable(found)))


def _upgrade_all(
    context: Context, moves: Sequence[DatacenterUpgrade], leaked: Collection[str], *, force: bool
) -> Context:
    if not force:
        datacenter_upgrades.check_health(context, moves)
        if not all(move.is_done for move in moves):  # repeated runs must not push out the backups of old versions
            create.save_automatic_backup(context)
    if leaked:
        mark_leaks(context, leaked)
    return datacenter_upgrades.upgrade_all(context, moves, force=force)


def find_target(context: Context, consul: str, version: str, path: str) -> UpgradeTarget:
    """Return the version to upgrade to."""
    federation = context.federation
    kind = consul_chart.find_kind(path, Path.cwd())
    if kind and kind != federation.chart:
        raise UsageError(
            f"the federation has the {federation.chart_title} chart, which can't be changed", hint="remove --chart"
        )
    if kind or not path:
        return upgrade_target.resolve_target(context, consul, version, "")
    try:
        found = read_chart(path, Path.cwd())
    except chart_files.UnusableError as error:
        raise UsageError(f"--chart: {error}", hint=consul_chart.create_hint(path, Path.cwd())) from error
    if version and version != found.version:
        raise UsageError(f"{path} has version {found.version}, not {version}", hint="remove --chart-version")
    if found.kind != federation.chart:
        raise UsageError(
            f"the federation uses the {federation.chart} chart, but {path} contains the {found.kind} chart",
            hint=f"use a {federation.chart} chart, or remove the federation and create a new one: meshkit destroy",
        )
    return upgrade_target.resolve_target(context, consul, found.version, found.path)


def find_new_leaks(context: Context, moves: Sequence[DatacenterUpgrade]) -> frozenset[str]:
    """Return the rotations that an upgrade makes due, because it ends all leaks."""
    return route.find_leaks_of_upgrade(context.federation, moves) if _is_safe(moves) else frozenset()


def find_unfinished_leaks(context: Context, moves: Sequence[DatacenterUpgrade]) -> frozenset[str]:
    """Return the rotations that an interrupted upgrade may have left."""
    return versions.LEAKS.intersection(read_secrets(context).due) if _is_safe(moves) else frozenset()


def _is_safe(moves: Sequence[DatacenterUpgrade]) -> bool:
    return not versions.find_leaks(moves[0].target.consul, moves[0].target.chart)


def plan_leak_rotations(context: Context, names: Collection[str]) -> tuple[Change, ...]:
    """Return what ``replace_leaked_secrets`` will do. Leave out the details if Consul doesn't answer before its upgrade."""
    if not names:
        return ()
    ordered = [name for name in ORDER if name in names]
    with suppress(MeshkitError):
        others = rotations.plan_other_tokens(context) if other_tokens.TASK in names else ()
        return (*rotations.plan_due(context, ordered), *others)
    titles = {**due.TITLES, other_tokens.TASK: "all other ACL tokens"}
    return tuple(Change("replace", title) for name, title in titles.items() if name in names)


def mark_leaks(context: Context, names: Collection[str]) -> None:
    """Make rotations due. This also works while Consul is down, because the upgrade may be its repair."""
    # Without a fingerprint, any value counts as leaked.
    unknown = {name: "" for name in (MESH_CA, other_tokens.TASK) if name in names}
    known = [name for name in ORDER if name in names and name not in unknown]
    due.mark(context, known)
    save_secrets(context, lambda secrets: replace(secrets, due={**secrets.due, **unknown}))
    if MESH_CA in names:
        with suppress(MeshkitError):
            due.mark(context, [MESH_CA])


def replace_leaked_secrets(context: Context, names: Collection[str]) -> None:
    """Run these due rotations in a locked federation. Raise MeshkitError if it is unhealthy afterwards."""
    ordered = [name for name in ORDER if name in names]
    with catalog.report_unfinished(context, ordered), node_loss.watch(context) as watched:
        rotations.replace_due(watched, ordered)
    if problem := catalog.find_problem(context, ordered):
        raise problem
    proxy_namespaces.raise_skipped(context)


def add_leak_step(context: Context, steps: Sequence[Step[Context]]) -> Sequence[Step[Context]]:
    """Return the steps of ``federate``, with one that makes rotations due if the new desired state ends all leaks."""
    identity = context.state.identity()
    names = route.find_leaks(identity.federation) if identity and context.state.secrets() else frozenset()
    if identity is None or not names or route.find_leaks(context.federation):
        return steps
    known = identity.federation

    def act(locked: Context) -> None:
        mark_leaks(replace(locked, federation=known), names)  # the step trust saves the new desired state
        rotations.report_due(locked, "the old versions may have leaked them. Wait until this command has ended")

    change = Change("update", "the list of due rotations", why="the old versions may have leaked secrets")
    step = Step("leaks", "secrets need a rotation after this upgrade", lambda _: (change,), act, expected_s=1)
    position = [each.name for each in steps].index("preflight") + 1
    return (*steps[:position], step, *steps[position:])
