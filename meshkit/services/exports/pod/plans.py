"""Compute what a cluster must contain, from its objects and the other controllers' answers. Nothing here does I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.kubernetes import Manifest, get_name
from meshkit.base.model.exposure import SHARED_NAMESPACE, SharedExposure, expose_controllers
from meshkit.services.exports.pod import admission, listeners, merge
from meshkit.services.exports.pod.documents import (
    IMPORT_FAILED,
    NO_ROOM,
    TOO_MANY_RANGES,
    Entries,
    Listeners,
    Problem,
    State,
)
from meshkit.services.exports.pod.entries import NOT_ALLOWED, RefusedError
from meshkit.services.exports.pod.inventory import Inventory
from meshkit.services.exports.pod.memo import Memo
from meshkit.services.exports.pod.merge import MergedService
from meshkit.services.expose.planning import caller_rules
from meshkit.services.expose.planning.sites import ControllerSettings
from meshkit.services.expose.pod.proxy_names import EXPORT_SEPARATOR
from meshkit.services.expose.pod.proxy_view import Import

NO_ROOM_TEXT = "the shared proxies' configuration is too full for the last change in {}"


@dataclass(frozen=True)
class Stored:
    """What earlier passes have left: the state, the proxies' imports and policy, and computed results."""

    state: State | None
    imports: Sequence[Import]
    policy: Manifest | None
    memo: Memo


@dataclass(frozen=True)
class Plan:
    """The new state, and all Services by full name. Only ``state.imported`` have this cluster among their callers."""

    state: State
    services: Mapping[str, MergedService]
    refusals: Mapping[str, RefusedError]
    is_held: bool = False
    """Whether only the state may change, because the entries behind existing imports are lost."""
    reserved: caller_rules.Access = field(default_factory=dict)


def create_plan(settings: ControllerSettings, found: Inventory, stored: Stored, answers: Entries, now: float) -> Plan:
    """Return the plan. A silent cluster keeps its stored entries."""
    memo = stored.memo
    before = stored.state or _recover_state(stored.imports)
    known = {name: listed for name, listed in {**before.entries, **answers}.items() if name in settings.clusters}
    own = admission.admit(settings, found, known, memo)
    admitted = {settings.site.datacenter: own.entries}
    entries, too_large = admission.fit(settings.clusters, {**before.entries, **admitted}, known | admitted, memo)
    if lost := list(_find_lost_answers(settings, stored, entries)):
        return Plan(replace(before, entries=entries, problems=lost), services={}, refusals={}, is_held=True)
    merged = [
        *map(merge.describe_controller, expose_controllers(settings.clusters, settings.zone)),
        *merge.merge(entries, settings.clusters, settings.zone, memo),
    ]
    namespaces = _list_namespaces(settings, found)
    place = settings.site.place
    exposures = [each.exposure for each in merged]
    exposures = [each for each in exposures if place in each.callers and each.namespace in namespaces]
    wanted = {each.full_name: each.list_keys() for each in exposures}
    opened = caller_rules.read_access(stored.policy)
    ports, reserved = listeners.assign(before.listeners, exposures, _list_mentioned_ports(found, stored), opened, now)
    waiting = {name for name, listed in wanted.items() if not ports.by_key.keys() >= set(listed)}
    imported = wanted.keys() - waiting
    problems = [Problem(name, IMPORT_FAILED, "the proxies have no free port yet", is_error=True) for name in waiting]
    problems += [
        Problem(each.full_name, NO_ROOM, NO_ROOM_TEXT.format(each.cluster), is_error=True) for each in too_large
    ]
    problems += _list_problems(own, merged)
    services = {}
    for each in merged:
        name = each.exposure.full_name
        own_ports = {key: ports.by_key[key] for key in wanted[name]} if name in imported else None
        services[name] = memo.call(name, _localize, settings, each, own_ports)
    problems += _find_crowded_callers(settings, [services[name].exposure for name in sorted(imported)], reserved)
    return Plan(State(entries, ports, sorted(imported), problems), services, own.refusals, reserved=reserved)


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
    ports = {each["listen"] for each in stored.imports}
    ports |= {each["targetPort"] for service in found["import services"] for each in service["spec"].get("ports", ())}
    return {port for port in ports if isinstance(port, int)}


def _localize(settings: ControllerSettings, merged: MergedService, ports: Mapping[str, int] | None) -> MergedService:
    """Return a Service as this cluster's proxies need it. ``ports`` is None unless they import it."""
    callers = tuple(each for each in merged.exposure.callers if ports is not None or each != settings.site.place)
    exposure = replace(merged.exposure, callers=callers).with_port_names(settings.site.datacenter)
    return replace(merged, exposure=exposure.with_listeners(ports or {}))


def _find_crowded_callers(
    settings: ControllerSettings, imported: Sequence[SharedExposure], reserved: caller_rules.Access
) -> Iterator[Problem]:
    """Yield a problem for one import of each caller. It is no error, because EKS may use another network plugin."""
    fix = "admit this caller to fewer exports, or re-create its ServiceExports, which gives them adjacent ports"
    for caller, text in caller_rules.describe_excess(settings.site, imported, reserved).items():
        name = next(each.full_name for each in imported if caller in (*each.allowed, *each.allowed_ranges))
        yield Problem(name, TOO_MANY_RANGES, f"{text}; {fix}", is_error=False)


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
