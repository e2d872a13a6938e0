"""Remove datacenters or a whole federation, after a confirmation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from meshkit.api import exposing, rotations
from meshkit.api.results import Result
from meshkit.base.errors import UsageError
from meshkit.base.events import Message, Note
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.deletions import Deletion
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans
from meshkit.mesh.federation import lock, runner
from meshkit.mesh.federation.caller import Confirm
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.removal import datacenter_removal, deleted_data, leftovers, teardown
from meshkit.report.plan_output import describe_change
from meshkit.services.exports import reader, removal
from meshkit.services.expose import exposures, leftover_services, proxies, proxy_index
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import removal as observer_removal

SECRETS = "the federation's CA, keys and tokens"


def list_deletions(context: Context, names: Collection[str]) -> list[Deletion]:
    """Return what ``destroy`` and ``leave`` delete in the datacenters with these names. Skip unreachable clusters."""
    return _list_deletions(context, [dc for dc in context.clusters if dc.name in names])


def destroy(
    context: Context, skip: Sequence[str], confirm: Confirm, *, skip_unreachable: bool = False, dry_run: bool = False
) -> Result:
    """Remove the federation from this machine, and from all clusters except those of the datacenters in ``skip``."""
    if skip_unreachable:
        skip = [*skip, *_find_unreachable(context, [dc.name for dc in context.clusters if dc.name not in skip])]
    shown = context.state.identity()
    removed = teardown.exclude_skipped(context.federation, skip, shown.federation if shown else context.federation)
    if skip and shown:
        context.observe(Note("skipped clusters keep Consul, but this machine loses the CA key for its certificates"))
    names = tuple(dc.name for dc in removed)
    deletions = _list_deletions(context, removed)
    changes = [Change("delete", f"{SECRETS} on this machine", why="can't be undone")] if shown else []
    services = plan_services(context, removed, dry_run=dry_run)
    result = Result(context.federation, (*create_plan(removed, deletions, changes), services), datacenters=names)
    if dry_run:
        teardown.check_removal(context, removed)
        return result
    places = ", ".join(names) or "this machine only"
    question = f"remove federation {context.federation.name} with all its data from {places}?"
    holders = ", ".join([*names, *(["this machine"] if shown else [])])
    losses = [deletion_plans.describe_loss(holders, SECRETS)] if holders else []
    deletion_plans.approve(context, deletions, partial(confirm, question), losses=losses)
    with_lease = any(dc.primary for dc in removed) and teardown.has_primary(context, ())
    with (
        lock.held(context, with_lease=with_lease, during_promotion=True, leaving=skip) as locked,
        leftovers.report_removal(context, removed),
    ):
        teardown.destroy_federation(locked, removed, remove_proxies)
    return result


def leave(  # noqa: PLR0913 - the options of the command
    context: Context,
    datacenters: Sequence[str],
    confirm: Confirm,
    *,
    skip: Sequence[str] = (),
    skip_unreachable: bool = False,
    keep_secrets: bool = False,
    dry_run: bool = False,
) -> Result:
    """Remove datacenters from the federation, and Consul from their clusters, except from those in ``skip``."""
    check_names(datacenters, skip)
    leaving = datacenter_removal.plan_removal(context, datacenters)
    for name in skip:
        context.observe(Note("skipping this cluster, which keeps Consul and its data", name))
    if skip_unreachable:
        skip = [*skip, *_find_unreachable(context, [name for name in leaving.names if name not in skip])]
    cleared = tuple(dc for dc in leaving.datacenters if dc.name not in skip)
    deletions = _list_deletions(context, cleared)
    changes = [Change("delete", f"datacenter {name} from the federation") for name in leaving.names]
    remaining = [dc for dc in context.clusters if dc not in leaving.datacenters]
    if not keep_secrets:
        changes += _plan_secrets(context.limit_to(*remaining), dry_run=dry_run)
    services = plan_services(context, cleared, _find_unused_places(context, leaving.names), dry_run=dry_run)
    plan = (*create_plan(cleared, deletions, changes), services)
    result = Result(context.federation, plan, datacenters=leaving.names)
    if dry_run:
        datacenter_removal.require_state(context)
        teardown.check_removal(context, cleared)
        note_lost_exposures(context, leaving.names)
        return result
    deletion_plans.approve(context, deletions, partial(_confirm_leaving, context, leaving, cleared, confirm))
    with lock.held(context, "leave", leaving=skip) as locked, leftovers.report_removal(context, cleared):
        smaller = exposures.with_exposures(locked, list_kept_exposures(context, leaving.names))
        datacenter_removal.remove_from_federation(
            smaller,
            leaving,
            skip=skip,
            keep_secrets=keep_secrets,
            remove_users=remove_proxies,
            replace_secrets=_replace_secrets,
        )
        if keep_secrets:
            _update_proxies(smaller.limit_to(*remaining))
    return result


def _plan_secrets(context: Context, *, dry_run: bool) -> tuple[Change, ...]:
    """Return what happens to the federation's secrets. Before a real run, also show it."""
    datacenter_removal.require_state(context)
    changes = rotations.plan_due(context)
    if not dry_run:
        context.observe(Message("\n".join(["secrets:", *(f"  {describe_change(each)}" for each in changes)])))
    return changes


def _update_proxies(context: Context) -> None:
    runner.run(context, exposing.add_step(context, ()))


def _replace_secrets(context: Context) -> None:
    _update_proxies(context)  # the programs of earlier releases can't refuse a root CA
    rotations.replace_due(context)


def check_names(leaving: Sequence[str], skip: Sequence[str]) -> None:
    """Raise UsageError unless ``skip`` has only datacenters that leave."""
    if not leaving:
        raise UsageError("expected a datacenter to remove", hint="list the datacenters: meshkit status")
    for name in skip:
        if name not in leaving:
            raise UsageError(f"--skip: {name} is not a datacenter to remove", hint=f"use one of: {', '.join(leaving)}")


def _find_unreachable(context: Context, names: Collection[str]) -> list[str]:
    """Return those of the datacenters whose clusters are unreachable, and show a note for each one."""
    found = [name for name in teardown.find_unreachable(context) if name in names] if names else []
    for name in found:
        context.observe(Note("skipping the unreachable cluster, which keeps Consul and its data", name))
    return found


def _confirm_leaving(
    context: Context, leaving: datacenter_removal.RemovalPlan, cleared: Sequence[Datacenter], confirm: Confirm
) -> None:
    if cleared:
        what = f"and delete Consul with its volumes and Secrets in {', '.join(dc.context for dc in cleared)}"
    else:
        what = "without touching their clusters" if leaving.datacenters else "completely"
    note_lost_exposures(context, leaving.names)
    confirm(f"remove {', '.join(leaving.names)} from federation {context.federation.name} {what}?")


def list_kept_exposures(context: Context, leaving: Sequence[str]) -> list[Exposure]:
    """Return the exposures without the sources and callers in the leaving datacenters."""
    return [
        exposures.without(each, leaving, [place for place in each.callers if place.datacenter in leaving])
        for each in context.federation.exposures
    ]


def _find_unused_places(context: Context, leaving: Sequence[str]) -> set[Place]:
    """Return the namespaces of the remaining datacenters that lose their last exposure."""
    smaller = exposures.with_exposures(context, list_kept_exposures(context, leaving))
    unused = {*find_places(context.federation.exposures)} - {*find_places(smaller.federation.exposures)}
    return {place for place in unused if place.datacenter not in leaving}


def plan_services(
    context: Context, cleared: Sequence[Datacenter], others: Collection[Place] = (), *, dry_run: bool
) -> StepResult:
    """Return what happens to the Services in these clusters and other namespaces. Before a real run, also show it."""
    listed, _ = context.try_each(partial(proxy_index.read, context), cleared)
    places = {*others, *(place for found in listed.values() for place in found)}
    changes = leftover_services.describe_removal(context, places)
    if changes and not dry_run:
        context.observe(Message("\n".join(["services:", *(f"  {describe_change(each)}" for each in changes)])))
    return StepResult("services", 0.0, tuple(changes))


def note_lost_exposures(context: Context, leaving: Sequence[str]) -> None:
    """Warn about the Services that only the leaving datacenters serve."""
    exports = reader.read(context).list_exports(context.federation.zone)
    lost = [each.name for each in list_kept_exposures(context, leaving) if each.callers and not each.sources]
    lost += [each.full_name for each in exports if set(each.datacenters) <= set(leaving)]
    if lost:
        text = f"no other datacenter serves these exposures, so their callers lose them: {', '.join(lost)}"
        context.observe(Note(text))


def create_plan(
    cleared: Sequence[Datacenter], deletions: Sequence[Deletion], changes: Sequence[Change]
) -> tuple[StepResult, ...]:
    """Return the deletions in the clusters, followed by the changes to the federation."""
    deleted = []
    for each in sorted(deletions):
        remarks = (each.why, "can't be undone" if each.is_final else "can be undone")
        deleted.append(Change("delete", each.title, each.cluster, "; ".join(filter(None, remarks))))
    deleted += [Change("delete", "meshkit's Secrets, load balancers and proxies", dc.name) for dc in cleared]
    return StepResult("deletions", 0.0, tuple(deleted)), StepResult("federation", 0.0, tuple(changes))


def _list_deletions(context: Context, datacenters: Sequence[Datacenter]) -> list[Deletion]:
    return [
        *deleted_data.list_deletions(context, datacenters),
        *removal.list_deletions(context, datacenters),
        *observer_removal.list_deletions(context, datacenters),
    ]


def remove_proxies(context: Context, dc: Datacenter) -> None:
    """Remove the workloads that depend on Consul from a cluster."""
    observer_removal.remove(context, dc)
    removal.remove(context, dc)
    proxies.remove_all(context, dc)
