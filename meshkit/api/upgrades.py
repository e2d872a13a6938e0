"""Upgrade Consul after a health check and a backup."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from meshkit.api.results import Result
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change, StepResult, UpgradeTarget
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
from meshkit.report import upgrade as report


def upgrade(caller: Caller, context: Context, target: UpgradeTarget, *, force: bool, dry_run: bool) -> Result:
    """Show the plan, ask for confirmation and upgrade all datacenters."""
    moves = plan.create_plan(context, target, partial=dry_run)
    began = context.clock.monotonic()
    changes = tuple(
        Change("update", f"Consul to {target.consul}", move.datacenter.name, move.before.error)
        for move in moves
        if not move.is_done
    )
    wanted = {move.datacenter.name: move.wanted for move in moves}
    afterwards = replace(context.federation, datacenters=tuple(wanted[dc.name] for dc in context.clusters))
    deletions = dropped_objects.list_deletions(replace(context, federation=afterwards))

    def ask() -> None:
        if (changes or deletions) and not dry_run:
            caller.say("\n".join(report.as_text(context.federation, moves)))
            caller.confirm(f"upgrade federation {context.federation.name} to Consul {target.consul}?")

    deletion_plans.approve(context, deletions, ask)
    if not dry_run:
        with lock.held(context, "upgrade") as locked:
            if not force:
                datacenter_upgrades.check_health(locked)
                create.save_automatic_backup(locked)
            datacenter_upgrades.upgrade_all(locked, moves, force=force)
    step = StepResult(datacenter_upgrades.TASK, context.clock.monotonic() - began, changes)
    return Result(context.federation, (step,), upgrades=moves)


def find_target(context: Context, consul: str, version: str, path: str) -> UpgradeTarget:
    """Return the version to upgrade to."""
    federation = context.federation
    kind = consul_chart.find_kind(path, Path.cwd())
    if kind and kind != federation.chart:
        raise UsageError(
            f"the federation's chart is {federation.chart} and can't be changed to {kind}", hint="remove --chart"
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
