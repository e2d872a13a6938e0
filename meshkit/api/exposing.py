"""Create, change and delete exposures, and the settings of the proxies that carry them.

Exposures and settings are part of the federation's desired state. Each operation first creates a context with the
new desired state, which changes nothing. It checks that the clusters would admit the proxies, and asks before callers
lose anything. ``store`` then plans the change, publishes the desired state, and updates the proxies. It waits only
for the namespaces that the operation concerns, because others may be broken. If a new caller is not isolated,
it restores the earlier exposures.

``federate`` applies the entries of mesh.yaml with ``file_exposures``, and updates all proxies with ``add_step``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial

from meshkit.api import discovery
from meshkit.api.operation_results import NamespaceProxies, Result
from meshkit.base.config import proxy_settings, tags
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note, ignore
from meshkit.base.model.exposure import NONE, SITES_NAMESPACE, Clause, ExposeRequest, Exposure, Place, ProxySettings
from meshkit.base.model.federation import Federation
from meshkit.clusters import cluster_selection, deletion_plans
from meshkit.clusters.concurrent_calls import call_together
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import federation_lock, runner, shared_state
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.exports import export_installation, export_reader, export_removal
from meshkit.services.expose import (
    caller_admission,
    desired_exposures,
    exposed_sites,
    exposure_verification,
    hand_backs,
    proxy_admission,
    proxy_installation,
    proxy_namespaces,
    served_services,
    takeover_plans,
)
from meshkit.services.expose.caller_admission import OPTIONAL, REQUIRED, Admission, IsolationError
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import observer_installation
from meshkit.services.sites import junction_installation, junction_status, site_keys, site_verification


def expose(caller: Caller, opened: Context, request: ExposeRequest, *, dry_run: bool) -> Result:
    """Create or extend an exposure, and send a request from each calling namespace."""
    search = cache(partial(find_tagged, caller, opened))

    def find(selectors: Sequence[str]) -> list[str]:
        return search(tuple(selectors))

    context, new = desired_exposures.add(opened, _add_offered_port(opened, request), find)
    if request.take_over and not new.taken_over:
        hint = f"add the namespace that has the Service, as in: --to {new.servers[0]}"
        raise UsageError(f"no caller has a Service {new.hostname} to take over", hint)
    named = {*find_places([desired_exposures.parse_request(context, request, find)])}
    for place in sorted(named if proxy_namespaces.list_present(context, new.callers) else {*named, *new.callers}):
        desired_exposures.check_namespace(context, place)
    context = change_proxy_settings(context, named, request.proxy_settings)
    old = desired_exposures.find_or_create(opened.federation, new.namespace, new.hostname, "")
    _describe(caller, context, old, new)
    required = proxy_installation.find_required(context, [new], named)
    proxy_admission.check(context, required)
    takeovers = takeover_plans.describe_changes(context, opened.federation) if new.taken_over else []
    for text in takeovers:
        caller.say(text)
    if not dry_run:
        _confirm_losses(caller, old, new)
    if not dry_run and takeovers:
        caller.confirm(f"take over Service {new.hostname}?")
    if not dry_run and any("=" in text for text in request.to):
        caller.confirm(f"expose {new}?")
    result = store(context, required, admission=REQUIRED, dry_run=dry_run)
    return result if dry_run else replace(result, answers=site_verification.verify(context, [new]))


def _add_offered_port(context: Context, request: ExposeRequest) -> ExposeRequest:
    """Return a request with the port of its offer, if it is new and has none. Raise UsageError for a missing offer."""
    sites, offer = exposed_sites.parse_offers(context.federation, request.services)
    is_known = offer and desired_exposures.search(context.federation, f"{SITES_NAMESPACE}/{request.name or offer}")
    if not offer or request.ports or is_known:
        return request
    return replace(request, ports=[junction_status.read_offered_port(context, sites, offer)])


def _describe(caller: Caller, context: Context, old: Exposure, new: Exposure) -> None:
    """Show the new exposure, and note what the user may not expect."""
    parts = (
        f"{new}: {', '.join(f'{port.port}/{port.protocol}' for port in new.ports)}",
        *(f"host in {each.datacenter}: {each.host}" for each in new.sources if each.host),
        *desired_exposures.describe_options(new),
    )
    caller.say("; ".join(parts))
    if old.sources:
        for text in served_services.describe_member_changes(old, new):
            caller.say(text)
    else:
        for text in desired_exposures.describe_other_names(context.federation, new):
            context.observe(Note(text))
    absent = desired_exposures.describe_absent_guests(context, old, new)
    for text in (*absent, *desired_exposures.find_ineffective(new)):
        context.observe(Note(text))


def _confirm_losses(caller: Caller, old: Exposure, new: Exposure) -> None:
    """Ask before a new list drops entries, because the user may have meant to add to it."""
    if ports := sorted({port.port for port in old.ports} - {port.port for port in new.ports}):
        caller.confirm(f"stop exposing port {', '.join(map(str, ports))} of {new.hostname}?")
    if old.taken_over and new.jwt != old.jwt:
        caller.confirm(f"require a JWT also from the callers of the taken-over Service {new.hostname}?")
    ranges = [each for each in old.allowed_ranges if each not in new.allowed_ranges]
    if new.allowed_ranges and ranges:
        caller.confirm(f"remove {', '.join(ranges)} from the allowed ranges of {new.hostname}?")


def verify(context: Context, name: str) -> Result:
    """Send a request from each calling namespace of an exposure (default: all), and test its isolation again."""
    chosen = [desired_exposures.find(context.federation, name)] if name else context.federation.exposures
    errors = proxy_namespaces.explain_absent(chosen, proxy_namespaces.find_absent(context, find_places(chosen)))
    answers = site_verification.verify(context, chosen, all_members=True)
    proxy_namespaces.raise_all(errors)
    return Result(context.federation, (), answers=answers)


def set_proxies(opened: Context, texts: Sequence[str], settings: Sequence[str], *, dry_run: bool) -> Result:
    """Change the settings of the proxies in these namespaces, which don't need to have proxies yet."""
    if not texts or not settings:
        raise UsageError("expected a namespace and a setting", f"follow this example: {SETTINGS_EXAMPLE}")
    places = {_parse_place(opened, text) for text in texts}
    context = change_proxy_settings(opened, places, settings)
    used = places & {*find_places(context.federation.all_exposures)}
    for place in sorted(places - used):
        if place in (each.place for each in context.federation.proxies):  # a reset needs no namespace
            desired_exposures.check_namespace(context, place)
        context.observe(Note("has no proxies yet; the settings apply from its first exposure", str(place)))
    if dry_run:
        context.observe(Note(f"this would store {', '.join(settings)} for {', '.join(map(str, sorted(places)))}"))
    proxy_admission.check(context, places & {*used, *(each.place for each in context.federation.proxies)})
    return store(context, used, dry_run=dry_run)


def delete(  # noqa: PLR0913 - the options of the command
    caller: Caller,
    context: Context,
    name: str,
    *,
    sources: Sequence[str] = (),
    to: Sequence[str] = (),
    allowed: Sequence[str] = (),
    allowed_ranges: Sequence[str] = (),
    force: bool = False,
    dry_run: bool,
) -> Result:
    """Delete an exposure, or only some of its clauses. Finish an interrupted deletion."""
    guests = _parse_guests(allowed, allowed_ranges)
    old = desired_exposures.search(context.federation, name)
    if old is None:
        if not has_pending_changes(context):
            desired_exposures.find(context.federation, name)
        hubs = {each.site.place for each in context.federation.sites}
        return store(context, {*proxy_installation.list_unused(context), *hubs}, dry_run=dry_run)
    known = {each.name: each for each in context.federation.exposures}
    find = partial(find_tagged, caller, context)
    serving, clusters = exposed_sites.split_sites(context.federation, sources)
    calling, places = exposed_sites.split_sites(context.federation, to)
    sites = [*(Clause("from", each.name) for each in serving), *(Clause("to", each.name) for each in calling)]
    for each in clusters:
        exposed_sites.explain_name(context.federation, each)
    datacenters = [find_datacenter(context, each).name for each in clusters]
    callers = [each for text in places for each in desired_exposures.parse_callers(context, text, old.namespace, find)]
    leaving = datacenters if sources or to or guests else old.datacenters
    new = old.without_places(datacenters=leaving, callers=callers).without([*guests, *sites])
    known[old.name] = new
    removed = {*old.servers} - {*new.servers} | {*callers, *(each.place for each in calling)}
    if old.release and (new == old or guests or proxy_namespaces.list_present(context, removed)):
        desired_exposures.require_own(old)  # a deleted namespace no longer contains the release
    unknown = [each.value for each in (*guests, *sites) if each not in old.clauses]
    if (new == old or unknown) and not has_pending_changes(context):
        given = ", ".join(unknown or map(str, (*datacenters, *callers)))
        raise UsageError(f"{given} is not part of the exposure {name}", _suggest_clause(old, callers, unknown))
    smaller = desired_exposures.with_exposures(context, known.values())
    hand_backs.check(smaller, context.federation.exposures, override="add --force", force=force)
    for text in takeover_plans.describe_changes(smaller, context.federation):
        caller.say(text)
    _confirm_deletion(caller, old, new, guests, dry_run=dry_run)
    named = old.callers if guests or not new.sources else ()
    required = proxy_installation.find_required(context, [old], {*named, *removed} if new.sources else named)
    return store(smaller, required, dry_run=dry_run)


def _suggest_clause(exposure: Exposure, callers: Sequence[Place], guests: Sequence[str]) -> str:
    """Return the hint for a clause that an exposure lacks. The table of access shows callers and guests alike."""
    meant = [
        *(Clause("allow-namespace", each.namespace) for each in callers if each.namespace in exposure.allowed),
        *(Clause("to", str(each)) for each in exposure.callers if each.namespace in guests),
    ]
    if not meant:
        return "list the grants, with the commands that remove them: meshkit intentions --output json"
    return f"remove the {meant[0]}: meshkit expose delete {exposure.full_name} {meant[0].argument}"


def _parse_guests(namespaces: Sequence[str], ranges: Sequence[str]) -> list[Clause]:
    """Return the clauses for allowed namespaces and ranges, or raise UsageError."""
    if NONE in ranges:
        raise UsageError(f"--allow-range: expected a CIDR, not {NONE}", "list the ranges: meshkit expose list")
    return [
        *(Clause("allow-namespace", desired_exposures.check_guest(each)) for each in namespaces),
        *(Clause("allow-range", each) for each in desired_exposures.parse_ranges(ranges)),
    ]


def _confirm_deletion(caller: Caller, old: Exposure, new: Exposure, guests: Sequence[Clause], *, dry_run: bool) -> None:
    """Name what mesh.yaml would add again, and ask for confirmation. A dry run only shows the outcome."""
    if not (new.sources and new.callers):
        outcome = f"stop exposing {old}"
        returning = "this exposure" if old.from_file else ""
    else:
        loss = f", without {' and '.join(map(str, guests))}" if guests else ""
        outcome = f"expose only {new}{loss}"
        returning = " and ".join(str(each) for each in old.from_file if each not in new.from_file)
    if returning:
        caller.say(f"remove {returning} from mesh.yaml too, or the next meshkit federate -f adds it again")
    if dry_run:
        caller.say(f"this would {outcome}")
    else:
        caller.confirm(f"{outcome}?")


def add_step(
    context: Context, steps: Sequence[Step[Context]], admission: Admission = OPTIONAL
) -> Sequence[Step[Context]]:
    """Return the steps of another operation, followed by those for sites, proxies, ServiceExports and observers."""
    own = _add_site_steps(context, _list_proxy_steps(context, admission))
    if context.federation.observer:
        return (*steps, *own, observer_installation.STEP)
    if observer_installation.find_unwanted(context):
        steps = (*steps, observer_installation.REMOVAL)
    return (*steps, *own)


def _add_site_steps(context: Context, steps: Sequence[Step[Context]]) -> Sequence[Step[Context]]:
    if junction_installation.find_unwanted(context):
        return (junction_installation.STEP, *steps, junction_installation.REMOVAL)
    return (junction_installation.STEP, *steps) if context.federation.hubs else steps


def _list_proxy_steps(context: Context, admission: Admission) -> Sequence[Step[Context]]:
    step = proxy_installation.create_step(admission=admission)
    if context.federation.service_exports:
        return (export_installation.STEP, step, export_installation.VERIFICATION)
    if not proxy_installation.is_needed(context):
        return ()
    return (export_removal.STEP, step) if export_removal.find_unwanted(context) else (step,)


def withdraw_callers(locked: Context, before: Federation | None, error: IsolationError) -> None:
    """Remove the refused callers that ``federate`` has added, and turn off the ServiceExports that it has turned on.

    The other changes stay, because restoring the earlier exposures would also restore revoked access.
    """
    known = {each.full_name: each.callers for each in before.exposures} if before else {}
    context = desired_exposures.with_exposures(
        locked,
        (
            each.without_places(callers=error.places.difference(known.get(each.full_name, ())))
            for each in locked.federation.exposures
        ),
    )
    if any(map(locked.federation.is_shared, error.places)) and not (before and before.service_exports):
        context = replace(context, federation=replace(context.federation, service_exports=None))
    with _report_undoing(context, error):
        if context.federation != locked.federation:
            shared_state.publish_everywhere(context)
            deletion_plans.approve(
                context, export_removal.list_deletions(context, export_removal.find_unwanted(context))
            )
            runner.run(context, add_step(context, ()))


@contextmanager
def _report_undoing(undone: Context, error: IsolationError) -> Iterator[None]:
    """Add to a refusal what this block has left. Another failure must not hide the refusal."""
    try:
        yield
    except MeshkitError as failure:
        error.add_note(f"the refused proxies can't call anything, but their removal has failed: {failure.message}")
        return
    error.add_note("the refused callers have no access")
    for each in undone.federation.exposures:
        for place in sorted(error.places.intersection(each.callers)):
            error.add_note(
                f"an earlier run has stored {place}; remove it: meshkit expose delete {each.full_name} --to {place}"
            )
    if any(map(undone.federation.is_shared, error.places)):
        error.add_note("ServiceExports stay on; turn them off in all clusters: meshkit federate --no-service-exports")


def has_pending_changes(context: Context) -> bool:
    """Return whether proxies or junctions differ from the desired state, as after an interrupted run."""
    quiet = replace(context, observe=ignore, skipped={})
    return any(
        change.action != "verify" for change in (*junction_installation.plan(quiet), *proxy_installation.plan(quiet))
    )


def apply(context: Context, changed: Sequence[Exposure], *, admission: Admission = REQUIRED, dry_run: bool) -> Result:
    """Store and apply the exposures of a release, and test the isolation of new ones."""
    names = {each.name for each in changed}
    remaining = [each for each in context.federation.exposures if each.name in names]
    required = proxy_installation.find_required(context, changed)
    proxy_admission.check(context, {*required} & {*find_places(remaining)})
    result = store(context, required, admission=admission, dry_run=dry_run)
    if not dry_run:
        exposure_verification.examine_new_isolation(context, exposure_verification.select_testable(context, remaining))
    return result


def store(
    context: Context,
    required: Collection[Place],
    *,
    admission: Admission = OPTIONAL,
    dry_run: bool,
    changes_sites: bool = False,
) -> Result:
    """Store and apply the desired state. Don't wait for the proxies of other namespaces, which may be broken."""

    def surround(step: Step[Context]) -> Sequence[Step[Context]]:
        has_sites = changes_sites or any(each.namespace == SITES_NAMESPACE for each in required)
        return _add_site_steps(context, [step]) if has_sites else [step]

    step = proxy_installation.create_step(required, admission)
    # The plan refuses conflicts before the desired state changes.
    make_plan = partial(runner.run_dry, context, surround(step))
    if dry_run:
        return Result(context.federation, make_plan())
    stored = context.state.identity()
    before = stored.federation if stored else context.federation
    plan, _ = call_together(make_plan, partial(caller_admission.check_new_imports, context, before, admission.exempt))
    changes = next(each.changes for each in plan if each.name == proxy_installation.TASK)
    step = replace(step, plan=lambda _: changes)
    with federation_lock.held(context, "site remove" if changes_sites else "expose") as locked:
        if changes_sites:
            site_keys.store(locked)
        shared_state.publish_everywhere(locked)
        try:
            return Result(context.federation, runner.run(locked, surround(step)))
        except IsolationError as error:
            _restore(locked, before, required, error)
            raise


def _restore(locked: Context, before: Federation, changed: Collection[Place], error: IsolationError) -> None:
    """Store and apply the earlier exposures."""
    context = replace(locked, federation=locked.federation.with_exposures_of(before))
    step = proxy_installation.create_step(changed)
    # An error in one namespace's plan must not keep the others from being restored.
    step = replace(step, result="restored the earlier exposures", plan=proxy_installation.plan)
    with _report_undoing(context, error):
        shared_state.publish_everywhere(context)
        runner.run(context, [junction_installation.STEP, step] if context.federation.hubs else [step])


def find_tagged(
    caller: Caller, context: Context, selectors: Sequence[str], on_unread: Callable[[str], None] = lambda _: None
) -> list[str]:
    """Return the datacenters with these tags. Pass those whose tags can't be read to ``on_unread``."""
    found = discovery.find_candidates(
        caller, selectors, context.federation.primary.namespace, cluster_selection.TIMEOUT_S
    )
    contexts = {each.context for each in found if tags.has_tags(each.tags, tags.parse_selectors(selectors))}
    names = [dc.name for dc in context.clusters if dc.context in contexts]
    unread = {each.context for each in found} - contexts
    for dc in (dc for dc in context.clusters if dc.context in unread):
        on_unread(dc.name)
    caller.say(f"datacenters with {','.join(selectors)}: {', '.join(names) or 'none'}")
    return names


SETTINGS_EXAMPLE = "meshkit expose proxies aks/shop --set cpuLimit=1"


def _parse_place(context: Context, text: str) -> Place:
    """Parse ``CLUSTER/NAMESPACE``, or raise UsageError."""
    cluster, _, namespace = text.partition("/")
    if not desired_exposures.LABEL.fullmatch(namespace):
        raise UsageError(
            f"invalid namespace {text!r}: expected CLUSTER/NAMESPACE", f"follow this example: {SETTINGS_EXAMPLE}"
        )
    return Place(find_datacenter(context, cluster).name, namespace)


def change_proxy_settings(context: Context, places: Iterable[Place], texts: Sequence[str]) -> Context:
    """Return a context whose namespaces have these ``KEY=VALUE`` settings, or raise UsageError. Change nothing."""
    known = {each.place: each for each in context.federation.proxies}
    for place in places:
        known[place] = proxy_settings.update(context.federation.get_proxy_settings(place), texts)
    return _replace_proxies(context, known)


def _replace_proxies(context: Context, known: Mapping[Place, ProxySettings]) -> Context:
    kept = tuple(known[place] for place in sorted(known) if proxy_settings.describe(known[place]))
    return replace(context, federation=replace(context.federation, proxies=kept))


def add_proxy_entries(context: Context, entries: Mapping[str, Sequence[str]]) -> Context:
    """Return a context with the ``proxies`` of a mesh.yaml. An entry replaces all settings of its namespace."""
    known = {each.place: each for each in context.federation.proxies}
    for text, settings in entries.items():
        try:
            place = _parse_place(context, text)
            known[place] = proxy_settings.update(ProxySettings(place.datacenter, place.namespace), settings)
        except UsageError as error:
            error.add_note(f"this is about the entry {text!r} of proxies in mesh.yaml")
            raise
    return _replace_proxies(context, known) if entries else context


def find_changed_proxies(before: Federation, after: Federation) -> list[Place]:
    """Return the namespaces with proxies that are new, or whose settings differ."""
    known = find_places(before.all_exposures)
    return [
        place
        for place in find_places(after.all_exposures)
        if place not in known or before.get_proxy_settings(place) != after.get_proxy_settings(place)
    ]


def list_proxy_settings(context: Context, namespaces: Sequence[str]) -> tuple[NamespaceProxies, ...]:
    """Return the settings of these namespaces, or of all that have proxies or settings."""
    federation = export_reader.add_exports(context).federation
    places = {_parse_place(context, text) for text in namespaces}
    places = places or {*find_places(federation.all_exposures), *(each.place for each in federation.proxies)}

    def describe(settings: ProxySettings) -> NamespaceProxies:
        used = (each for each in federation.services if settings.place in (*each.servers, *each.callers))
        return NamespaceProxies(
            str(settings.place),
            tuple(desired_exposures.get_label(federation, each) for each in used),
            proxy_settings.describe_applied(settings),
            proxy_settings.describe(settings),
        )

    known = {each.place: each for each in federation.proxies}
    return tuple(describe(known.get(place) or federation.get_proxy_settings(place)) for place in sorted(places))
