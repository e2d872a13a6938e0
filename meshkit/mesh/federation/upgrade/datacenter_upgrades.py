"""Upgrade one datacenter or several at a time, verify the mesh, then continue with the next.

The new version is saved before Helm installs it, so that ``federate`` doesn't revert it and an interrupted upgrade can
continue. meshkit never downgrades automatically, because the old version may not be able to read the new data.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Finished, Progress, Started, TaskFailed
from meshkit.base.model.changes import DatacenterUpgrade, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation import backup_creation, shared_state
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases, mesh_workloads, probe_programs
from meshkit.mesh.federation.mesh_components import SERVERS
from meshkit.mesh.federation.steps import verify_step
from meshkit.mesh.federation.steps.datacenter_step import update_consul, verify_datacenters
from meshkit.mesh.federation.upgrade import upgrade_plan, upgrade_route
from meshkit.mesh.federation.upgrade_commands import format_command

TASK = "upgrade"
EXPECTED_S = 60.0


def check_health(context: Context, moves: Sequence[DatacenterUpgrade] = ()) -> None:
    """Raise MeshkitError if the federation is unhealthy, because an upgrade would hide the cause.

    First wait for the datacenters in which an interrupted run has begun these moves.
    """
    context.acquire_lease()
    versions = {each.consul for move in moves for each in (*move.stops, move.target)}
    begun = [dc for dc in context.clusters if dc.consul_version in versions]
    try:
        context.each(
            lambda dc: mesh_workloads.wait_until_ready(context, TASK, dc, *mesh_workloads.get_workloads(context)), begun
        )
        verify_step.verify_pairs(verify_step.limit_timeout(context), context.federation.pairs)
    except MeshkitError as error:
        raise MeshkitError(
            f"can't start the upgrade: the federation is unhealthy: {error.message}",
            hint="find the cause with meshkit check --deep. If the upgrade fixes the problem, add --force",
            detail=error.detail,
        ) from error


def upgrade_all(context: Context, moves: Sequence[DatacenterUpgrade], *, force: bool = False) -> Context:
    """Upgrade all datacenters to each stop and then to the target. Return the context with the new desired state.

    Stop if a datacenter is unhealthy after its upgrade. With ``force``, verify the mesh only after the last
    datacenter, and save no backups.
    """
    target = moves[0].target
    remaining = moves
    for stop in upgrade_route.list_stops(moves):
        names = {move.datacenter.name for move in moves if stop in move.stops}
        leg = [move for move in upgrade_plan.read_moves(context, stop) if move.datacenter.name in names]
        context = _upgrade_groups(context, leg, target, force=force)
        if not force:
            backup_creation.save_automatic_backup(context)
        remaining = upgrade_plan.read_moves(context, target)
    context = _upgrade_groups(context, remaining, target, force=force)
    chart = get_chart(context.federation)
    context = replace(context, federation=chart.upgrades.complete(context.federation, target))
    shared_state.publish_everywhere(context)
    if not all(move.is_done for move in moves):
        chart.application_pods.report_old_sidecars(context)
    return context


def _upgrade_groups(
    context: Context, moves: Sequence[DatacenterUpgrade], final: UpgradeTarget, *, force: bool
) -> Context:
    """Upgrade one group of datacenters after the other to the next version."""
    # An interrupted run may have left servers of the series before, which the StatefulSet no longer shows.
    leaving = [move.datacenter for move in moves if not versions.can_go_back(move.before.consul, move.target.consul)]
    if not force:
        context.each(lambda dc: mesh_workloads.wait_until_ready(context, TASK, dc, SERVERS), leaving)
    run = _Upgrade(context, {move.datacenter.name: move for move in moves}, final, force)
    roll_out(context, run.apply, [move.datacenter for move in moves], prepare=run.prepare, verify=run.verify)
    return run.context


@dataclass
class _Upgrade:
    """The phases of an upgrade's rollout. ``context`` has the new version for the groups that have begun."""

    context: Context
    moves: Mapping[str, DatacenterUpgrade]
    final: UpgradeTarget
    force: bool
    done: list[str] = field(default_factory=list)
    began: float = 0.0

    def prepare(self, group: Sequence[Datacenter]) -> None:
        moves = [self.moves[dc.name] for dc in group]
        self.context = replace(self.context, federation=_replace_datacenters(self.context.federation, moves))
        shared_state.publish(self.context)
        self.began = self.context.clock.monotonic()

    def apply(self, dc: Datacenter) -> None:
        move = self.moves[dc.name]
        self.context.observe(Started(TASK, dc.name, None if move.is_done else EXPECTED_S))
        with self._describe_failure([move]):
            _upgrade_datacenter(self.context, move)

    def verify(self, group: Sequence[Datacenter]) -> None:
        context = self.context
        moves = [self.moves[dc.name] for dc in group]
        if not self.force or len(self.done) + len(group) == len(self.moves):
            with self._describe_failure(moves):
                changed = context.clusters if self.force else [move.wanted for move in moves]
                verify_datacenters(context, TASK, changed, context.clusters)
        seconds = context.clock.monotonic() - self.began
        for move in moves:
            text = f"Consul {move.target.consul}{' was already installed' if move.is_done else ''}"
            context.observe(Finished(TASK, seconds, move.datacenter.name, changed=not move.is_done, text=text))
            self.done.append(move.datacenter.name)

    @contextmanager
    def _describe_failure(self, moves: Sequence[DatacenterUpgrade]) -> Iterator[None]:
        """Add the progress of the upgrade to an error, and how to continue."""
        try:
            yield
        except MeshkitError as error:
            self.context.observe(TaskFailed(TASK, error.message, ", ".join(move.datacenter.name for move in moves)))
            raise _create_error(self.context, moves, error, self.done, self._format_again()) from error

    def _format_again(self) -> str:
        """Return the command that continues the upgrade to its final target."""
        context = self.context
        again = format_command(context.federation, self.final)
        again += f" --canary {context.canary}" if context.canary else ""
        again += f" --parallel {context.parallel}" if context.parallel > 1 else ""
        return f"{again} --force" if self.force else again


def _upgrade_datacenter(context: Context, move: DatacenterUpgrade) -> None:
    """Upgrade both Helm releases of a datacenter and wait for its workloads."""
    datacenter = move.wanted
    addresses = mesh_releases.require_gateway_addresses(context)
    if not move.is_done:
        text = f"upgrading Consul from {move.before.consul} to {move.target.consul}"
        context.observe(Progress(TASK, text, datacenter.name))
    update_consul(context, TASK, datacenter, addresses)
    probe = mesh_releases.create_probe_spec(context, datacenter)
    probe_programs.create_config_maps(context, datacenter, probe)
    mesh_releases.install(context, TASK, datacenter, probe)
    mesh_workloads.wait_until_ready(context, TASK, datacenter, *mesh_workloads.get_workloads(context))
    probe_programs.delete_old_archives(context, datacenter)


def _replace_datacenters(federation: Federation, moves: Sequence[DatacenterUpgrade]) -> Federation:
    wanted = {move.wanted.name: move.wanted for move in moves}
    return replace(federation, datacenters=tuple(wanted.get(dc.name, dc) for dc in federation.datacenters))


def _create_error(
    context: Context, moves: Sequence[DatacenterUpgrade], error: MeshkitError, done: Sequence[str], again: str
) -> MeshkitError:
    """Return an error with the progress of the upgrade, and the commands to continue and to go back."""
    target = moves[0].target
    progress = f" (finished: {', '.join(done)})" if done else ""
    names = ", ".join(move.datacenter.name for move in moves)
    reason = "; ".join(part.message for part in error.errors) if isinstance(error, CombinedError) else error.message
    changed = [move for move in moves if not move.is_done]
    return MeshkitError(
        f"upgrade to Consul {target.consul} stopped at {names}{progress}: {reason}",
        hint=f"fix the problem and continue: {again}"
        + (f". {_format_way_back(context.federation, changed)}" if changed else ""),
        detail=error.detail,
    )


def _format_way_back(federation: Federation, moves: Sequence[DatacenterUpgrade]) -> str:
    """Return a hint for going back. ``meshkit upgrade`` needs ``--force`` for this, because the mesh is unhealthy."""
    before = moves[0].before
    version = moves[0].target.consul
    if versions.can_go_back(before.consul, version):
        target = get_chart(federation).upgrades.get_installed_target(federation, moves[0].datacenter, before)
        return f"You can also go back: {format_command(federation, target)} --force"
    commands = (
        f"helm --kube-context {shlex.quote(move.datacenter.context)} -n {move.datacenter.namespace} "
        f"rollback {CONSUL_RELEASE} {move.before.revision}"
        for move in moves
    )
    return f"If no server with Consul {version} has started, you can go back: {' && '.join(commands)}"
