"""List the exposures, with the states and problems that ``meshkit status`` would report."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.api.operation_results import ExposedService
from meshkit.base import denials
from meshkit.base.config import proxy_settings
from meshkit.base.events import Note
from meshkit.base.model.exposure import Exposure
from meshkit.base.model.federation_state import ListedProblem
from meshkit.clusters.concurrent_calls import call_together
from meshkit.diagnosis.health.health_evaluator import evaluate_exposures
from meshkit.diagnosis.trace.exposed import exposed_findings
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import read_paths
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.exposed_findings import BROKEN
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose import isolation_outcomes, proxy_status, traffic_rules
from meshkit.services.expose.pod.proxy_names import NO_PODS, READY, UNKNOWN
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import team_visibility

Paths = Sequence[ExposedEvidence]

NOT_READABLE = "not readable"
PARTLY_READABLE = "partly readable"
"""The state of a datacenter without a problem in those parts of its paths that the user may read."""


def list_services(context: Context) -> tuple[ExposedService, ...]:
    """Return all exposures and exported Services."""
    context = export_reader.add_exports(context, with_problems=True)
    visible = {each.name for each in team_visibility.select_visible(context, context.federation.services)}
    copies, paths = call_together(partial(traffic_rules.read, context), partial(read_paths, context))
    if _is_hidden(paths):
        denials.raise_first(error for each in paths for error in each.source.unavailable.values())
    for error in copies.errors.values():
        context.observe(Note(f"can't read the proxies: {error.message}"))
    by_exposure = defaultdict(list)
    for each in paths:
        by_exposure[each.path.exposure.name].append(each)
    described = []
    for exposure in context.federation.services:
        own = by_exposure[exposure.name]
        row = _describe(context, exposure, own, copies.newest.weights.get(exposure.name, {}))
        described.append(row if exposure.name in visible and not _is_hidden(own) else _hide_states(row))
    return tuple(described)


def _hide_states(row: ExposedService) -> ExposedService:
    states = dict.fromkeys(row.states, NOT_READABLE)
    return replace(row, states=states, members=dict.fromkeys(row.members, NOT_READABLE), problems=())


def _is_hidden(paths: Paths) -> bool:
    """Return whether the user may read none of the proxies on these paths."""
    sides = [side for each in paths for side in (each.source, each.destination)]
    return bool(sides) and all(
        not side.pages and any(map(denials.is_denial, side.unavailable.values())) for side in sides
    )


def _list_problems(paths: Paths) -> tuple[ListedProblem, ...]:
    """Return the problems, with only the first missing permission."""
    found = exposed_findings.summarize(paths)
    denied = [name for name, why in found.unavailable.items() if denials.is_denial(why)]
    unavailable = {name: why for name, why in found.unavailable.items() if name not in denied[1:]}
    return evaluate_exposures(replace(found, unavailable=unavailable))


def _describe(context: Context, exposure: Exposure, paths: Paths, weights: Mapping[str, int]) -> ExposedService:
    members = _get_members(exposure, paths)
    outcomes = {each.path.caller: each.source.isolation for each in paths}
    return ExposedService(
        exposure.name,
        exposure.namespace,
        exposure.service,
        ports={port.port: port.protocol for port in exposure.ports},
        states=_get_states(exposure, paths, members),
        callers=exposure.caller_names,
        weights=weights,
        hosts={source.datacenter: source.host for source in exposure.sources if source.host},
        hostname=exposure.hostname,
        allow_namespaces=exposure.allowed,
        allow_ranges=exposure.allowed_ranges,
        survive_outage_s=exposure.outage_s or None,
        overflow_on=exposure.overflow,
        isolation={
            str(exposure.get_origin(place)): isolation_outcomes.UNKNOWN
            if found is None
            else isolation_outcomes.get_outcome(exposure, place, found)
            for place, found in outcomes.items()
        },
        proxies={
            str(place): proxy_settings.describe(context.federation.get_proxy_settings(place))
            for place in find_places([exposure])
        },
        headless=exposure.headless,
        members=members,
        problems=_list_problems(paths),
        exported=exposure.is_shared,
        session_affinity=exposure.affinity,
        avoid_failing_pods=not exposure.keeps_failing_pods,
        offers=exposure.arguments if exposure.offer else (),
    )


def _get_states(exposure: Exposure, paths: Paths, members: Mapping[str, str]) -> dict[str, str]:
    """Return the states by datacenter. Proxies report a host without an alternative as ready, without testing it."""
    if exposure.headless:
        return {name: _get_best_state(exposure, members, name) for name in exposure.datacenters}
    states = _read_states(exposure, paths)
    is_tested = len(exposure.sources) > 1 or not exposure.sources[0].host
    return {name: state if is_tested or state != READY else "not tested" for name, state in states.items()}


def _get_best_state(exposure: Exposure, members: Mapping[str, str], datacenter: str) -> str:
    states = [state for name, state in members.items() if not exposure.is_shared or name.endswith(f".{datacenter}")]
    return READY if READY in states else min(states, default="no members")


def _get_members(exposure: Exposure, paths: Paths) -> dict[str, str]:
    """Return the states by hostname. A problem of the pod counts, also if its Service publishes it."""
    if not exposure.headless:
        return {}
    by_member = defaultdict(list)
    for each in paths:
        by_member[each.path.exposure.member].append(each)
    problems = paths[0].destination.members.get(exposure.name, {}) if paths else {}
    states = {}
    for part in exposure.split():
        (state,) = _read_states(part, by_member[part.member]).values()
        states[part.member] = NO_PODS if problems.get(part.member) and state in (READY, BROKEN) else state
    return states | {name: UNKNOWN for name in problems if name not in states}


def _read_states(exposure: Exposure, paths: Paths) -> dict[str, str]:
    """Return the states that the proxies report. A datacenter is ready only if its paths have no other errors."""
    statuses = {side.place: side.serving for each in paths for side in (each.source, each.destination)}
    states = proxy_status.get_states(exposure, statuses)
    for name, state in states.items():
        found = exposed_findings.summarize([each for each in paths if each.path.server.datacenter == name])
        if found.broken and state in (READY, "unknown"):
            states[name] = BROKEN
        elif found.unavailable and state == READY:
            states[name] = PARTLY_READABLE if all(map(denials.is_denial, found.unavailable.values())) else "unknown"
    return states
