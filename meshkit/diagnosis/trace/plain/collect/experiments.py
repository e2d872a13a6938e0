"""Repeat the request, and change one thing at a time to set causes apart.

A round has repetitions, direct requests to each endpoint, and the variations that the results so far call for.
After a failure, the destination's sockets are read around a round. Servers that count connections and paths through
a NAT get only a few requests, so that the trace causes no failure itself.

A path that works can still lead to the wrong server, if the hosts file or a search domain hides the name's address.
It can also drop idle connections. If the source pod's environment names an HTTP proxy, the request goes there first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace
from http import HTTPStatus
from itertools import cycle, islice
from typing import Any, NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import is_address
from meshkit.base.model.thresholds import is_lossy
from meshkit.base.protocols.header_fields import override
from meshkit.base.protocols.urls import OVER_HTTP, OVER_HTTP2
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_failing
from meshkit.diagnosis.trace.plain.collect import first_request, source_access
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.first_request import TWINS
from meshkit.diagnosis.trace.plain.collect.path_survey import Survey
from meshkit.diagnosis.trace.plain.collect.pod_inspection import Inspector
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Variation
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import CERTIFICATE_CODES, find_causes
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
    CLOSED,
    RESET,
    TIMEOUT,
    Attempt,
    Burst,
    Lookup,
    Question,
    Request,
    Task,
    Traceroute,
)
from meshkit.diagnosis.trace.plain.request_headers import remove_credentials
from meshkit.diagnosis.trace.plain.service_meshes import get_application

REPEATS = 30
FAILED_REPEATS = 12
NAT_REPEATS = 8
"""A NAT may give a node only 64 ports for one destination, and hold each for two minutes."""

MIN_REPEATS = 2
LOOKUPS = 10
MAX_ENDPOINTS = 32
MIN_PAUSE_S = 0.03
MAX_PAUSE_S = 0.5
REPEAT_S = 1.5
OVERLAP_S = 0.15
REPEATED_CONNECT_S = 2.2
"""Enough for one retransmission. The first request has had the time for an error about an unused address."""

SMALL_BURST = 16
BURST_MARGIN_S = 0.1

REPEAT_BYTES = 32 << 10
ENDPOINT_SAMPLES = 80

# If this share of requests fails at random, 8 requests in a row succeed in less than 2% of traces.
LOW_RATE_REQUESTS = 8
SETTLING_REQUESTS = 2
MIN_LIMITED_SHARE = 0.4


class Planned(NamedTuple):
    """A task, the function that stores its result, and the share of the round's pause that follows the task."""

    task: Task
    store: Callable[[Any], None]
    pause: float = 1.0


def measure(evidence: PlainEvidence, agent: Agent, inspector: Inspector) -> None:
    """Run all experiments that the result of the first request calls for."""
    if evidence.scheme == "udp" and evidence.addresses:
        why = "the trace sends no datagrams, because the server may store them and needn't reply"
        evidence.unavailable["the network and the application"] = why
        inspector.read_sockets()
    if not (request := evidence.request):
        return
    if evidence.risk:
        _measure_sparingly(evidence, agent, inspector, request)
    else:
        _measure_repeatedly(evidence, agent, inspector, request)
    if evidence.works and evidence.needs_own_answer and not evidence.inside:
        inspector.ask_pods()
    if evidence.works:
        _measure_shadowing(evidence, agent, request)
        _measure_idle(evidence, agent, request)


def _measure_sparingly(evidence: PlainEvidence, agent: Agent, inspector: Inspector, request: Request) -> None:
    """Connect once to each other address and endpoint of a server that may count connections."""
    with inspector.around() if evidence.failures else nullcontext():
        repeat(evidence, agent, request)
    if evidence.protocol == "mysql" and not evidence.failures:
        # MySQL greets one client more than max_connections, because it may be an administrator.
        pair = [replace(request, hold_s=2 * OVERLAP_S), request]
        evidence.variations[Variation.SECOND] = agent.run(pair, [OVERLAP_S])[1:]
    if evidence.works:
        untested = "failures that come and go" + (", and --connections" if evidence.options.connections else "")
        evidence.unavailable[untested] = f"the trace doesn't repeat connections: {evidence.risk}"


def _measure_repeatedly(evidence: PlainEvidence, agent: Agent, inspector: Inspector, request: Request) -> None:
    if not evidence.failures:
        repeat(evidence, agent, request)
    has_stalled = any(each.error == TIMEOUT for each in evidence.variations.get(Variation.LARGE, ()))
    if (
        has_stalled
        or evidence.odd_statuses
        or any(not each.ok or each.syn_retransmits for each in evidence.all_attempts)
    ):
        with inspector.around():
            repeat(evidence, agent, request)
            _hold_connections(evidence, agent, request)
        _slow_down(evidence, agent, request)
        _sample_endpoints(evidence, agent, request)
    elif evidence.options.connections:
        with inspector.around():
            _hold_connections(evidence, agent, request)
    elif 0 < len(evidence.slow) < MIN_SAMPLES:
        repeat(evidence, agent, request)


def _slow_down(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Test whether the trace's own rate causes the failures. The rate limits of nginx respond with status 503."""
    attempts = evidence.attempts
    failures = evidence.failures
    is_limited = all(each.status == HTTPStatus.SERVICE_UNAVAILABLE for each in failures)
    is_frequent = len(failures) >= MIN_LIMITED_SHARE * len(attempts)
    if attempts[0].ok and is_limited and is_frequent and not find_failing(evidence):
        count = SETTLING_REQUESTS + LOW_RATE_REQUESTS
        request = replace(request, address=failures[0].address, max_bytes=REPEAT_BYTES)
        results = agent.run([request] * count, [MAX_PAUSE_S] * (count - 1))
        evidence.variations[Variation.LOW_RATE] = results[SETTLING_REQUESTS:]


def _sample_endpoints(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Send more requests to each endpoint, to find one that fails only sometimes."""
    is_unclear = evidence.works and evidence.failures and not find_failing(evidence) and not evidence.needs_nat_ports
    if is_unclear and len(evidence.direct) > 1 and not evidence.slow and Variation.LOW_RATE not in evidence.variations:
        endpoints = list(evidence.direct) * (ENDPOINT_SAMPLES // len(evidence.direct))
        requests = [
            replace(request, address=each.address, port=each.port, max_bytes=REPEAT_BYTES) for each in endpoints
        ]
        for endpoint, result in zip(endpoints, agent.run(requests, [MIN_PAUSE_S] * len(requests)), strict=True):
            evidence.direct[endpoint].append(result)


def _hold_connections(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Look for a limit of open connections, on request or to tell such a limit from packet loss."""
    lost = sum(bool(each.syn_retransmits or each.stage == "connect") for each in evidence.attempts)
    is_suspected = is_lossy(lost, len(evidence.attempts)) and evidence.is_remote and len(evidence.addresses) == 1
    count = evidence.options.connections or (SMALL_BURST if is_suspected else 0)
    if evidence.works and count and evidence.transport == "TCP" and not evidence.risk:
        round_trip_s = min(each.connect_s for each in evidence.attempts if each.connect_s)
        burst = Burst(request.address, request.port, count, 2 * round_trip_s + BURST_MARGIN_S)
        evidence.plateau = agent.run([burst])[0]


def repeat(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Run one round. A slow application gets fewer requests, and more time in case it handles one at a time."""
    fastest_s = min((each.wait_s for each in evidence.attempts if each.response_s), default=0)
    pause_s = min(max(fastest_s, MIN_PAUSE_S), MAX_PAUSE_S)
    wanted = REPEATS if evidence.works else FAILED_REPEATS
    count = max(min(NAT_REPEATS if evidence.needs_nat_ports else wanted, int(REPEAT_S / pause_s)), MIN_REPEATS)
    failure = evidence.failure
    if evidence.always_fails("connect"):
        request = replace(
            request, listen_s=first_request.LISTEN_S
        )  # no connection has shown yet whether the server greets
    if not failure:
        request = replace(request, timeout_s=request.timeout_s + 2 * count * max(fastest_s - pause_s, 0))
    elif not evidence.works and failure.error == TIMEOUT and failure.stage != "connect":
        request = replace(request, timeout_s=request.timeout_s / 2)  # the first request has had the whole time
    elif evidence.always_fails("connect", TIMEOUT):
        request = replace(request, connect_timeout_s=REPEATED_CONNECT_S)
    if not failure or failure.stage != "body":
        request = replace(request, max_bytes=REPEAT_BYTES)
    plan = list(_plan_repeats(evidence, request, count))
    for variation, varied in vary(evidence, agent, request):
        plan.append(Planned(varied, evidence.variations.setdefault(variation, []).append))
    if evidence.always_fails("connect") and not evidence.mesh and evidence.transport == "TCP":
        # It starts first, because routers limit their rate of ICMP errors.
        traceroute = Traceroute(request.address, request.port)
        plan.insert(0, Planned(traceroute, lambda found: setattr(evidence, "routers", found.addresses), 0))
    results = agent.run([each.task for each in plan], [each.pause * pause_s for each in plan])
    for each, result in zip(plan, results, strict=True):
        each.store(result)


def _plan_repeats(evidence: PlainEvidence, request: Request, count: int) -> Iterator[Planned]:
    addresses = [request.address] if request.is_proxied else evidence.addresses
    if len(evidence.lookups) in range(1, LOOKUPS):
        yield from [Planned(Question(evidence.target.host), evidence.lookups.append, 0)] * LOOKUPS
    is_sparing = evidence.risk and not evidence.always_fails("connect")
    count = MIN_SAMPLES if evidence.risk else count
    repeated = addresses[1:] if is_sparing else islice(cycle(addresses), max(count, len(addresses)))
    for address in repeated:
        yield Planned(replace(request, address=address), evidence.attempts.append)
    backend = evidence.first.backend
    # A sidecar treats requests to pod addresses differently, so their results would mislead.
    if (
        backend
        and backend.service
        and not evidence.mesh
        and (not evidence.is_remote or backend.entrance == "pod address")
    ):
        endpoints = backend.ready[:MAX_ENDPOINTS]
        rounds = MIN_SAMPLES if (evidence.failures or evidence.odd_statuses) and not evidence.risk else 1
        if is_sparing and len(endpoints) == 1:
            rounds = 0
        for each in endpoints * rounds:
            direct = replace(request, address=each.address, port=each.port)
            yield Planned(direct, evidence.direct.setdefault(each, []).append, 1 / len(endpoints))
        if len(backend.ready) > MAX_ENDPOINTS:
            evidence.unavailable["some endpoints"] = f"the trace tried {MAX_ENDPOINTS} of {len(backend.ready)}"


# A header that fills two packets, and a segment that fits the smallest MTU of IPv4.
PADDING = 3000
SMALL_SEGMENT = 500
HOST_ERRORS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.MISDIRECTED_REQUEST)
"""The statuses with which servers reject unknown host names."""


def vary(evidence: PlainEvidence, agent: Agent, request: Request) -> Iterator[tuple[Variation, Request]]:
    """Yield the variations that the results so far call for."""
    failure = evidence.failure
    large = replace(request, padding=PADDING)
    if evidence.risk and not evidence.always_fails("connect"):
        return
    if any(each.certificate for each in evidence.attempts):
        yield Variation.VERIFIED, replace(request, verify=True)
    if evidence.protocol in OVER_HTTP and not evidence.always_fails("connect"):
        if failure or Variation.LARGE in evidence.variations:
            yield from [(Variation.SMALL_PACKETS, replace(large, segment_size=SMALL_SEGMENT))] * 2
        if not failure and Variation.LARGE in evidence.variations:
            large = replace(large, timeout_s=large.timeout_s / 2)  # the first large request has had the whole time
        yield Variation.LARGE, large
    if evidence.backend and not evidence.has_proxy and all(a.ok and a.status in HOST_ERRORS for a in evidence.attempts):
        headers = override(remove_credentials(request.headers), [("Host", "localhost")])
        yield Variation.OTHER_HOST, replace(request, headers=headers)
    is_rejected = all(each.status == 400 for each in evidence.attempts)  # noqa: PLR2004 - HTTP status
    if not evidence.works or is_rejected:
        yield from _vary_failure(evidence, request, failure or evidence.attempts[0])
    if not evidence.works:
        yield from _vary_address(evidence, agent, request)


def _vary_address(evidence: PlainEvidence, agent: Agent, request: Request) -> Iterator[tuple[Variation, Request]]:
    """Yield a request to the address that the hosts file or a search domain hides, if there is one."""
    if evidence.lookups and not (first := evidence.lookups[0]).error:
        name = evidence.target.host if first.from_hosts else f"{evidence.target.host.rstrip('.')}."
        if first.from_hosts or ("." in evidence.target.host and ".svc" not in name and f"{first.names[-1]}." != name):
            others = set(agent.resolve(Question(name, use_hosts=False)).addresses) - set(first.addresses)
            if others:
                yield (
                    Variation.OTHER_ADDRESS,
                    replace(request, address=min(others), headers=remove_credentials(request.headers)),
                )


def _vary_failure(evidence: PlainEvidence, request: Request, failure: Attempt) -> Iterator[tuple[Variation, Request]]:
    if failure.stage == "connect":
        backend = evidence.first.backend
        known = [each["port"] for each in backend.spec.get("ports", ())][:3] if backend else []
        if evidence.is_remote and evidence.transport == "TCP":
            for port in sorted({*known, 80, 443} - {request.port}):
                yield Variation.OTHER_PORT, Request(request.address, port)
    elif request.scheme in TWINS and failure.status in (0, 400) and not failure.reply and failure.protocol != "redis":
        yield (
            Variation.OTHER_SCHEME,
            replace(request, scheme=TWINS[request.scheme], headers=remove_credentials(request.headers)),
        )
        yield from [(Variation.PROXY_PROTOCOL, replace(request, proxy_protocol=True))] * 2
        if failure.stage == "tls":
            yield from [(Variation.NO_SERVER_NAME, replace(request, host=""))] * 2


def _measure_shadowing(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Find the name's own address. Send a request there only if the answers so far are of no use to clients."""
    if _has_invalid_certificate(evidence):
        verified = replace(request, verify=True)
        for variation, varied in _vary_address(evidence, agent, verified):
            evidence.variations[variation] = agent.run([varied])
    elif not _is_intended_server(evidence):
        for variation, varied in _vary_address(evidence, agent, request):
            evidence.hidden_address = varied.address
            if all(each.status >= HTTPStatus.BAD_REQUEST and not each.needs_login for each in evidence.attempts):
                results = agent.run([varied])
                if results[0].is_success:
                    evidence.variations[variation] = results


def _has_invalid_certificate(evidence: PlainEvidence) -> bool:
    return any(each.certificate for each in evidence.attempts) and any(
        each.code in CERTIFICATE_CODES and each.severity == "error" for each in find_causes(evidence)
    )


def _is_intended_server(evidence: PlainEvidence) -> bool:
    """Return whether a certificate proves the name, or the name is a Service's, such as web.shop."""
    is_service = any(".svc." in name for each in evidence.lookups if not each.from_hosts for name in each.names[-1:])
    return is_service or evidence.is_loopback or evidence.works_with(Variation.VERIFIED)


IDLE_PAUSE_S = 0.5


def _measure_idle(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Add the results of two idle connections, or the reason why they show nothing."""
    untested = " and large packets" if evidence.options.idle_s else ", large packets and idle connections"
    if evidence.tested == "connection":
        evidence.unavailable[f"response{untested}"] = "the trace only opened TCP connections"
    elif evidence.protocol not in OVER_HTTP:
        evidence.unavailable[f"login{untested}"] = "the trace sends only the first message"
    if evidence.options.idle_s:
        evidence.idle_obstacle = _find_idle_obstacle(evidence) or _run_idle(evidence, agent, request)


def _find_idle_obstacle(evidence: PlainEvidence) -> str:
    return "UDP has no connections" if evidence.transport == "UDP" else evidence.risk


def _run_idle(evidence: PlainEvidence, agent: Agent, request: Request) -> str:
    """Return why the results show nothing, or an empty string. HTTP clients expect servers to close connections."""
    idle = replace(request, idle_s=evidence.options.idle_s)
    results = agent.run([idle, idle], [IDLE_PAUSE_S])
    # nginx can reset a connection on which no request arrives.
    endings = (CLOSED, RESET) if evidence.protocol in OVER_HTTP2 else (CLOSED,)
    if all(each.error in endings and each.idle_limit_s for each in results):
        return f"the server or a proxy closed the unused connection after {results[0].idle_limit_s:.0f} s"
    evidence.variations[Variation.IDLE] = results
    return "" if any(each.ok for each in results) else f"the connections failed ({results[0]})"


PROXY_REFUSALS = (HTTPStatus.FORBIDDEN, HTTPStatus.PROXY_AUTHENTICATION_REQUIRED)


def try_proxy(evidence: PlainEvidence, home: Objects, agent: Agent) -> bool:
    """Send the request through the pod's HTTP proxy, if it has one. Return whether that succeeded."""
    evidence.scheme = first_request.choose_scheme(evidence)
    if evidence.protocol != "http":
        return False
    environment = source_access.read_environment(home, evidence.pod)
    try:
        proxy = source_access.find_proxy(environment, evidence.target, evidence.scheme)
    except MeshkitError as error:
        proxy = None
        evidence.unavailable["the pod's proxy"] = error.text
    if not proxy:
        return False
    evidence.proxy = f"{proxy.host}:{proxy.port}"
    evidence.no_proxy = _add_exception(evidence, environment)
    lookup = Lookup([proxy.host]) if is_address(proxy.host) else agent.resolve(Question(proxy.host))
    if lookup.error:
        evidence.proxied = Attempt(proxy.host, error=f"can't resolve {proxy.host}: {lookup.error}")
        return False
    request = first_request.create_request(evidence, lookup.addresses[0])
    request = replace(request, port=proxy.port, is_proxied=True, proxy_login=proxy.login)
    if not (attempt := agent.send(request)).ok or attempt.status in PROXY_REFUSALS:
        evidence.proxied = attempt
        evidence.attempts = []
        return False
    evidence.attempts.append(attempt)
    evidence.first = replace(evidence.first, backend=None)
    evidence.request = request
    evidence.unavailable["the path behind the proxy"] = f"proxy {evidence.proxy} resolves the name and connects"
    repeat(evidence, agent, request)
    _measure_idle(evidence, agent, request)
    return True


def _add_exception(evidence: PlainEvidence, environment: Mapping[str, str]) -> list[str]:
    """Return the new values of the variables. A value from a Secret must not be printed."""
    variables = get_application(evidence.pod).get("env") or ()
    if any(each["name"].lower() == "no_proxy" and "valueFrom" in each for each in variables):
        return []
    names = [name for name in ("no_proxy", "NO_PROXY") if name in environment] or ["NO_PROXY"]
    return [f"{name}={','.join(filter(None, (environment.get(name), evidence.target.host)))}" for name in names]


def find_denied_proxy(evidence: PlainEvidence, clusters: list[Objects]) -> PlainEvidence | None:
    """Return the evidence of the path to the pod's HTTP proxy, if a NetworkPolicy blocks that path."""
    attempt = evidence.proxied
    if not attempt or evidence.works or (attempt.stage, attempt.error) != ("connect", TIMEOUT):
        return None
    target = Target(attempt.address, int(evidence.proxy.rpartition(":")[2]), "tcp")
    found = PlainEvidence(
        title=evidence.title,
        context=evidence.context,
        pod=evidence.pod,
        target=target,
        options=evidence.options,
        via=evidence.via,
    )
    found.start_s = evidence.start_s
    found.proxy = evidence.proxy
    found.scheme = target.scheme
    found.addresses = [attempt.address]
    found.attempts = [attempt]
    found.unavailable = evidence.unavailable | {"the path behind the proxy": "the hops lead only to the proxy"}
    Survey(found, clusters, None).read_path(None)
    return found if "denied" in (found.first.egress.verdict, found.first.ingress.verdict) else None
