"""Remove datacenters from their clusters, from the other datacenters' WAN members, and from the federation.

Updating the remaining datacenters can fail after the federation no longer contains the removed ones. So the state
directory lists unfinished removals.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.federation import runner, state_directory
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.markers import read_marker
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.rotation import rotation_plans
from meshkit.mesh.federation.runner import STEPS

KEPT_SECRETS = (
    "copies of the removed clusters' secrets stay valid, some for over five years. "
    f"To revoke them, run: meshkit rotate {' '.join(state_directory.ROTATION_ORDER)}"
)


@dataclass(frozen=True)
class RemovalPlan:
    """The datacenters to remove.

    ``names`` also contains datacenters that an interrupted run removed from the federation.
    """

    names: tuple[str, ...]
    datacenters: tuple[Datacenter, ...]


def plan_removal(context: Context, names: Sequence[str]) -> RemovalPlan:
    """Return the plan, or raise UsageError if a datacenter is unknown or is the primary."""
    federation = context.federation
    known = {dc.name: dc for dc in federation.datacenters}
    unique = tuple(dict.fromkeys(names))
    for name in unique:
        if name not in known and not context.state.is_leaving(name) and not _is_listed(context, name):
            raise UsageError(
                f"federation {federation.name} has no datacenter {name}",
                hint=f"use one of these datacenters: {', '.join(known)}. If meshkit leave was interrupted on another "
                f"machine, find out which secrets the cluster of {name} still has: meshkit status",
            )
        if name == federation.primary.name:
            raise UsageError(
                f"can't remove the primary {name}, because it stores the federation's ACL tokens and intentions",
                hint="make another datacenter the primary first with meshkit promote NAME, "
                "or remove the whole federation: meshkit destroy",
            )
    return RemovalPlan(unique, tuple(known[name] for name in unique if name in known))


def _is_listed(context: Context, name: str) -> bool:
    """Return whether a cluster still lists the datacenter, because another machine has not finished its removal."""
    markers = context.each(lambda dc: read_marker(context.kube[dc.name], dc.namespace))
    return any(dc.name == name for marker in markers.values() if marker for dc in marker.layout)


def require_state(context: Context) -> None:
    """Raise MeshkitError without the state that the update of the remaining datacenters needs."""
    state = context.state
    if state.identity() is None or state.ca_certificate() is None:
        raise MeshkitError(
            "the federation's state directory is missing",
            hint=f"run the command on the machine with the directory, or copy the directory to {state.path}",
        )


def _replace_secrets(context: Context) -> None:
    runner.run(context, rotation_plans.choose_steps(context, state_directory.find_due(context.state)))


def remove_from_federation(  # noqa: PLR0913 - the options of the command, and the work of higher layers
    context: Context,
    plan: RemovalPlan,
    *,
    skip: Collection[str] = (),
    keep_secrets: bool = False,
    remove_users: teardown.Removal = lambda *_: None,
    replace_secrets: Callable[[Context], object] = _replace_secrets,
) -> None:
    """Remove the datacenters, and replace the secrets that their clusters contain unless ``keep_secrets`` is set.

    Don't change the clusters of the datacenters in ``skip``. After an error, call this again to finish the removal.
    """
    state = context.state
    require_state(context)
    remaining = tuple(dc for dc in context.federation.datacenters if dc not in plan.datacenters)
    chart = get_chart(context.federation)
    for dc in remaining:
        chart.source.download(context, dc)  # before anything is deleted
    options = [*(f"--skip {name}" for name in skip), *(["--keep-secrets"] if keep_secrets else [])]
    promotion = context.federation.promotion
    command = promotion.command if promotion else f"meshkit leave {' '.join([*plan.names, *options])}"
    if cleared := tuple(dc for dc in plan.datacenters if dc.name not in skip):
        teardown.remove_datacenters(context, cleared, lambda dc: f"{command} --skip {dc.name}", remove_users)
    teardown.remove_wan_members(context, plan.datacenters)
    smaller = context.limit_to(*remaining)
    is_continued = all(map(state.is_leaving, plan.names)) and state_directory.find_due(state)
    for name in plan.names:
        state.mark_leaving(name)
    try:
        if not keep_secrets and not is_continued:
            rotation_plans.mark_due(smaller, removed=plan.names)
        # The step trust also saves the smaller federation.
        runner.run(smaller, [step for step in STEPS if step.name != "preflight"])
        for name in plan.names:
            chart.removal.revoke_logins(context, name)
        mesh_schedules.prune_schedules(smaller, plan.names)
        if not keep_secrets:
            replace_secrets(smaller)
    except MeshkitError:
        context.observe(Note(f"the removed clusters still have valid secrets. To finish the removal, run: {command}"))
        raise
    for name in plan.names:
        state.forget_datacenter(name)
    if keep_secrets:
        context.observe(Note(KEPT_SECRETS))
