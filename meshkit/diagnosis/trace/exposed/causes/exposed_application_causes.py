"""Detect problems between the destination's proxies and the exposed application.

The proxies report whether the application has ready pods, and which pods they avoid. A trace adds its request through
the whole path, and connections and requests from a serving proxy to each pod. These show which pods fail, and
whether a delay is in the application or before it.

Only traces collect the evidence for ``DEGRADATION``: slow phases, recent restarts and conflicting exports.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.exposure import is_controller
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import SLOW_STEP_S
from meshkit.diagnosis.trace.common.application_hop import describe_shared
from meshkit.diagnosis.trace.common.pod_history import MEMORY_KILL, PathRestart, list_restarts
from meshkit.diagnosis.trace.common.shared_evidence import SERVER_ERROR, list_manifests
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.exposed.causes.import_causes import HEAL
from meshkit.diagnosis.trace.exposed.causes.proxy_causes import APPLICATION_LOGS, LOGS
from meshkit.diagnosis.trace.exposed.causes.symptom_causes import POD_DIFFERS
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, TIMED_OUT, ExposedEvidence
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.differing_pods import summarize
from meshkit.services.expose.pod.proxy_names import NO_HOST, NO_KEYS, NO_PODS, READY, REFUSAL, REFUSED, SERVICE_LABEL
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.status_page import DifferingPod, describe_difference
from meshkit.services.expose.requests import unusual_answers

RESET = "destination upstream_reset_before_response_started"
READ_LOGS = f"read the application's log: {APPLICATION_LOGS}"
READ_HOST_LOG = "read the application's log on its host"
REPAIR_ENDPOINT = "repair the server at this address. List the endpoints: {kubectl} describe service {service}"

FAILURES = Causes[ExposedEvidence]("service")


def _find_failures(evidence: ExposedEvidence) -> dict[str, str]:
    """Return why connections to the application fail, by address.

    Without test connections, use the request, or else the proxies' own tests. These also count if they have
    caused a failover, because the test connections come from only one proxy.
    """
    if evidence.connections and not (evidence.is_accepting and evidence.is_elsewhere):
        return {at: why for at, why in evidence.connections.items() if why != CONNECTED and not why.startswith(REFUSAL)}
    path = evidence.path
    reasons = [each["failure"] for each in evidence.reports]
    if evidence.answer and evidence.receivers == [path.server.datacenter]:
        words = {"Connection_refused": REFUSED, "connection_timeout": TIMED_OUT}
        reasons = [reason for word, reason in words.items() if _is_reset(evidence, word)]
    reason = next((each for each in reasons if each), "")
    return {f"{path.host or path.exposure.service}:{path.port.port}": reason} if reason else {}


def _report_failures(evidence: ExposedEvidence, *, is_refused: bool) -> Problems:
    path = evidence.path
    failures = {at: why for at, why in _find_failures(evidence).items() if (why == REFUSED) == is_refused}
    found = [f"{at} ({why})" for at, why in failures.items()]
    if not (found or is_refused or evidence.connections) and NO_HOST in evidence.states:
        found = [f"{path.host}:{path.port.port}"]
    if found:
        text = f"the proxies in {path.server} can't connect to {', '.join(found)}"
        if evidence.is_elsewhere:
            text += f"; callers use {' and '.join(evidence.receivers)}"
        fix = _get_host_fix(next(iter(failures.values()), "")) if path.host else ""
        if path.exposure.is_shared and not is_refused:
            fix = f"let NetworkPolicies admit namespace {path.server.namespace}: {{kubectl}} describe networkpolicies"
        yield Problem(text + evidence.describe_affected(failures, evidence.connections), fix=fix)


def _get_host_fix(failure: str) -> str:
    if failure == REFUSED:
        return "let the host accept connections on this port"
    if failure == TIMED_OUT:
        return "let the firewalls in front of the host admit the cluster"
    if "name" in failure.lower():  # the errors of getaddrinfo(3)
        return "correct the host's name, so that the cluster's DNS resolves it"
    return "check the host's name and port, and that its firewall admits the cluster"


def _is_reset(evidence: ExposedEvidence, reason: str) -> bool:
    return not evidence.is_elsewhere and evidence.error.startswith(RESET) and reason in evidence.error


def _has_some_failing_pods(evidence: ExposedEvidence) -> bool:
    return evidence.succeeded and 0 < len(evidence.failed_directly) < len(evidence.direct)


def _has_timed_out(answer: Json) -> bool:
    return TIMED_OUT in answer["error"]


def _has_closed(answer: Json) -> bool:
    return not answer["status"] and not _has_timed_out(answer)


def _describe_application(evidence: ExposedEvidence) -> str:
    path = evidence.path
    return f"{path.host or path.exposure.service} in {' or '.join(evidence.receivers) or path.server.datacenter}"


def _create_detection(evidence: ExposedEvidence, text: str) -> Problem:
    fix = READ_HOST_LOG if evidence.path.host else ""
    affected = evidence.describe_affected(evidence.failed_directly, evidence.direct)
    return Problem(f"{_describe_application(evidence)} {text}{affected}", fix=fix)


@FAILURES.add(
    "jwt_keys_missing",
    "the proxies have no keys to verify JWTs",
    hop="destination sidecar",
    symptom="all requests are rejected, or go to another datacenter",
    evidence="the destination's proxies report that they could not read the issuer's keys",
    fix=f"check that the cluster reaches the issuer, or pass the keys with --jwt-keys. Read the error: {LOGS}",
)
def _detect_no_keys(evidence: ExposedEvidence) -> Problems:
    if NO_KEYS in evidence.states and (jwt := evidence.path.exposure.jwt):
        yield Problem(f"the proxies in {evidence.path.server} can't read the keys of {jwt.issuer}")


@FAILURES.add(
    "application_no_pods",
    "the exposed Service has no ready pods",
    symptom="requests get HTTP status 503, or go to another datacenter",
    evidence="the Service's EndpointSlices have no ready address for the port",
    fix="start the pods, or correct the Service's selector: {kubectl} get services,pods -o wide --show-labels",
)
def _detect_no_pods(evidence: ExposedEvidence) -> Problems:
    side = evidence.destination
    name = evidence.path.exposure.service
    exposure = evidence.path.exposure
    if exposure.member and exposure.name in side.members:
        yield from _detect_unready_member(evidence, side.members[exposure.name])
    elif NO_PODS not in evidence.states:
        return
    elif is_controller(exposure):
        text = f"the controller in {side.place.datacenter} is not ready, so its cluster follows no changes of exports"
        yield Problem(text, fix=f"read its log ({{kubectl}} logs deployment/{name}), or restore it: {{restore}}")
    elif exposure.is_shared and exposure.member:
        yield Problem(f"member {exposure.pod_hostname} of Service {name} in {evidence.path.home} is not ready")
    elif exposure.is_shared and evidence.service and not get_value(evidence.service, "spec.selector"):
        yield _describe_missing_endpoints(evidence)
    elif side.error or exposure.is_shared:  # an export follows the other changes of its Service
        fix = "find out why: {trace}" if exposure.is_shared and not evidence.answer else ""
        yield Problem(f"Service {name} in {evidence.path.home} has no ready pods", fix=fix)
    elif name not in side.services:
        fix = "apply the Service's manifest or chart again. List the remaining Services with: {kubectl} get services"
        yield Problem(f"{side.place} has no Service {name}", fix=HEAL if exposure.release else fix)
    elif all(each.get("name", "") != evidence.path.port.name for each in side.services[name]["spec"].get("ports", ())):
        number = evidence.path.port.port
        text = f"port {number} of Service {name} in {side.place} was renamed or removed"
        is_renamed = any(each["port"] == number for each in side.services[name]["spec"].get("ports", ()))
        restore = "add the port to the Service again: {kubectl} describe service {service}"
        yield Problem(text, fix="read the Service's ports again: {expose}" if is_renamed else restore)
    else:
        yield Problem(f"Service {name} in {side.place} has no ready pods")


def _describe_missing_endpoints(evidence: ExposedEvidence) -> Problem:
    path = evidence.path
    text = f"Service {path.exposure.service} in {path.home} has no selector, and no ready endpoint for its port"
    fix = (
        "give an EndpointSlice a ready address, and the same port names as the Service: "
        f"{{kubectl}} describe endpointslices -l {SERVICE_LABEL}={{service}}"
    )
    return Problem(f"{text} {path.port.name or path.port.port}", fix=fix)


def _detect_unready_member(evidence: ExposedEvidence, problems: Mapping[str, str]) -> Problems:
    exposure = evidence.path.exposure
    problem = problems.get(exposure.member)  # None if it was scaled away
    if problem or (problem is not None and NO_PODS in evidence.states):
        text = f"member {exposure.member} of Service {exposure.service} in {evidence.path.server}"
        fix = "start its pod"
        if not evidence.publishes_unready:
            fix += "; if it waits for other members, set publishNotReadyAddresses in the Service"
        yield Problem(f"{text}: {problem or NO_PODS}", fix=f"{fix}: {{kubectl}} get statefulsets,pods")


@FAILURES.add(
    "application_refuses",
    "connections to the exposed application are refused",
    symptom="calls go to another datacenter; without one, requests get HTTP status 503 and TCP connections are reset",
    evidence="a connection from the destination's proxy to the application is refused",
    fix="check that the pods listen on the target port at 0.0.0.0, and that no NetworkPolicy rejects the proxies: "
    "{kubectl} describe service {service}",
)
def _detect_refused(evidence: ExposedEvidence) -> Problems:
    exposure = evidence.path.exposure
    if not evidence.destination.members.get(exposure.name, {}).get(exposure.member):  # application_no_pods reports it
        yield from _report_failures(evidence, is_refused=True)


@FAILURES.add(
    "application_rejects_proxy",
    "the exposed application refuses the proxy with an error of its own",
    symptom="connections open, but clients get an error such as MySQL's 1129 or 1130",
    evidence="the server's greeting on a test connection is an error",
    fix=f"follow the server's error. All callers share the addresses of the proxies. For more, {READ_LOGS}",
)
def _detect_rejection(evidence: ExposedEvidence) -> Problems:
    fix = "follow the server's error. All callers share the addresses of the proxies" if evidence.path.host else ""
    refusals = [(at, why.removeprefix(REFUSAL)) for at, why in evidence.connections.items() if why.startswith(REFUSAL)]
    if evidence.refusal:
        refusals.insert(0, (_describe_application(evidence), evidence.refusal))
    if refusals:
        server, error = refusals[0]
        yield Problem(f"{server} refused the proxy: {error}", fix=fix)


@FAILURES.add(
    "application_unreachable",
    "the proxies can't reach the exposed application",
    symptom="calls go to another datacenter; without one, requests hang and then get HTTP status 503",
    evidence="a connection from the destination's proxy times out, has no route, or its host name doesn't resolve",
    fix="check that NetworkPolicies admit pods with the label meshkit.dev/proxy=true: "
    "{kubectl} describe networkpolicies",
)
def _detect_unreachable(evidence: ExposedEvidence) -> Problems:
    return _report_failures(evidence, is_refused=False)


@FAILURES.add(
    "application_protocol",
    "the application doesn't use the protocol of its exposure",
    symptom="requests get HTTP status 502",
    evidence="the destination's proxy reports a protocol error",
    fix="change the protocol: {expose} --protocol {port}={protocol}",
)
def _detect_protocol(evidence: ExposedEvidence) -> Problems:
    port = evidence.path.port
    if _is_reset(evidence, "protocol_error"):
        if not evidence.path.exposure.jwt:
            other = "tcp"
        elif port.protocol == "http":
            other = "http2"
        else:
            other = "http"
        text = f"the response of {_describe_application(evidence)} on port {port.port} is not valid {port.protocol}"
        fix = (
            "correct the port's appProtocol: {kubectl} edit service {service}"
            if evidence.path.exposure.is_shared
            else ""
        )
        yield Problem(text, fix=fix, names={"port": str(port.port), "protocol": other})


@FAILURES.add(
    "application_closes",
    "the exposed application closes connections without a response",
    symptom="requests get HTTP status 503, because the application crashes or expects another protocol, such as TLS",
    evidence="the destination's proxy reports that the connection ended before the response",
    fix=READ_LOGS,
    examines="application",
)
def _detect_closed(evidence: ExposedEvidence) -> Problems:
    if _is_reset(evidence, "connection_termination"):
        protocol = evidence.path.port.protocol
        yield _create_detection(evidence, f"closed the connection after a request with the protocol {protocol}")
    elif _has_some_failing_pods(evidence) and any(map(_has_closed, evidence.failed_directly.values())):
        yield _create_detection(evidence, "sent no valid response")


@FAILURES.add(
    "application_slow",
    "the exposed application doesn't respond in time",
    symptom="requests hang",
    evidence="the request times out, although the proxies reach each other and the application accepts connections",
    fix=READ_LOGS,
    severity="suspected",
    examines="application",
)
def _detect_slow(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    is_open = evidence.entrance == CONNECTED and evidence.states == {READY} and evidence.is_accepting
    is_request = path.port.protocol != "tcp" and evidence.receivers == [path.server.datacenter]
    if evidence.answer and evidence.error == f"client {TIMED_OUT}" and is_open and is_request:
        text = f"accepts connections, but no response arrived within {evidence.answer['seconds']:.0f} s"
        yield _create_detection(evidence, text)
    elif _has_some_failing_pods(evidence) and all(map(_has_timed_out, evidence.failed_directly.values())):
        yield _create_detection(evidence, "accepts connections, but doesn't answer")


@FAILURES.add(
    "application_errors",
    "the exposed application returns server errors",
    symptom="requests get an HTTP status of 500 or more",
    evidence="the response comes from the application, and not from a proxy",
    fix=READ_LOGS,
    examines="application",
)
def _detect_errors(evidence: ExposedEvidence) -> Problems:
    answer = evidence.answer
    failed = evidence.failed_directly
    if answer and not evidence.error and not evidence.is_elsewhere and answer["status"] >= SERVER_ERROR:
        yield _create_detection(evidence, f"returned HTTP status {answer['status']}")
    elif _has_some_failing_pods(evidence):
        if status := max(each["status"] for each in failed.values()):
            yield _create_detection(evidence, f"returned HTTP status {status}")
    elif (
        evidence.succeeded
        and len(evidence.receivers) > 1
        and (statuses := {each["status"] for each in failed.values()} - {0})
    ):
        path = evidence.path  # another datacenter has answered the trace's request
        text = f"{path.host or path.exposure.service} in {path.server.datacenter} returned HTTP status {max(statuses)}"
        yield Problem(text, fix=READ_HOST_LOG if path.host else "")


@FAILURES.add(
    "application_pod_avoided",
    "the proxies avoid a ready pod of the exposed application",
    symptom="the other pods carry its load, and the few requests that try the pod again can fail",
    evidence="a serving proxy reports that the pod fails or leaves unanswered clearly more requests than its siblings",
    fix="repair or delete the pod. The proxies use a repaired pod again within about 6 minutes. "
    f"First read its log: {APPLICATION_LOGS}",
    severity="warning",
    examines="application",
)
def _detect_avoided_pods(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    port = f"port {path.port.port} of Service {path.exposure.service} in {path.home}"
    for each in evidence.avoided:
        name = proxy_status.find_avoided_name(each, evidence.application.pods)
        text = f"on {port}, the proxies avoid {proxy_status.describe_avoided_pod(each, name)}"
        yield Problem(text, names={"application": name}, fix="" if name else REPAIR_ENDPOINT)


@FAILURES.add(
    POD_DIFFERS,
    "a pod of the exposed application rejects or redirects requests that other pods accept",
    symptom="a share of the requests gets a status such as 401 or 404, and the same request works at another attempt",
    evidence="the pod has far more of these answers than its siblings for the same kind of requests, "
    "or only that pod rejects the trace's request twice",
    fix="compare the pod's version, settings and Secrets with those of the other pods, and replace the outdated pod. "
    f"First read its log: {APPLICATION_LOGS}",
    severity="suspected",
    is_about_callers=True,
    examines="application",
)
def _detect_differing_pods(evidence: ExposedEvidence) -> Problems:
    reported = {each["address"]: each for each in evidence.differing}
    recorded = _summarize_unusual(evidence)
    tested = {at.rpartition(":")[0]: status for at, status in evidence.rejected_directly.items()}
    addresses = {*reported, *recorded, *tested}
    for address in sorted(addresses):
        if pod := reported.get(address) or recorded.get(address):
            is_breaking = pod["is_rejecting"] and not evidence.is_elsewhere
            problem = Problem(describe_difference(pod), severity=None if is_breaking else "warning")
        else:
            name = _find_pod_name(evidence, address)
            subject = f"pod {name}" if name else f"endpoint {address}"
            text = f"{subject} answered the trace's request twice with status {tested[address]}, unlike other pods"
            problem = Problem(text, severity="warning")  # callers may never send this request
        yield _add_pod(evidence, problem, address, addresses)


def _summarize_unusual(evidence: ExposedEvidence) -> dict[str, DifferingPod]:
    """Return the differing pods in the record by address. It has more requests than each single proxy."""
    found = {}
    for pod in evidence.application.pods:
        own = [each for each in evidence.recorded or () if each.pod == get_name(pod)]
        if unusual := [each for each in own if each.is_unusual]:
            address = get_value(pod, "status.podIP")
            answers = [unusual_answers.get_answer(each) for each in own]
            marked = [unusual_answers.get_answer(each) for each in unusual]
            found[address] = summarize(marked, answers, address=address, name=get_name(pod), now=answers[-1].at)
    return found


def _find_pod_name(evidence: ExposedEvidence, address: str) -> str:
    named = (each["name"] for each in evidence.differing if each["address"] == address)
    return next(named, "") or next(map(get_name, evidence.application.find_pods([f"{address}:"])), "")


def _add_pod(evidence: ExposedEvidence, problem: Problem, address: str, differing: Collection[str]) -> Problem:
    """Return a problem with its port, its pod, and what only the differing pods have."""
    path = evidence.path
    text = f"on port {path.port.port} of Service {path.exposure.service} in {path.home}, {problem.text}"
    pods = evidence.application.find_pods([f"{each}:" for each in differing])
    if shared := describe_shared(pods, [each for each in evidence.application.pods if each not in pods]):
        text += f"; {shared}"
    name = _find_pod_name(evidence, address)
    return replace(problem, text=text, names={"application": name}, fix="" if name else REPAIR_ENDPOINT)


SLOW = "exposure_slow"
OOM_KILL = "exposure_oom_kill"
RAISE_LIMIT = "raise the container's memory limit. Show the proxies' settings: meshkit expose proxies"
DEGRADATION = Causes[ExposedEvidence]("service")


def _is_elsewhere(_: ExposedEvidence, delay: Finding, other: Finding) -> bool:
    """Return whether another hop explains a delay that would otherwise be blamed on the proxies."""
    is_slow_hop = other.code == "requests_slow" or (other.hop in GATEWAY_HOPS and other.code != OOM_KILL)
    return delay.hop == "destination sidecar" and is_slow_hop


@DEGRADATION.add(
    SLOW,
    "a phase of the requests to an exposed Service is slow",
    symptom="requests succeed, but take over a second",
    evidence="two requests in a row are slow; the trace times the lookup, the connection and the application",
    fix=f"find the slow step within the application. Start with its log: {APPLICATION_LOGS}",
    severity="warning",
    explained_by=_is_elsewhere,
    examines="application",
)
def _detect_slow_phase(evidence: ExposedEvidence) -> Problems:
    answer = evidence.repeated or evidence.answer
    if not answer or not evidence.succeeded:
        return
    slow = evidence.slow_directly
    if slow:
        text = f"the application took {max(slow.values()):.1f} s to answer the proxy in {evidence.path.server}"
        fix = "find the slow step in the application's log on its host" if evidence.path.host else ""
        yield Problem(text + evidence.describe_affected(slow, evidence.direct), fix=fix)
    if not evidence.is_slow:
        return
    unit = "test connection" if evidence.path.port.protocol == "tcp" else "request"
    total = f"the {unit} took {answer['seconds']:.1f} s"
    if answer.get("lookup_s", 0) > SLOW_STEP_S:
        fix = "repair the cluster's DNS: {kubectl_all} -n kube-system describe pods -l k8s-app=kube-dns"
        yield Problem(f"{total}, of which the DNS lookup took {answer['lookup_s']:.1f} s", hop="lookup", fix=fix)
    elif answer.get("connect_s", 0) > SLOW_STEP_S:
        text = f"{total}, of which the connection to the proxy took {answer['connect_s']:.1f} s"
        yield Problem(
            text, hop="source sidecar", fix="find out why the network between the cluster's nodes loses packets"
        )
    elif all(each["error"] for each in evidence.direct.values()):
        yield Problem(f"{total}, although a round trip between the proxies takes {evidence.rtt_s:.2f} s")
    elif not slow:
        text = f"{total}, but the application answers the proxy in {evidence.path.server} quickly"
        fix = "give the proxies more CPU. Show their settings: meshkit expose proxies {place}"
        yield Problem(text, hop="destination sidecar", names={"place": str(evidence.path.server)}, fix=fix)


@DEGRADATION.add(
    "export_conflict",
    "the clusters' exports of a Service differ",
    symptom="the oldest export's values apply, so a cluster may get no calls, or can't stand in for another",
    evidence="the controllers report the condition Conflict",
    fix="make the Service and its export equal in all clusters. Show one side: "
    "{kubectl} describe service,serviceexport {service}",
    severity="warning",
)
def _detect_conflict(evidence: ExposedEvidence) -> Problems:
    for text in evidence.path.conflicts:
        yield Problem(f"ServiceExport {evidence.path.exposure.full_name} has a conflict: {text}")


def list_path_restarts(evidence: ExposedEvidence) -> Iterator[PathRestart]:
    """Yield the recent restarts of the proxies, the gateways and the application."""
    groups = [(side, hop, list_manifests(side.pods)) for side, hop in evidence.sides]
    groups.append((evidence.destination, "service", list(evidence.application.pods)))
    gateways: tuple[Hop, Hop] = ("source gateway", "destination gateway")
    for side, hop in zip((evidence.source, evidence.destination), gateways, strict=True):
        groups.append((side, hop, list(evidence.gateway_pods.get(side.place.datacenter, ()))))
    for side, hop, pods in groups:
        if side.now is None:
            continue
        fix = f"{RAISE_LIMIT} {side.place}" if hop in ("source sidecar", "destination sidecar") else ""
        for pod in pods:
            for restart in list_restarts(pod, side.now):
                yield PathRestart(restart, hop, side.place.datacenter, context=side.context, memory_fix=fix)


@DEGRADATION.include(MEMORY_KILL, code=OOM_KILL)
def _observe_restarts(evidence: ExposedEvidence) -> Iterator[Iterable[PathRestart]]:
    if evidence.succeeded:
        yield list_path_restarts(evidence)
