"""Upgrade Consul after a health check and a backup, and replace the secrets that the old versions may have leaked."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from meshkit.api import leaks
from meshkit.api.results import Result
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change, DatacenterUpgrade, StepResult, UpgradeTarget
from meshkit.base.model.deletions import Deletion
from meshkit.clusters import deletion_plans
from meshkit.deploy import chart_files
from meshkit.mesh.federation import lock
from meshkit.mesh.federation.backup import create
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.description import read_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import dropped_objects, upgrade_target
from meshkit.mesh.federation.mesh_yaml import consul_chart
from meshkit.mesh.federation.upgrade import datacenter_upgrades, plan
from meshkit.report import upgrade_output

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
    leaked = leaks.find_new(context, moves)
    due = leaked | leaks.find_unfinished(context, moves)
    rotations = leaks.plan(context, due)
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
                leaks.replace_all(upgraded, due)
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
        leaks.mark(context, leaked)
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
