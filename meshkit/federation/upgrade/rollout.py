"""Upgrade one datacenter or several at a time, verify the mesh, then continue with the next.

The new version is saved before Helm installs it, so that ``federate`` doesn't revert it and an interrupted upgrade can
continue. meshkit never downgrades automatically, because the old version may not be able to read the new data.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import permutations

from meshkit.changes import DatacenterUpgrade
from meshkit.consul import upgrades
from meshkit.consul.names import CONSUL_RELEASE
from meshkit.errors import CombinedError, MeshkitError
from meshkit.events import Finished, Note, Progress, Started, TaskFailed
from meshkit.federation.context import Context
from meshkit.federation.install import gateway_replacement, gateway_rollout, probe_agent, releases, workloads
from meshkit.federation.state import shared_state
from meshkit.federation.steps import verify
from meshkit.federation.upgrade.target import complete_upgrade, format_command, get_installed_target
from meshkit.model import Datacenter, Federation

TASK = "upgrade"
EXPECTED_S = 60.0
HEALTH_TIMEOUT_S = 60.0
"""The time in seconds that a federation has to become healthy before an upgrade."""


def check_health(context: Context) -> None:
    """Raise MeshkitError if the federation is unhealthy, because an upgrade would hide the cause."""
    context.acquire_lease()
    try:
        verify.verify_pairs(
            replace(context, timeout_s=min(context.timeout_s, HEALTH_TIMEOUT_S)), context.federation.pairs
        )
    except MeshkitError as error:
        raise MeshkitError(
            f"can't start the upgrade: the federation is unhealthy: {error.message}",
            hint="find the cause with meshkit check --deep. If the upgrade fixes the problem, add --force",
            detail=error.detail,
        ) from error


def roll_out(context: Context, moves: Sequence[DatacenterUpgrade], *, force: bool = False) -> None:
    """Upgrade one group of datacenters after the other. Stop if a datacenter is unhealthy after its upgrade.

    With ``force``, verify the mesh only after the last upgrade.
    """
    by_name = {move.datacenter.name: move for move in moves}
    groups = context.get_groups(move.datacenter for move in moves)
    done: list[str] = []
    for group in groups:
        chosen = [by_name[dc.name] for dc in group]
        context = replace(context, federation=_replace_datacenters(context.federation, chosen))
        shared_state.publish(context)
        _upgrade_group(context, chosen, done, force=force, verified=not force or group is groups[-1])
        done += [dc.name for dc in group]
    if moves:
        context = replace(context, federation=complete_upgrade(context.federation, moves[0].target))
        shared_state.publish_everywhere(context)
    if context.federation.official and not all(move.is_done for move in moves):
        context.observe(Note("running pods keep their sidecar version until they restart"))


def _upgrade_group(
    context: Context, moves: Sequence[DatacenterUpgrade], done: Sequence[str], *, force: bool, verified: bool
) -> None:
    """Upgrade datacenters at the same time, then verify the mesh."""
    begin = context.clock.monotonic()
    by_name = {move.datacenter.name: move for move in moves}

    def upgrade(dc: Datacenter) -> None:
        move = by_name[dc.name]
        context.observe(Started(TASK, dc.name, None if move.is_done else EXPECTED_S))
        with _describe_failure(context, [move], done, force=force):
            _upgrade_datacenter(context, move)

    context.each(upgrade, [move.datacenter for move in moves])
    if verified:
        with _describe_failure(context, moves, done, force=force):
            changed = context.federation.datacenters if force else [move.wanted for move in moves]
            verify_datacenters(context, TASK, changed, context.federation.datacenters)
    for name, move in by_name.items():
        text = f"Consul {move.target.consul}{' was already installed' if move.is_done else ''}"
        context.observe(Finished(TASK, context.clock.monotonic() - begin, name, changed=not move.is_done, text=text))


@contextmanager
def _describe_failure(
    context: Context, moves: Sequence[DatacenterUpgrade], done: Sequence[str], *, force: bool
) -> Iterator[None]:
    """Add the progress of the upgrade to an error, and how to continue."""
    try:
        yield
    except MeshkitError as error:
        context.observe(TaskFailed(TASK, error.message, ", ".join(move.datacenter.name for move in moves)))
        raise _create_error(context, moves, error, done, force=force) from error


def _upgrade_datacenter(context: Context, move: DatacenterUpgrade) -> None:
    """Upgrade both Helm releases of a datacenter and wait for its workloads."""
    datacenter = move.wanted
    addresses = releases.get_gateway_addresses(context)
    if addresses is None:
        hint = "wait for the addresses of all mesh gateways with: meshkit federate"
        raise MeshkitError("a mesh gateway has no address", hint=hint)
    if not move.is_done:
        text = f"upgrading Consul from {move.before.consul} to {move.target.consul}"
        context.observe(Progress(TASK, text, datacenter.name))
    update_consul(context, TASK, datacenter, addresses)
    probe = releases.create_probe_spec(context, datacenter)
    probe_agent.create_config_maps(context, datacenter, probe.values)
    releases.install(context, TASK, datacenter, probe)
    workloads.wait_until_ready(context, TASK, datacenter, *workloads.get_workloads(context))
    probe_agent.delete_old_archives(context, datacenter)


def update_consul(context: Context, task: str, datacenter: Datacenter, addresses: Mapping[str, str]) -> None:
    """Upgrade a datacenter's Consul release if it is not up to date, and wait for its servers and gateways."""
    wanted = releases.create_consul_spec(context, datacenter, addresses)
    if releases.find_change(context, datacenter, wanted) and gateway_replacement.can_replace(context, datacenter):
        gateway_rollout.pause(context, datacenter)
    releases.install(context, task, datacenter, wanted)
    installed = [workload for workload in workloads.get_workloads(context) if workload is not workloads.PROBES]
    workloads.wait_until_ready(context, task, datacenter, *installed)
    context.observe(Progress(task, "", datacenter.name))


def verify_datacenters(
    context: Context, task: str, changed: Sequence[Datacenter], working: Sequence[Datacenter]
) -> None:
    """Check all working datacenters, and requests between the changed datacenters and all working datacenters."""
    context.each(lambda dc: workloads.wait_until_ready(context, task, dc, *workloads.get_workloads(context)), working)
    pairs = [pair for pair in permutations(working, 2) if any(dc in changed for dc in pair)]
    verify.verify_pairs(context, pairs, working)


def _replace_datacenters(federation: Federation, moves: Sequence[DatacenterUpgrade]) -> Federation:
    wanted = {move.wanted.name: move.wanted for move in moves}
    return replace(federation, datacenters=tuple(wanted.get(dc.name, dc) for dc in federation.datacenters))


def _create_error(
    context: Context, moves: Sequence[DatacenterUpgrade], error: MeshkitError, done: Sequence[str], *, force: bool
) -> MeshkitError:
    """Return an error with the progress of the upgrade, and the commands to continue and to go back."""
    target = moves[0].target
    progress = f" (finished: {', '.join(done)})" if done else ""
    names = ", ".join(move.datacenter.name for move in moves)
    reason = "; ".join(part.message for part in error.errors) if isinstance(error, CombinedError) else error.message
    again = format_command(context.federation, target)
    again += f" --canary {context.canary}" if context.canary else ""
    again += f" --parallel {context.parallel}" if context.parallel > 1 else ""
    again += " --force" if force else ""
    changed = [move for move in moves if not move.is_done]
    return MeshkitError(
        f"upgrade to Consul {target.consul} stopped at {names}{progress}: {reason}",
        hint=f"fix the problem and continue: {again}"
        + (f". {_format_way_back(context.federation, changed)}" if changed else ""),
        detail=error.detail,
    )


def _format_way_back(federation: Federation, moves: Sequence[DatacenterUpgrade]) -> str:
    """Return a hint for going back. ``meshkit upgrade`` needs ``--force`` for this, because the mesh is unhealthy."""
    before, version = moves[0].before, moves[0].target.consul
    if upgrades.can_go_back(before.consul, version):
        target = get_installed_target(federation, moves[0].datacenter, before)
        return f"You can also go back: {format_command(federation, target)} --force"
    commands = (
        f"helm --kube-context {shlex.quote(move.datacenter.context)} -n {move.datacenter.namespace} "
        f"rollback {CONSUL_RELEASE} {move.before.revision}"
        for move in moves
    )
    return f"If no server with Consul {version} has started, you can go back: {' && '.join(commands)}"
