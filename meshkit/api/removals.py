"""Remove datacenters or a whole federation, after a confirmation.

``leave`` and ``destroy`` first list all that they delete, and what happens to the users' Services. A dry run returns
that list. A real run deletes only after the user has confirmed it. A skipped cluster keeps Consul, its data and
copies of the federation's secrets. So ``leave`` replaces these secrets afterwards, unless the user wants to keep them.

A primary that was replaced while it was unreachable is no longer a datacenter. The federation has only a record of
it, without a context. ``remove_former_primary`` finds its cluster by the marker, and deletes Consul and the record.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from meshkit.api import departures, exposing, rotations
from meshkit.api.operation_results import Result
from meshkit.base.errors import UnreachableError, UsageError
from meshkit.base.events import Message, Note
from meshkit.base.model.changes import Change, Deletion, StepResult
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import clients, deletion_plans
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.mesh.federation import backup_creation, federation_lock, runner, shared_state
from meshkit.mesh.federation.caller import Caller, Confirm
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.removal import datacenter_removal, leftovers, teardown
from meshkit.report.formatting import count
from meshkit.report.plan_output import describe_change
from meshkit.services.exports import export_reader, export_removal
from meshkit.services.expose import desired_exposures, hand_backs, proxy_installation, proxy_updates
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import observer_installation
from meshkit.services.sites import junction_installation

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
    backups = _describe_backups(context)
    local = [SECRETS, *backups] if shown else backups
    changes = [Change("delete", f"{what} on this machine", why="can't be undone") for what in local]
    changes += [Change("delete", f"site {each.name}") for each in context.federation.sites if each.hub in names]
    services = _plan_services(context, removed, dry_run=dry_run)
    result = Result(context.federation, (*create_plan(removed, deletions, changes), services), datacenters=names)
    ending = hand_backs.find_second_primaries(context.limit_to(*removed), context.federation.exposures, ())
    _refuse_or_note(context, ending, dry_run=dry_run)
    if dry_run:
        teardown.check_removal(context, removed)
        return result
    places = ", ".join(names) or "this machine only"
    question = f"remove federation {context.federation.name} with all its data from {places}?"
    holders = ", ".join([*names, *(["this machine"] if shown else [])])
    losses = [deletion_plans.describe_loss(holders, SECRETS)] if holders else []
    losses += [deletion_plans.describe_loss("this machine", what) for what in backups]
    deletion_plans.approve(context, deletions, partial(confirm, question), losses=losses)
    with_lease = any(dc.primary for dc in removed) and teardown.has_primary(context, ())
    with (
        federation_lock.held(context, with_lease=with_lease, during_promotion=True, leaving=skip) as locked,
        leftovers.report_removal(context, removed),
    ):
        teardown.destroy_federation(locked, removed, _remove_proxies)
    return result


def _describe_backups(context: Context) -> list[str]:
    """Return the line of a plan for the automatic backups, or no line if there are none."""
    stored = backup_creation.count_stored(context)
    return [count(stored, "automatic backup")] if stored else []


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
    changes += [Change("delete", f"site {each.name}") for each in context.federation.sites if each.hub in leaving.names]
    remaining = [dc for dc in context.clusters if dc not in leaving.datacenters]
    if not keep_secrets:
        changes += _plan_secrets(context.limit_to(*remaining), dry_run=dry_run)
    services = _plan_services(context, cleared, _find_unused_places(context, leaving.names), dry_run=dry_run)
    plan = (*create_plan(cleared, deletions, changes), services)
    result = Result(context.federation, plan, datacenters=leaving.names)
    _refuse_or_note(context, _find_database_risks(context, leaving.names, skip), dry_run=dry_run)
    if dry_run:
        datacenter_removal.require_state(context)
        teardown.check_removal(context, cleared)
        note_lost_exposures(context, leaving.names)
        _note_calls(context, leaving.names, cleared)
        return result
    deletion_plans.approve(context, deletions, partial(_confirm_leaving, context, leaving, cleared, confirm))
    with federation_lock.held(context, "leave", leaving=skip) as locked, leftovers.report_removal(context, cleared):
        smaller = desired_exposures.with_exposures(locked, list_kept_exposures(context, leaving.names))
        datacenter_removal.remove_from_federation(
            smaller,
            leaving,
            skip=skip,
            keep_secrets=keep_secrets,
            remove_users=_remove_proxies,
            replace_secrets=_replace_secrets,
        )
        if keep_secrets:
            _update_proxies(smaller.limit_to(*remaining))
    departures.note_remains(context, cleared)
    return result


def _find_database_risks(context: Context, leaving: Sequence[str], skip: Collection[str]) -> Iterator[UsageError]:
    """Yield what a switch at once forbids. A skipped cluster may be gone, so it can leave in any case."""
    reachable = context.limit_to(*(dc for dc in context.clusters if dc.name not in skip))
    before = context.federation.exposures
    after = list_kept_exposures(context, leaving)
    yield from hand_backs.find_second_primaries(reachable, before, after)
    if not skip:
        yield from hand_backs.find_lost_primaries(reachable, before, after)


def _refuse_or_note(context: Context, errors: Iterable[UsageError], *, dry_run: bool) -> None:
    for error in errors:
        if not dry_run:
            raise error
        context.observe(Note(f"a real run would be refused: {error.text}; {error.hint}", error.scope))


def _note_calls(context: Context, leaving: Sequence[str], cleared: Sequence[Datacenter]) -> None:
    if len(cleared) == len(leaving):  # a skipped cluster may not respond
        departures.note_calls(context, leaving)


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
    _note_calls(context, leaving.names, cleared)
    confirm(f"remove {', '.join(leaving.names)} from federation {context.federation.name} {what}?")


def list_kept_exposures(context: Context, leaving: Sequence[str]) -> list[Exposure]:
    """Return the exposures without the sources and callers in the leaving datacenters."""
    return [
        each.without_places(
            datacenters=leaving, callers=[place for place in each.callers if place.datacenter in leaving]
        )
        for each in context.federation.exposures
    ]


def _find_unused_places(context: Context, leaving: Sequence[str]) -> set[Place]:
    """Return the namespaces of the remaining datacenters that lose their last exposure."""
    smaller = desired_exposures.with_exposures(context, list_kept_exposures(context, leaving))
    unused = {*find_places(context.federation.exposures)} - {*find_places(smaller.federation.exposures)}
    return {place for place in unused if place.datacenter not in leaving}


def _plan_services(
    context: Context, cleared: Sequence[Datacenter], others: Collection[Place] = (), *, dry_run: bool
) -> StepResult:
    """Return what happens to the Services in these clusters and other namespaces. Before a real run, also show it."""
    listed, _ = context.try_each(partial(proxy_installation.read_index, context), cleared)
    places = {*others, *(place for found in listed.values() for place in found)}
    changes = proxy_updates.describe_removal(context, places)
    if changes and not dry_run:
        context.observe(Message("\n".join(["services:", *(f"  {describe_change(each)}" for each in changes)])))
    return StepResult("services", 0.0, tuple(changes))


def note_lost_exposures(context: Context, leaving: Sequence[str]) -> None:
    """Warn about the sites of the leaving datacenters, and about the Services that only these serve."""
    if sites := [each.name for each in context.federation.sites if each.hub in leaving]:
        context.observe(
            Note(
                f"these sites lose their hub, so their files and their parts of exposures end: {', '.join(sites)}. "
                "To keep one, add it again through another datacenter with meshkit site add"
            )
        )
    exports = export_reader.read(context).list_exports(context.federation.zone)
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
        *teardown.list_deletions(context, datacenters),
        *export_removal.list_deletions(context, datacenters),
        *observer_installation.list_deletions(context, datacenters),
        *junction_installation.list_deletions(context, datacenters),
    ]


def _remove_proxies(context: Context, dc: Datacenter) -> None:
    """Remove the workloads that depend on Consul from a cluster."""
    observer_installation.remove(context, dc)
    export_removal.remove(context, dc)
    proxy_installation.remove_all(context, dc)
    junction_installation.remove(context, dc)


def find_former_primary(federation: Federation, names: Sequence[str]) -> Place | None:
    """Return the former primary among the names. Raise UsageError if there are other names too."""
    found = next((each for each in federation.former_primaries if each.datacenter in names), None)
    if found and len(set(names)) > 1:
        text = f"can't remove the former primary {found.datacenter} together with other datacenters"
        raise UsageError(text, hint=f"remove it first: meshkit leave {found.datacenter}")
    return found


def remove_former_primary(  # noqa: PLR0913 - the options of the command
    caller: Caller, context: Context, former: Place, *, skip: Sequence[str], skip_unreachable: bool, dry_run: bool
) -> Result:
    """Delete a former primary's data from its cluster unless that is skipped, and stop warning about it."""
    name = former.datacenter
    check_names([name], skip)
    federation_lock.require_no_promotion(context.federation)
    cleared = () if skip else _find_former_cluster(context, former, may_be_missing=skip_unreachable)
    if not cleared:
        context.observe(Note("skipping this cluster, which keeps Consul and its data", name))
    with caller.connect(replace(context.federation, datacenters=cleared), context.state) as alone:
        deletions = list_deletions(alone, [name])
        change = Change("delete", f"the record of the former primary {name}")
        services = _plan_services(alone, cleared, dry_run=dry_run)
        plan = (*create_plan(cleared, deletions, [change]), services)
        result = Result(context.federation, plan, datacenters=(name,))
        if dry_run:
            return result
        what = f"and delete Consul with its volumes and Secrets in {cleared[0].context}" if cleared else "completely"
        deletion_plans.approve(alone, deletions, partial(caller.confirm, f"remove the former primary {name} {what}?"))
        with federation_lock.held(context, "leave") as locked:
            locked.acquire_lease()
            teardown.remove_datacenters(alone, cleared, teardown.suggest_skipping, _remove_proxies)
            kept = tuple(each for each in context.federation.former_primaries if each != former)
            shared_state.publish_everywhere(
                replace(locked, federation=replace(locked.federation, former_primaries=kept))
            )
    for dc in cleared:
        context.observe(
            Note(f"the cluster can rejoin as a secondary: meshkit federate {shlex.quote(dc.context)}", name)
        )
    return result


def _find_former_cluster(context: Context, former: Place, *, may_be_missing: bool) -> tuple[Datacenter, ...]:
    """Return the former primary with its kubeconfig context, or nothing if no cluster has its marker."""
    identity = context.state.identity()
    others = [entry.name for entry in read_contexts() if entry.name not in context.federation.contexts.values()]
    markers, _ = federation_lookup.read_markers(clients.open_unasked, others, former.namespace)
    for name, marker in markers.items():
        if identity and (marker.federation_id, marker.datacenter) == (identity.id, former.datacenter):
            return (Datacenter(former.datacenter, name, primary=True, namespace=former.namespace),)
    if may_be_missing:
        return ()
    raise UnreachableError(
        f"no reachable cluster in your kubeconfig has the former primary {former.datacenter}",
        hint="check your VPN and kubeconfig. If the cluster is gone or has no Consul anymore, run: "
        f"meshkit leave {former.datacenter} --skip {former.datacenter}",
    )
