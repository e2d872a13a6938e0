"""Remove datacenters or a whole federation, after a confirmation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from meshkit.api import exposing
from meshkit.base.events import Note
from meshkit.base.model.deletions import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans
from meshkit.mesh.federation import lock, runner
from meshkit.mesh.federation.caller import Confirm
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.removal import datacenter_removal, deleted_data, leftovers, teardown
from meshkit.services.exports import reader, removal
from meshkit.services.expose import exposures, proxies
from meshkit.services.observer import removal as observer_removal


def list_deletions(context: Context, names: Collection[str]) -> list[Deletion]:
    """Return what ``destroy`` and ``leave`` delete in the datacenters with these names. Skip unreachable clusters."""
    return _list_deletions(context, [dc for dc in context.clusters if dc.name in names])


def destroy(context: Context, skip: Sequence[str], confirm: Confirm) -> None:
    """Remove the federation from this machine, and from all clusters except those of the datacenters in ``skip``."""
    shown = context.state.identity()
    removed = teardown.exclude_skipped(context.federation, skip, shown.federation if shown else context.federation)
    places = ", ".join(dc.name for dc in removed) or "this machine only"
    question = f"remove federation {context.federation.name} with all its data from {places}?"
    holders = ", ".join([*(dc.name for dc in removed), *(["this machine"] if shown else [])])
    losses = [deletion_plans.describe_loss(holders, "the federation's CA, keys and tokens")] if holders else []
    deletions = _list_deletions(context, removed)
    deletion_plans.approve(context, deletions, partial(confirm, question), losses=losses)
    with_lease = any(dc.primary for dc in removed) and teardown.has_primary(context, ())
    with lock.held(context, with_lease=with_lease) as locked, leftovers.report_removal(context, removed):
        teardown.destroy_federation(locked, removed, _remove_proxies)


def leave(
    context: Context, datacenters: Sequence[str], confirm: Confirm, *, unreachable: bool, keep_secrets: bool
) -> Sequence[str]:
    """Remove datacenters from the federation, and return their names."""
    leaving = datacenter_removal.plan_removal(context, datacenters)
    names = ", ".join(leaving.names)
    clusters = ", ".join(dc.context for dc in leaving.datacenters)
    if unreachable:
        what = "without touching their clusters"
    else:
        what = f"and delete Consul with its volumes and Secrets in {clusters}" if clusters else "completely"
    kept = [
        exposures.without(each, leaving.names, [place for place in each.callers if place.datacenter in leaving.names])
        for each in context.federation.exposures
    ]

    def ask() -> None:
        exports = reader.read(context).list_exports(context.federation.zone)
        lost = [each.name for each in kept if each.callers and not each.sources]
        lost += [each.full_name for each in exports if set(each.datacenters) <= set(leaving.names)]
        if lost:
            text = f"no other datacenter serves these exposures, so their callers lose them: {', '.join(lost)}"
            context.observe(Note(text))
        confirm(f"remove {names} from federation {context.federation.name} {what}?")

    cleared = () if unreachable else leaving.datacenters
    deletion_plans.approve(context, _list_deletions(context, cleared), ask)
    with lock.held(context, "leave") as locked, leftovers.report_removal(context, cleared):
        smaller = exposures.with_exposures(locked, kept)
        datacenter_removal.remove_from_federation(
            smaller, leaving, unreachable=unreachable, keep_secrets=keep_secrets, remove_users=_remove_proxies
        )
        remaining = tuple(dc for dc in context.clusters if dc not in leaving.datacenters)
        smaller = smaller.limit_to(*remaining)
        runner.run(smaller, exposing.add_step(smaller, ()))
    return leaving.names


def _list_deletions(context: Context, datacenters: Sequence[Datacenter]) -> list[Deletion]:
    return [
        *deleted_data.list_deletions(context, datacenters),
        *removal.list_deletions(context, datacenters),
        *observer_removal.list_deletions(context, datacenters),
    ]


def _remove_proxies(context: Context, dc: Datacenter) -> None:
    observer_removal.remove(context, dc)
    removal.remove(context, dc)
    proxies.remove_all(context, dc)
