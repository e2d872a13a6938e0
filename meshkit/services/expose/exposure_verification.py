"""Verify an exposure: each calling namespace must get an answer, and other namespaces must be unable to connect.

A proxy in each calling namespace calls each port as an application does. It repeats that while gateways learn new
proxies, but not after a failure that a server may count against the client.

To test the isolation, the mesh probe, which runs in Consul's namespace, connects to one proxy pod. As a control, it
also connects to that pod's mesh port, which is open to all. No exposure opens the port of the liveness probe, so that
port shows missing enforcement even if an exposure admits the mesh probe. The outcomes are stored in an annotation of
the proxies' NetworkPolicy, where ``isolation_outcomes`` reads them.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import DeadlineError, MeshkitError, NotFoundError
from meshkit.base.events import Finished, Note, Started
from meshkit.base.kubernetes import get_value, is_ready, kubectl
from meshkit.base.model.exposure import SITES_NAMESPACE, ExposedPort, Exposure, Place, split_all
from meshkit.base.model.federation import Datacenter
from meshkit.base.protocols.protocol_catalog import RISKS
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation import user_intentions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_runs
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Series
from meshkit.services.expose import probe_grants, proxy_namespaces, proxy_status
from meshkit.services.expose.access_rules import AccessRules
from meshkit.services.expose.isolation_outcomes import (
    ALLOWED,
    ANNOTATION,
    ISOLATED,
    NOT_TESTED,
    OPEN,
    RESTORE_POLICY,
    UNKNOWN,
    describe_opening,
    find_policy_fault,
    get_outcome,
    is_public,
    read,
    read_policy,
)
from meshkit.services.expose.planning import probe_policy
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.failure_reasons import describe_error
from meshkit.services.expose.pod.proxy_names import ALIVE_PORT, DENIED, MESH_PORT, PROXY, READY, REFUSAL, UNREACHABLE
from meshkit.services.expose.pod.proxy_names import UNKNOWN as NOT_EXPOSED
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.self_tests import CAREFUL_S
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.expose.proxy_status import NEEDS_JWT

TASK = "request"
TIMEOUT_S = 45.0
"""The time in which gateways learn new proxies, and Consul replicates their intentions."""

LATER_TIMEOUT_S = 5.0
"""The limit after a first timeout, during which the other proxies have had that time too."""

CONVERGE_S = 5.0
"""The time in which all serving proxies get a new intention, once the first one has it."""

CALLED_MEMBERS = 5
MAX_NOTES = 10
SILENT = (UNREACHABLE, DENIED, NOT_EXPOSED)


@dataclass(frozen=True)
class Answer:
    """The answer to a request from a calling namespace or site. ``status`` is the HTTP status, or 0 for TCP."""

    name: str
    port: int
    caller: str
    status: int
    seconds: float
    address: str = ""
    """Where a calling site listens for the Service."""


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
    called = _skip_denied(context, exposed)
    places = sorted({place for each in called for place in each.callers})
    context.observe(Started(TASK, expected_s=3))
    results = context.each(partial(_call_from, context, called, all_members=all_members))
    outcomes = [outcome for found in results.values() for outcome in found]
    answers = tuple(each for each in outcomes if isinstance(each, Answer))
    if errors := [each for each in outcomes if isinstance(each, MeshkitError)]:
        for answer in answers:
            context.observe(Note(f"got an answer from {answer.name}:{answer.port}", answer.caller))
        proxy_namespaces.raise_all(errors)
    answered = ", ".join(sorted({each.caller.replace(f"/{SITES_NAMESPACE}", " for its sites") for each in answers}))
    silence = "no member answers yet" if called else "all callers are denied"
    text = f"got answers in {answered}" if answers else silence
    context.observe(Finished(TASK, context.clock.monotonic() - began, text=text))
    examine_isolation(context, exposed)
    _report_unready(context, called, places)
    return answers


def verify_entrance(context: Context, place: Place, exposure: Exposure) -> None:
    """Wait until a namespace's proxies can take its callers, and its own pods don't refuse them. Raise MeshkitError."""
    if AccessRules(user_intentions.list_intentions(context)).is_blocked(exposure, place):
        raise MeshkitError(f"{place} is denied access to {exposure.target}", "find the rule: meshkit intentions")

    def pending() -> str:
        pages = proxy_status.read_pods(context, place).values()
        for port in exposure.ports:
            reports = [page["imports"].get(exposure.get_key(port), {}) for page in pages]
            if not all(any(each["weight"] for each in found.values()) for found in reports):
                return f"a proxy has no cluster for port {port.port} yet"
            if failure := next((own["failure"] for each in reports if (own := each.get(place.datacenter))), ""):
                return f"the proxies can't connect to the pods on port {port.port} ({failure})"
        return ""

    hint = f"let the pods' NetworkPolicies admit the label {proxy_names.SELECTOR}, or {_advise(place, exposure)}"
    context.wait(TASK, str(place), pending, timeout_s=min(TIMEOUT_S, context.timeout_s), hint=hint)
    for port in exposure.ports:
        _call(context, place, exposure, port, may_refuse=False)


def _skip_denied(context: Context, exposed: Sequence[Exposure]) -> list[Exposure]:
    """Return the exposures without the callers that a user has denied, and report these."""
    rules = AccessRules(user_intentions.list_intentions(context))
    called = []
    for exposure in exposed:
        denied = [place for place in exposure.callers if rules.is_blocked(exposure, place)]
        for place in denied:
            context.observe(Note(f"stays denied for {exposure.target}; list the rule: meshkit intentions", str(place)))
        called.append(exposure.without_places(callers=denied))
    return [each for each in called if each.callers]


def select_testable(context: Context, exposed: Sequence[Exposure]) -> list[Exposure]:
    """Return the exposures without the absent and skipped namespaces, if a server and a caller remain."""
    unusable = {*context.skipped, *proxy_namespaces.find_absent(context, find_places(exposed))}
    narrowed = [
        each.without_places(
            datacenters=[place.datacenter for place in each.servers if place in unusable], callers=unusable
        )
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
        answer.update(_send_request(context, place, exposure.get_key(port)))
        if not answer["error"] or answer["error"].startswith(NEEDS_JWT):
            return ""
        if may_refuse and answer["error"].startswith("destination") and "Connection_refused" in answer["error"]:
            return ""
        if reason := _find_final_failure(answer):
            raise MeshkitError(f"{exposure.dns_name}:{port.port} {reason}", hint=hint, scope=str(place))
        states = proxy_status.get_states(exposure, {place: proxy_status.read_pods(context, place)})
        reason = (
            describe_error(answer["error"])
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


def _send_request(context: Context, place: Place, key: str) -> Json:
    """Test a port. After a closed connection, give a server that may count connections one more test.

    A proxy closes connections until it has a new intention. The tests of other servers repeat until they time out.
    """
    answer = proxy_status.send_request(context, place, key)
    if answer["error"] != proxy_names.CLOSED or not _find_final_failure(answer):
        return answer
    context.clock.sleep(CONVERGE_S)
    return proxy_status.send_request(context, place, key)


def _find_final_failure(answer: Json) -> str:
    """Describe a failure after which each further attempt would reach a server that may count it."""
    error = answer["error"]
    if error.startswith(REFUSAL):
        return f"refused the connection: {error.removeprefix(REFUSAL)}"
    if error.startswith("destination") and "protocol_error" in error:
        return f"doesn't use the protocol of its exposure ({describe_error(error)})"
    risk = RISKS.get(answer.get("greeting", ""))
    return f"failed ({describe_error(error)}), and meshkit doesn't try again, because {risk}" if risk else ""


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


CONNECTED = frozenset({"ok", "server_error", "reset"})
"""The results of probes whose connection has opened. A proxy resets a connection that it can't pass on."""

ATTEMPTS = 3
INTERVAL_S = 0.1
CONNECT_S = 0.5
SETTLE_S = 1.0
"""The pause before a second test, because network plugins apply a policy to a new pod with a delay."""

ADMISSION_TESTS = 5
"""The number of tests that a namespace must fail before a command refuses it. Its pods may have just started."""

CLOSED = "liveness.port"
"""The name of the probe to ``ALIVE_PORT``. No exposure's name has a dot."""

NO_CONTROL = "the mesh probe can't connect to the proxies' open port"


def examine_isolation(context: Context, exposed: Sequence[Exposure]) -> None:
    """Test the calling namespaces of these exposures, store the outcomes, and report those that are not isolated."""
    context.each(partial(_examine_datacenter, context, exposed))


def examine_new_isolation(context: Context, exposed: Sequence[Exposure]) -> None:
    """Like ``examine_isolation``, but skip the exposures that have an outcome in all their namespaces."""
    places = sorted({place for each in exposed for place in each.callers})
    stored = dict(zip(places, call_each(partial(read, context), places), strict=True))

    def is_new(exposure: Exposure) -> bool:
        outcomes = {get_outcome(exposure, place, stored[place]) for place in exposure.callers}
        return NOT_TESTED in outcomes

    examine_isolation(context, list(filter(is_new, exposed)))


def find_unisolated(context: Context, places: Collection[Place], dc: Datacenter) -> dict[Place, str]:
    """Test those of the namespaces that are in a datacenter, regardless of their exposures. Store nothing.

    Return OPEN for each one that is not isolated, or else why it can't be tested.
    """
    remaining = {place: "" for place in places if place.datacenter == dc.name}
    for number in range(ADMISSION_TESTS):
        if number:
            context.clock.sleep(SETTLE_S)
        found, reason = _connect(context, dc, remaining, {})
        outcomes = {place: found.evaluate(place) for place in remaining}
        remaining = {
            place: OPEN if outcome == OPEN else reason or NO_CONTROL
            for place, outcome in outcomes.items()
            if outcome != ISOLATED
        }
        if not remaining:
            break
    return remaining


def _examine_datacenter(context: Context, exposed: Sequence[Exposure], dc: Datacenter) -> None:
    imports = [
        (place, each)
        for each in exposed
        for place in each.callers
        if place.datacenter == dc.name and not is_public(each, place) and each.split()
    ]
    if not imports:
        return
    outcomes, reason = _test(context, dc, imports)
    if not reason and {OPEN, UNKNOWN} & {*outcomes.values()}:
        context.clock.sleep(SETTLE_S)
        outcomes, reason = _test(context, dc, imports)
    for place in sorted({place for place, _ in imports}):
        _store(context, place, {each.name: outcome for (at, each), outcome in outcomes.items() if at == place})
    for (place, each), outcome in outcomes.items():
        if outcome == OPEN:
            opening = describe_opening(each, f"namespace {place.namespace}")
            context.observe(Note(f"{opening} too, because {_explain_opening(context, dc, place)}", dc.name))
    if UNKNOWN in outcomes.values():
        reason = reason or NO_CONTROL
        context.observe(Note(f"can't test whether the cluster enforces NetworkPolicies: {reason}", dc.name))


def _explain_opening(context: Context, dc: Datacenter, place: Place) -> str:
    if fault := find_policy_fault(context, place, read_policy(context, place)):
        return f"{fault}. Restore it: {RESTORE_POLICY}"
    return (
        "the cluster doesn't enforce NetworkPolicies, or another policy allows it. List the policies: "
        f"{kubectl(dc.context, place.namespace)} get networkpolicies"
    )


@dataclass(frozen=True)
class Connections:
    """The probes that have run, and those that have connected, by namespace and name."""

    tried: Collection[tuple[str, str]] = ()
    connected: Collection[tuple[str, str]] = ()

    def evaluate(self, place: Place, name: str = CLOSED) -> str:
        """Return the outcome for one port."""
        if (place.namespace, name) in self.connected:
            return OPEN
        is_proven = (place.namespace, name) in self.tried and (place.namespace, PROXY) in self.connected
        return ISOLATED if is_proven else UNKNOWN


def _test(
    context: Context, dc: Datacenter, imports: Sequence[tuple[Place, Exposure]]
) -> tuple[dict[tuple[Place, Exposure], str], str]:
    """Return the outcomes in one datacenter, and the reason if its mesh probe can't run."""
    ports = {}
    for place, exposure in imports:
        parts = exposure.split()
        if parts and parts[0].ports:
            ports[place, exposure.name] = min(parts[0].ports, key=lambda port: port.protocol == "tcp")
    found, reason = _connect(context, dc, {place for place, _ in imports}, ports)

    def evaluate(place: Place, exposure: Exposure) -> str:
        if found.evaluate(place) == OPEN:
            return OPEN
        outcome = found.evaluate(place, exposure.name)
        if outcome == OPEN and probe_policy.list_ports(exposure, probe_grants.read_keys(context, place)):
            return ALLOWED  # a schedule has admitted the mesh probe
        return ALLOWED if outcome == OPEN and _admits_probe(context, dc, exposure) else outcome

    return {each: evaluate(*each) for each in imports}, reason


def _connect(
    context: Context, dc: Datacenter, places: Collection[Place], ports: Mapping[tuple[Place, str], ExposedPort]
) -> tuple[Connections, str]:
    """Connect to the open, the closed and these imported ports of proxies. Also return why the probes can't run."""
    pods = {place: _find_proxy_address(context, place) for place in places}
    targets = {(place, PROXY): MESH_PORT for place in pods}
    targets |= {(place, CLOSED): ALIVE_PORT for place in pods}
    targets |= {key: port.proxy_port for key, port in ports.items()}
    # Only a connection to a TCP port reaches the application, so only such a probe must listen for a greeting.
    listening = {key for key, port in ports.items() if port.protocol == "tcp"}
    probes = tuple(
        Probe(
            id=f"{place}/{name}",
            series=Series(
                source=dc.name,
                destination=place.namespace,
                service=name,
                probe="tcp" if (place, name) in listening else NETWORK,
            ),
            target=TcpTarget(pods[place], port),
            interval_s=INTERVAL_S,
            timeout_s=CONNECT_S,
        )
        for (place, name), port in targets.items()
        if pods[place]
    )
    if not probes:
        return Connections(), "no proxy is ready"
    length = agent_runs.RunLength(count=ATTEMPTS, may_repeat=False)
    windows, missing = agent_runs.collect_windows(context, agent_runs.ProbePlan({dc.name: probes}), length)
    tried = {(each.series.destination, each.series.service) for each in windows if each.sent}
    connected = {(each.series.destination, each.series.service) for each in windows if CONNECTED & {*each.reasons}}
    return Connections(tried, connected), missing.get(dc.name, "")


def _find_proxy_address(context: Context, place: Place) -> str:
    pods = context.kube[place.datacenter].list("Pod", place.namespace, selector=proxy_names.SELECTOR)
    return next(iter(_list_addresses(pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))), "")


def _list_addresses(pods: Iterable[Manifest]) -> list[str]:
    return [address for pod in pods if is_ready(pod) and (address := get_value(pod, "status.podIP"))]


def _admits_probe(context: Context, dc: Datacenter, exposure: Exposure) -> bool:
    """Return whether the exposure allows Consul's namespace, or a range with the address of one of its pods."""
    if dc.namespace in exposure.allowed:
        return True
    addresses = _list_addresses(context.kube[dc.name].list("Pod", dc.namespace)) if exposure.allowed_ranges else ()
    networks = [ipaddress.ip_network(cidr) for cidr in exposure.allowed_ranges]
    return any(ipaddress.ip_address(address) in network for address in addresses for network in networks)


def _store(context: Context, place: Place, outcomes: Mapping[str, str]) -> None:
    before = read(context, place)
    called = {each.name for each in context.federation.all_exposures if place in each.callers}
    after = {name: each for name, each in {**before, **outcomes}.items() if name in called}
    if after != before:
        change = {"metadata": {"annotations": {ANNOTATION: json.dumps(after, sort_keys=True)}}}
        with suppress(NotFoundError):  # check reports a missing outcome
            context.kube[place.datacenter].patch(Ref("NetworkPolicy", PROXY, place.namespace), change)
