"""Send a request from each calling namespace, and test that other namespaces can't connect."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Finished, Note, Started
from meshkit.base.model.exposure import ExposedPort, Exposure, Place, split_all
from meshkit.base.model.federation import Datacenter
from meshkit.base.protocols.protocol_catalog import RISKS
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import exposures, isolation, namespaces, proxy_status
from meshkit.services.expose.pod.proxy_names import DENIED, READY, REFUSAL, UNKNOWN, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.self_tests import CAREFUL_S
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.expose.proxy_status import NEEDS_JWT

TASK = "request"
TIMEOUT_S = 45.0
"""The time in which gateways learn new proxies, and Consul replicates their intentions."""

LATER_TIMEOUT_S = 5.0
"""The limit after a first timeout, during which the other proxies have had that time too."""

CALLED_MEMBERS = 5
MAX_NOTES = 10
SILENT = (UNREACHABLE, DENIED, UNKNOWN)


@dataclass(frozen=True)
class Answer:
    """The answer to a request from a calling namespace. ``status`` is the HTTP status, or 0 for TCP."""

    name: str
    port: int
    caller: str
    status: int
    seconds: float


def verify(context: Context, exposed: Sequence[Exposure], *, all_members: bool = False) -> tuple[Answer, ...]:
    """Wait until each port answers each caller. Raise MeshkitError with the reason if one doesn't.

    Without ``all_members``, call only some ready members of a headless Service, and accept that they don't listen yet.
    """
    for each in exposed:
        if all_members and not each.split():
            hint = (
                f"start its pods, then add them: meshkit expose {each.servers[0]}/{each.service} --as {each.hostname}"
            )
            raise MeshkitError(f"{each.hostname} has no exposed members", hint)
    began = context.clock.monotonic()
    exposed = select_testable(context, exposed)
    if not exposed:
        return ()
    places = sorted({place for each in exposed for place in each.callers})
    context.observe(Started(TASK, expected_s=3))
    results = context.each(partial(_call_from, context, exposed, all_members=all_members))
    outcomes = [outcome for found in results.values() for outcome in found]
    answers = tuple(each for each in outcomes if isinstance(each, Answer))
    if errors := [each for each in outcomes if isinstance(each, MeshkitError)]:
        for answer in answers:
            context.observe(Note(f"got an answer from {answer.name}:{answer.port}", answer.caller))
        namespaces.raise_all(errors)
    answered = ", ".join(sorted({each.caller for each in answers}))
    text = f"got answers in {answered}" if answers else "no member answers yet"
    context.observe(Finished(TASK, context.clock.monotonic() - began, text=text))
    isolation.examine(context, exposed)
    _report_unready(context, exposed, places)
    return answers


def select_testable(context: Context, exposed: Sequence[Exposure]) -> list[Exposure]:
    """Return the exposures without the absent and skipped namespaces, if a server and a caller remain."""
    unusable = {*context.skipped, *namespaces.find_absent(context, find_places(exposed))}
    narrowed = [
        exposures.without(each, [place.datacenter for place in each.servers if place in unusable], unusable)
        for each in exposed
    ]
    return [each for each in narrowed if each.sources and each.callers]


def _call_from(
    context: Context, exposed: Sequence[Exposure], dc: Datacenter, *, all_members: bool
) -> list[Answer | MeshkitError | None]:
    """Call from each namespace of a datacenter. An error ends only the calls of one namespace to one exposure."""
    found: list[Answer | MeshkitError | None] = []
    for exposure in exposed:
        for place in (each for each in exposure.callers if each.datacenter == dc.name):
            try:
                for part in exposure.split() if all_members else _choose_parts(context, place, exposure):
                    may_refuse = bool(part.member) and not all_members
                    found += [_call(context, place, part, port, may_refuse=may_refuse) for port in part.ports]
            except MeshkitError as error:
                found.append(error)
                if isinstance(error, DeadlineError):
                    context = replace(context, timeout_s=min(context.timeout_s, LATER_TIMEOUT_S))
    return found


def _choose_parts(context: Context, place: Place, exposure: Exposure) -> Sequence[Exposure]:
    """Return what to call. For a headless Service, wait for the serving proxies, and choose some ready members."""
    if not exposure.headless:
        return [exposure]
    parts = exposure.split()
    states: dict[str, str] = {}

    def pending() -> str:
        statuses = {place: proxy_status.read_pods(context, place)}
        states.update({each.dns_name: min(proxy_status.get_states(each, statuses).values()) for each in parts})
        return next((f"{name}: {state}" for name, state in states.items() if state in SILENT), "")

    context.wait(TASK, str(place), pending, timeout_s=min(TIMEOUT_S, context.timeout_s), hint=_advise(place, exposure))
    ready = [each for each in parts if states[each.dns_name] == READY]
    if len(ready) > CALLED_MEMBERS:
        text = f"tests the last {CALLED_MEMBERS} of {len(ready)} ready members"
        context.observe(Note(f"{text}; test all: meshkit expose verify {exposure.full_name}", str(place)))
    return ready[-CALLED_MEMBERS:]


def _advise(place: Place, exposure: Exposure) -> str:
    return f"find the cause; the exposure stays: meshkit trace {place} {exposure.servers[0]}/{exposure.dns_name}"


def _call(context: Context, place: Place, exposure: Exposure, port: ExposedPort, *, may_refuse: bool) -> Answer | None:
    """Return None if a member doesn't listen yet. It may wait for the members that other exposures will add."""
    answer: Json = {}
    hint = _advise(place, exposure)

    def pending() -> str:
        answer.clear()
        answer.update(proxy_status.send_request(context, place, exposure.get_key(port)))
        if not answer["error"] or answer["error"].startswith(NEEDS_JWT):
            return ""
        if may_refuse and answer["error"].startswith("destination") and "Connection_refused" in answer["error"]:
            return ""
        if reason := _find_final_failure(answer):
            raise MeshkitError(f"{exposure.dns_name}:{port.port} {reason}", hint=hint, scope=str(place))
        states = proxy_status.get_states(exposure, {place: proxy_status.read_pods(context, place)})
        reason = (
            answer["error"]
            if READY in states.values()
            else ", ".join(f"{name}: {state}" for name, state in states.items())
        )
        return f"no answer from {exposure.dns_name}:{port.port} ({reason})"

    context.wait(TASK, str(place), pending, timeout_s=min(TIMEOUT_S, context.timeout_s), hint=hint)
    if may_refuse and answer["error"]:
        context.observe(Note(f"reaches {exposure.dns_name}, but it doesn't listen on port {port.port} yet", str(place)))
        return None
    has_checks = len(exposure.sources) > 1 and any(source.host for source in exposure.sources)
    if has_checks and (risk := RISKS.get(answer.get("greeting", ""))):
        text = f"warning: to fail over, each proxy connects to the host of {exposure.hostname} every {CAREFUL_S:g} s"
        context.observe(Note(f"{text}, although {risk}"))
    return Answer(
        name=exposure.dns_name,
        port=port.port,
        caller=str(place),
        status=0 if port.protocol == "tcp" else answer["status"],
        seconds=answer["seconds"],
    )


def _find_final_failure(answer: Json) -> str:
    """Describe a failure after which each further attempt would reach a server that may count it."""
    error = answer["error"]
    if error.startswith(REFUSAL):
        return f"refused the connection: {error.removeprefix(REFUSAL)}"
    if error.startswith("destination") and "protocol_error" in error:
        return f"doesn't use the protocol of its exposure ({error})"
    risk = RISKS.get(answer.get("greeting", ""))
    return f"failed ({error}), and meshkit doesn't try again, because {risk}" if risk else ""


def _report_unready(context: Context, exposed: Sequence[Exposure], places: Sequence[Place]) -> None:
    """Report the datacenters that can't stand in for the one that has answered. Give new ones time to connect."""
    problems: dict[str, str] = {}

    def pending() -> str:
        statuses, _ = proxy_status.read_places(context, places)
        problems.clear()
        for each in split_all(exposed):
            problems.update(
                {
                    f"{each.dns_name} in {name}": state
                    for name, state in proxy_status.get_states(each, statuses).items()
                    if state != READY
                }
            )
        return next((f"{name}: {state}" for name, state in problems.items() if state in SILENT), "")

    with suppress(DeadlineError):
        context.wait(TASK, "", pending, timeout_s=min(TIMEOUT_S / 3, context.timeout_s))
    for name, state in list(problems.items())[:MAX_NOTES]:
        context.observe(Note(f"{name} gets no requests: {state}"))
    if len(problems) > MAX_NOTES:
        context.observe(
            Note(f"{len(problems) - MAX_NOTES} more get no requests; list them: meshkit expose list -o json")
        )
