"""Deny a caller, or lift a denial. Changes take no lease, so they also work while another command runs.

A rule applies either to the proxies of exposures and exports, or to sidecars. For proxies, ``rule_effects`` shows
whether it has the effect that the user has asked for. For sidecars, only Consul's catalog can reveal a mistake.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.base.model.exposure import Place
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.consul.config_entries import ANY, DEFAULT_DENY, Action, Intention
from meshkit.mesh.federation import shared_state, user_intentions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import command_records
from meshkit.services.access import access_reader, rule_names, rule_waits
from meshkit.services.access.access_reader import Access
from meshkit.services.access.rule_effects import Effect
from meshkit.services.access.rule_names import LIST_HINT, Rule
from meshkit.services.expose import guest_addresses
from meshkit.services.expose.access_rules import AccessRules
from meshkit.services.expose.pod.denials import PREFIX, create_identity


@dataclass(frozen=True)
class RuleChange:
    """The result of ``allow``, ``deny`` or ``intentions delete``, with the names of the table of access."""

    source: str
    destination: str
    changed: bool
    text: str
    """What now applies."""


def change(context: Context, source: str, destination: str, action: Action | None, *, dry_run: bool) -> RuleChange:
    """Allow or deny calls, or without an action, delete the rule. Raise MeshkitError unless that has its effect."""
    access = access_reader.read(context)
    context = replace(context, federation=access.federation)
    sidecars = user_intentions.list_services(context)
    rule = rule_names.resolve(access, source, destination, sidecars or ())
    if action:
        _require_meaning(access, rule, action)
    if rule.denial or rule.places:
        return _change_for_proxies(context, access, rule, action, dry_run=dry_run)
    if action:
        _check_sidecars(context, access, rule, action, sidecars)
    changed = _store(context, rule, action, _list_intentions(access, rule, action), dry_run=dry_run)
    return RuleChange(rule.source, rule.destination, changed, _describe(rule, action))


def _change_for_proxies(
    context: Context, access: Access, rule: Rule, action: Action | None, *, dry_run: bool
) -> RuleChange:
    wanted = _list_intentions(access, rule, action)
    effect = Effect(rule, access, _simulate(access, wanted))
    effect.add_addresses(partial(_read_addresses, context))
    if action == "deny":
        effect.require_denial()
    for note in _list_notes(access, rule, action, effect):
        context.observe(Note(note))
    changed = _store(context, rule, action, wanted, dry_run=dry_run)
    if not dry_run:
        rule_waits.wait_for_proxies(context, rule, is_denied=action == "deny")
    text = _describe(rule, action)
    if action == "deny":
        effect.check_denied(dry_run=dry_run)
    elif not effect.has_single_grant():
        text = f"no rule denies {rule.source} access to {rule.destination}"
    if action == "allow":
        effect.check_allowed(changed=changed)
    return RuleChange(rule.source, rule.destination, changed, text)


def _read_addresses(context: Context, place: Place) -> list[str]:
    """Return the addresses of a caller's pods. A denial must also work while its cluster can't be read."""
    found, errors = call_all({place: partial(guest_addresses.read, context, place)}, shared_state.TIMEOUT_S)
    for error in errors.values():
        context.observe(Note(f"can't check whether an allowed range admits its pods: {error.text}", str(place)))
    return list(found.get(place, ()))


def _list_notes(access: Access, rule: Rule, action: Action | None, effect: Effect) -> Iterator[str]:
    if action == "deny":
        yield from effect.describe_blocked_guests()
    elif action == "allow" and rule.denial:
        yield from effect.describe_remaining_pairs()
    elif not action and rule.places and rule.pair and Intention(*rule.pair, "allow") in access.rules.intentions:
        yield f"this is meshkit's own intention, so {rule.source} loses its access until a federate"


Wanted = dict[tuple[str, str], Action | None]
"""The actions of intentions by source and destination. None deletes one."""


def _require_meaning(access: Access, rule: Rule, action: Action) -> None:
    """Raise UsageError for a rule that can't have an effect, whatever the grants are."""
    text = f"a rule from {rule.source} to {rule.destination} would have no effect"
    if rule.is_mixed and "/" in rule.source:
        raise UsageError(f"{text}: {rule_names.describe_unknown_service(access, rule.destination)}", LIST_HINT)
    if rule.is_mixed:
        raise UsageError(text, f"name the caller as CLUSTER/NAMESPACE, or one Service; {rule_names.EXAMPLE}")
    if Intention(rule.source, rule.destination, action) == DEFAULT_DENY and DEFAULT_DENY in access.rules.intentions:
        hint = f"name the caller or the Service, as in: meshkit deny '*' shop/backend; {LIST_HINT}"
        raise UsageError(f"{text}, because that is the default, which each grant overrides", hint)


def _list_intentions(access: Access, rule: Rule, action: Action | None) -> Wanted:
    wanted: Wanted = {rule.pair: action} if rule.pair else {}
    if rule.pair and rule.places and action != "deny":
        # Lifting a denial restores meshkit's own intention, which only the callers of exposures may have.
        is_lifting = action == "allow" or Intention(*rule.pair, "deny") in access.rules.intentions
        caller, server = rule.places
        is_needed = any(caller in each.callers and server in each.servers for each in access.federation.all_exposures)
        wanted[rule.pair] = "allow" if is_lifting and is_needed else None
    if rule.denial:
        wanted[rule.denial.source, ANY] = "deny" if action == "deny" else None
        if rule.destination == ANY and action is None and rule.denial.caller == rule.source:
            # The table shows an intention from these proxies alike.
            wanted[create_identity(rule.source), ANY] = None
    return wanted


def _store(context: Context, rule: Rule, action: Action | None, wanted: Wanted, *, dry_run: bool) -> bool:
    changed = False
    for pair, each in wanted.items():
        if each:
            changed |= user_intentions.write(context, Intention(*pair, each), dry_run=dry_run)
        else:
            changed |= user_intentions.remove(context, *pair, dry_run=dry_run)
    if changed and not dry_run:
        command_records.record_command(context, f"{action or 'intentions delete'} {rule.source} {rule.destination}")
    return changed


def _simulate(access: Access, wanted: Wanted) -> Access:
    kept = [each for each in access.rules.intentions if (each.source, each.destination) not in wanted]
    added = [Intention(*pair, action) for pair, action in wanted.items() if action]
    return replace(access, rules=AccessRules([*kept, *added]))


def _check_sidecars(
    context: Context, access: Access, rule: Rule, action: Action, sidecars: Collection[str] | None
) -> None:
    """Report the names that the catalog lacks. Refuse to deny one, unless an intention names or admits it."""
    intentions = [each for each in access.rules.intentions if each != DEFAULT_DENY]
    expected = {name for each in intentions for name in (each.source, each.destination)}
    if any(_overlaps(rule, each) for each in intentions):
        expected.add(rule.source)  # a job is in the catalog only while it runs
    exposed = [each for each in access.federation.services if rule.destination in (each.hostname, each.service)]
    for name in (each for each in rule.pair or () if sidecars is not None and each not in (ANY, *sidecars)):
        if action == "deny" and name not in expected:
            hint = f"name the caller as CLUSTER/NAMESPACE; {LIST_HINT}" if exposed else LIST_HINT
            raise UsageError(f"the denial would have no effect, because no datacenter has a service {name}", hint)
        context.observe(Note(f"no datacenter has a service {name} yet"))
    for each in exposed:
        context.observe(Note(f"this intention applies only to sidecars, and not to the Service {each.target}"))
    if action == "deny":
        context.observe(Note(f"open connections to {rule.destination} stay open; to end them, restart its pods"))


def _overlaps(rule: Rule, other: Intention) -> bool:
    pairs = ((rule.source, other.source), (rule.destination, other.destination))
    return not other.source.startswith(PREFIX) and all(ANY in pair or pair[0] == pair[1] for pair in pairs)


def _describe(rule: Rule, action: Action | None) -> str:
    verb = "can't" if action == "deny" else "can"
    return f"{rule.source} {verb} connect to {rule.destination}"
