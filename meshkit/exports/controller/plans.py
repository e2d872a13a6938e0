"""Compute what a cluster must contain, from its objects and the other controllers' answers. Nothing here does I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from meshkit.exports.controller import admission, listeners, merge
from meshkit.exports.controller.documents import Entries, Listeners, Problem, State
from meshkit.exports.controller.entries import NOT_ALLOWED, RefusedError
from meshkit.exports.controller.inventory import Inventory
from meshkit.exports.controller.merge import MergedService
from meshkit.expose.planning.sites import ControllerSettings
from meshkit.expose.pod.names import EXPORT_SEPARATOR
from meshkit.expose.pod.view import Import
from meshkit.kubernetes import Manifest, get_name, get_value
from meshkit.model.shared_exposure import SHARED_NAMESPACE, expose_controllers

IMPORT_FAILED = "ImportFailed"
NO_ROOM = "NoRoom"
NO_ROOM_TEXT = "the shared proxies' configuration is too full for the last change in {}"


@dataclass(frozen=True)
class Stored:
    """What earlier passes have written: the state, the imports in the proxies' configuration, and their policy."""

    state: State | None
    imports: Sequence[Import]
    policy: Manifest | None


@dataclass(frozen=True)
class Plan:
    """The new state, and all Services by full name. Only ``state.imported`` have this cluster among their callers."""

    state: State
    services: Mapping[str, MergedService]
    refusals: Mapping[str, RefusedError]
    is_held: bool = False
    """Whether only the state may change, because the entries behind existing imports are lost."""


def create_plan(settings: ControllerSettings, found: Inventory, stored: Stored, answers: Entries, now: float) -> Plan:
    """Return the plan. A silent cluster keeps its stored entries."""
    before = stored.state or _recover_state(stored.imports)
    known = {name: listed for name, listed in {**before.entries, **answers}.items() if name in settings.clusters}
    own = admission.admit(settings, found, known)
    admitted = {settings.site.datacenter: own.entries}
    entries, too_large = admission.fit(settings.clusters, {**before.entries, **admitted}, known | admitted)
    if lost := list(_find_lost_answers(settings, stored, entries)):
        return Plan(replace(before, entries=entries, problems=lost), services={}, refusals={}, is_held=True)
    merged = [
        *map(merge.describe_controller, expose_controllers(settings.clusters, settings.zone)),
        *merge.merge(entries, settings.clusters, settings.zone),
    ]
    namespaces = _list_namespaces(settings, found)
    exposures = (each.exposure for each in merged if settings.site.place in each.exposure.callers)
    wanted = {each.full_name: each.list_keys() for each in exposures if each.namespace in namespaces}
    keys = [key for listed in wanted.values() for key in listed]
    ports = listeners.assign(before.listeners, keys, _list_mentioned_ports(found, stored), now)
    waiting = {name for name, listed in wanted.items() if not ports.by_key.keys() >= set(listed)}
    imported = wanted.keys() - waiting
    problems = [Problem(name, IMPORT_FAILED, "the proxies have no free port yet", is_error=True) for name in waiting]
    problems += [
        Problem(each.full_name, NO_ROOM, NO_ROOM_TEXT.format(each.cluster), is_error=True) for each in too_large
    ]
    problems += _list_problems(own, merged)
    services = {
        each.exposure.full_name: _localize(settings, each, ports, is_imported=each.exposure.full_name in imported)
        for each in merged
    }
    return Plan(State(entries, ports, sorted(imported), problems), services, own.refusals)


def _recover_state(imports: Sequence[Import]) -> State:
    ports = Listeners({each["key"]: each["listen"] for each in imports})
    return State(listeners=ports, imported=sorted({each["exposure"] for each in imports}))


def _find_lost_answers(settings: ControllerSettings, stored: Stored, entries: Entries) -> Iterator[Problem]:
    serving = {name for each in stored.imports if EXPORT_SEPARATOR in each["name"] for name in each["peers"]}
    lost = [name for name in settings.clusters if name in serving and name not in entries]
    for each in expose_controllers(lost, settings.zone):
        text = f"the stored exports of {each.datacenters[0]} are lost, so no import changes until they arrive again"
        yield Problem(each.full_name, "AnswerLost", text, is_error=True)


def _list_namespaces(settings: ControllerSettings, found: Inventory) -> set[str]:
    """Return the namespaces that get imports."""
    existing = (get_name(each) for each in found["namespaces"] if "deletionTimestamp" not in each["metadata"])
    return {SHARED_NAMESPACE, *filter(settings.admits, existing)}


def _list_mentioned_ports(found: Inventory, stored: Stored) -> set[int]:
    rules = get_value(stored.policy, "spec.ingress") or ()
    ports = {each["listen"] for each in stored.imports}
    ports |= {each.get("port") for rule in rules for each in rule.get("ports") or ()}
    ports |= {each["targetPort"] for service in found["import services"] for each in service["spec"].get("ports", ())}
    return {port for port in ports if isinstance(port, int)}


def _localize(
    settings: ControllerSettings, merged: MergedService, ports: Listeners, *, is_imported: bool
) -> MergedService:
    callers = tuple(each for each in merged.exposure.callers if is_imported or each != settings.site.place)
    return replace(merged, exposure=replace(merged.exposure, callers=callers).with_listeners(ports.by_key))


def _list_problems(own: admission.Admission, merged: Sequence[MergedService]) -> Iterator[Problem]:
    published = {each.full_name for each in own.entries}
    for entry in own.entries:
        if gap := entry.describe_gap():
            yield Problem(entry.full_name, "NoMembers", gap, is_error=True)
    for name, error in own.refusals.items():
        yield Problem(name, error.reason, error.text, is_error=name not in published and error.reason != NOT_ALLOWED)
    for each in (each for each in merged if each.exposure.full_name in published):
        name = each.exposure.full_name
        yield from (Problem(name, reason, text, is_error=False) for reason, text in each.conflicts.items())
        if not each.exposure.callers:
            yield Problem(name, "NoClusters", "no cluster is in the annotations of all exports", is_error=True)
