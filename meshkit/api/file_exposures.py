"""Make a federation's exposures match the entries of a mesh.yaml, and describe what that removes and keeps.

Each clause that an entry names becomes the file's, even if a command has added it. A later file removes those of the
file's clauses that it no longer names, and an exposure ends with its last caller or serving datacenter. The clauses of
commands and releases stay. Nothing here changes a cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache

from meshkit.api import exposing
from meshkit.base.config.wording import format_names
from meshkit.base.errors import UsageError
from meshkit.base.events import Note, ignore
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.exposure import Clause, ExposeRequest, Exposure, Place
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.report.plan_output import describe_change
from meshkit.services.expose import (
    desired_exposures,
    file_weights,
    hand_backs,
    proxy_admission,
    proxy_namespaces,
    served_services,
    takeover_plans,
)
from meshkit.services.expose.desired_exposures import FindTagged
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.sites import desired_sites

STEP = "removes access"
MAX_KEPT = 5
"""The number of exposures that the note about kept clauses names."""


@dataclass(frozen=True)
class Update:
    """A context with the new desired state. ``extended`` are the file's exposures that are new or need a new test."""

    context: Context
    extended: tuple[Exposure, ...]
    removals: tuple[Change, ...]
    moves: tuple[str, ...]
    """The lines that describe takeovers and changed weights."""


@dataclass
class Entries:
    """The entries for one exposure by their numbers in the file, and the clauses that they name."""

    requests: dict[int, ExposeRequest] = field(default_factory=dict)
    clauses: set[Clause] = field(default_factory=set)


def apply(caller: Caller, context: Context, *, has_file: bool) -> Update:
    """Add the file's entries and proxies, and the current members. Without a file, remove nothing."""
    before = context.federation
    applied: list[str] = []
    if has_file:
        context, applied = _apply_entries(caller, desired_sites.apply_file(context))
    context = desired_exposures.with_exposures(context, served_services.refresh_all_members(context))
    known = {each.name: each for each in before.exposures}
    for each in context.federation.exposures:
        for text in served_services.describe_member_changes(known.get(each.name), each):
            context.observe(Note(text))
    context = exposing.add_proxy_entries(context, before.proxy_entries)
    proxy_admission.check(context, exposing.find_changed_proxies(before, context.federation))
    listed = [each for each in context.federation.exposures if each.full_name in applied]
    for text in (text for each in listed for text in desired_exposures.find_ineffective(each)):
        context.observe(Note(text))
    if has_file:
        for text in _describe_kept(context.federation):
            context.observe(Note(text))
    extended = tuple(each for each in listed if _is_extended(known.get(each.name), each))
    hand_backs.check(context, before.exposures, override="run meshkit expose delete with --force")
    moves = (*takeover_plans.describe_changes(context, before), *file_weights.describe_changes(context, before))
    removals = (*desired_sites.list_removals(before, context.federation), *_list_removals(before, context.federation))
    return Update(context, extended, removals, moves)


def create_steps(removals: Sequence[Change]) -> tuple[StepResult, ...]:
    """Return the step of a result, or nothing without removals."""
    return (StepResult(STEP, 0.0, tuple(removals)),) if removals else ()


def describe(removals: Sequence[Change]) -> str:
    """Return the part of a plan that precedes the confirmation."""
    return "\n".join([f"{STEP}:", *(f"  {describe_change(each)}" for each in removals)])


def _apply_entries(caller: Caller, context: Context) -> tuple[Context, list[str]]:
    """Return a context with the file's exposures, and the full names of those that were not skipped."""
    unread: set[str] = set()
    search = cache(lambda selectors: exposing.find_tagged(caller, context, selectors, on_unread=unread.add))

    def find(selectors: Sequence[str]) -> list[str]:
        return search(tuple(selectors))

    listed = _group_entries(context, find)
    hostnames = {name.partition("/")[2] for name in listed}
    unlisted = [each for each in context.federation.exposures if each.full_name not in listed]
    # An entry may take over the name of an unlisted exposure. The others go last, so that no entry gets their ports.
    updated = _remove_unlisted(context, [each for each in unlisted if each.hostname in hostnames])
    applied = []
    for name, entries in listed.items():
        if changed := _apply_to_exposure(updated, name, entries, find, unread):
            updated = changed
            applied.append(name)
    return _remove_unlisted(updated, [each for each in unlisted if each.hostname not in hostnames]), applied


def _group_entries(context: Context, find: FindTagged) -> dict[str, Entries]:
    """Return the entries by the full names of their exposures."""
    listed: dict[str, Entries] = {}
    for number, request in enumerate(context.federation.expose, 1):
        with _name_entry(number):
            named = desired_exposures.parse_request(context, request, find)
        entries = listed.setdefault(named.full_name, Entries())
        entries.requests[number] = request
        entries.clauses.update(named.clauses)
    return listed


@contextmanager
def _name_entry(number: int) -> Iterator[None]:
    try:
        yield
    except UsageError as error:
        error.add_note(f"this is about entry {number} of expose in mesh.yaml, whose keys correspond to the options")
        raise


def _apply_to_exposure(
    context: Context, name: str, entries: Entries, find: FindTagged, unread: Collection[str]
) -> Context | None:
    """Return a context in which an exposure matches its entries, or None if a namespace's error skips them.

    Callers stay in the ``unread`` datacenters, because a tag in the entries may still select them.
    """

    def narrow(old: Exposure) -> Exposure:
        uncertain = {Clause("to", str(place)) for place in old.callers if place.datacenter in unread}
        return old.without({*old.from_file} - entries.clauses - uncertain) if old.full_name == name else old

    # Unlike ``with_exposures``, this keeps the ports and options of an exposure whose entries replace all callers.
    narrowed = tuple(map(narrow, context.federation.exposures))
    updated = replace(context, federation=replace(context.federation, exposures=narrowed))
    for number, request in entries.requests.items():
        try:
            with _name_entry(number):
                updated, new = desired_exposures.add(updated, request, find, keeps_absent=True)
        except UsageError as error:
            if not (place := _find_changed_namespace(context, request, error)):
                raise
            proxy_namespaces.report(context, {place: error})
            return None
    taken = [place for place in new.taken_over if Clause("to", str(place)) in entries.clauses]
    if taken and not any(each.take_over for each in entries.requests.values()):
        text = f"Service {new.hostname} in {taken[0]} is taken over, but its entry in mesh.yaml lacks takeOver"
        raise UsageError(text, f"add takeOver: true, or remove the caller {taken[0]} to hand the Service back")
    owned = tuple(sorted({*new.from_file, *entries.clauses} & {*new.clauses}))
    others = (each for each in updated.federation.exposures if each.name != new.name)
    return desired_exposures.with_exposures(updated, (*others, replace(new, from_file=owned)))


def _find_changed_namespace(context: Context, request: ExposeRequest, error: UsageError) -> Place | None:
    """Return the namespace whose objects cause an entry's error, if the stored exposure has the same error."""
    for old in context.federation.exposures:
        services = old.arguments
        if (
            old.release
            or old.hostname != (request.name or old.offer or old.service)
            or not {*services} & {*request.services}
        ):
            continue
        unchanged = ExposeRequest(services, to=old.caller_names, name=old.hostname)
        try:
            desired_exposures.add(replace(context, observe=ignore), unchanged, lambda _: (), keeps_absent=True)
        except UsageError as repeated:
            if repeated.message == error.message:
                return next((place for place in find_places([old]) if str(place) == error.scope), old.servers[0])
    return None


def _remove_unlisted(context: Context, unlisted: Collection[Exposure]) -> Context:
    """Remove the file's clauses from these exposures. Keep the servers that the callers of commands need."""

    def narrow(old: Exposure) -> Exposure:
        new = old.without(old.from_file)
        return new if new.sources else replace(new, sources=old.sources, serving_sites=old.serving_sites)

    kept = (narrow(each) if each in unlisted else each for each in context.federation.exposures)
    return desired_exposures.with_exposures(context, kept)


def _is_extended(old: Exposure | None, new: Exposure) -> bool:
    """Return whether an exposure has changed, apart from removed clauses and their owner."""
    return old is None or replace(old.without({*old.clauses} - {*new.clauses}), from_file=new.from_file) != new


def _list_removals(before: Federation, after: Federation) -> Iterator[Change]:
    remaining = {each.full_name: each.clauses for each in after.exposures}
    for old in before.exposures:
        if old.full_name not in remaining:
            yield Change("delete", f"exposure {old.full_name}", why="no longer in mesh.yaml")
        for clause in (each for each in old.clauses if each not in remaining.get(old.full_name, ())):
            why = "no longer in mesh.yaml" if clause in old.from_file else "not in mesh.yaml, and added by a command"
            yield Change("delete", f"{clause} of exposure {old.full_name}", why=why)


def _describe_kept(federation: Federation) -> Iterator[str]:
    """Yield a note for the sites from commands, and for each of the first exposures with clauses from elsewhere."""
    if sites := [each.name for each in federation.sites if not each.from_file]:
        yield f"keeping the sites that mesh.yaml lacks ({format_names(sites, MAX_KEPT)}); list them: meshkit site list"
    if sites := [each.name for each in federation.sites if not each.key_id]:
        names = format_names(sites, MAX_KEPT)
        yield f"these sites have no file yet: {names}; write one: meshkit site add {sites[0]}"
    kept = [each for each in federation.exposures if {*each.clauses} - {*each.from_file}]
    for each in kept[:MAX_KEPT]:
        deletion = f"meshkit expose delete {each.full_name}"
        if each.release:
            yield (
                f"keeping exposure {each.full_name} of release {each.release}; "
                "to remove it, change expose in the release's app.yaml and run: meshkit deploy -f app.yaml"
            )
        elif each.from_file:
            clauses = [clause for clause in each.clauses if clause not in each.from_file]
            options = " ".join(clause.argument for clause in clauses)
            yield f"keeping parts of {each.full_name} that mesh.yaml lacks; remove them: {deletion} {options}"
        else:
            yield f"keeping exposure {each.full_name}, which is not in mesh.yaml; remove it: {deletion}"
    if len(kept) > MAX_KEPT:
        more = len(kept) - MAX_KEPT
        yield f"keeping grants of {more} more exposures that mesh.yaml lacks; list them: meshkit intentions"
