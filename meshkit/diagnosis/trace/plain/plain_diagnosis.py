"""Find the causes on a path without a federation, choose its verdict, and describe each hop.

``PLAIN_PATH`` has the hops, the causes and the commands for their fixes. A finding counts only if the requests went
the application's way as far as its hop. A cause is reported only with evidence that sets it apart. For a failure
without one, the candidates name the hops and causes that remain, with the most likely one first.

A warning never explains a failed request, and some failures among successes only degrade a path. A hop passes only
if the evidence shows that, and its text gives that evidence. A healthy verdict names what the trace has left open.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from dataclasses import replace
from http import HTTPStatus
from statistics import median

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.exposure import PROXY_LABELS, SHARED_NAMESPACE
from meshkit.base.model.federation import format_range
from meshkit.base.model.problems import BREAKING, Hop, Problem
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import PLAIN_HOPS
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind, count_only
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult, HopVerdict, Verdict
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES, tls_causes
from meshkit.diagnosis.trace.plain.causes.dns_causes import describe_lookup
from meshkit.diagnosis.trace.plain.causes.plain_network_causes import list_differences
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Variation, summarize, summarize_counts
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, PolicyCheck
from meshkit.diagnosis.trace.plain.pod.trace_messages import NO_TLS, REFUSED, RESET, TIMEOUT, Attempt
from meshkit.diagnosis.trace.plain.service_meshes import find_mesh

ADMIT = (
    "admit the caller's namespace with the exposure's --allow-namespace, or with the ServiceExport's annotation "
    "meshkit.dev/allow-namespaces. If it is admitted, restore the proxies' NetworkPolicy: meshkit federate"
)
ADMIT_NODES = (
    "admit the addresses of the caller's nodes, such as {}, with the exposure's --allow-range, "
    "or with the ServiceExport's annotation meshkit.dev/allow-ranges"
)


def _locate(e: PlainEvidence, hop: Hop, problem: Problem) -> Location:
    namespace = e.pod["metadata"]["namespace"]
    backend = e.backend
    names = {
        "kubectl_all": kubectl(e.context),
        "kubectl_origin": kubectl(e.context, namespace),
        "caller": shlex.quote(f"{e.context}/{namespace}/{get_name(e.pod)}"),
        "source_pod": get_name(e.pod),
        "pod_address": e.pod["status"]["podIP"],
        "node": e.pod["spec"]["nodeName"],
        "host": e.target.host,
        "port": str(e.target.port),
    }
    if backend:
        names |= {"kubectl": kubectl(backend.context, backend.namespace), "service": backend.name}
        names |= {"pod": get_name(backend.pods[0])} if backend.pods else {}
    context = backend.context if backend and PLAIN_PATH.is_after(hop, "network") else e.context
    return Location(problem.datacenter or context, names)


PLAIN_PATH: PathKind[PlainEvidence] = PathKind(tuple(PLAIN_HOPS), PLAIN_CAUSES, _locate)


def find_causes(e: PlainEvidence) -> list[Finding]:
    """Return the findings that can explain the requests' results."""
    found = PLAIN_PATH.find(e)
    if not e.works and e.is_remote and (e.proxied or e.lacks_sidecar):
        # The application's requests take another path than these direct requests.
        found = [each for each in found if each.hop not in ("dns", "egress policy", "network")]
    is_headless = e.backend and e.backend.spec.get("clusterIP") == "None" and not e.backend.ready
    if (e.failed_lookup and not is_headless) or e.works_with(Variation.OTHER_ADDRESS):
        # The requests never went to the right address, so later hops don't explain their failure.
        found = [each for each in found if each.hop in ("source pod", "dns")]
    return [each if each.severity == "note" else _add_details(e, each) for each in found]


def _add_details(e: PlainEvidence, finding: Finding) -> Finding:
    for conclusion in (*e.conclusions.get(finding.code, ()), *_explain_target(e), *_explain_import(e, finding)):
        finding = conclusion.add_to(finding)
    return finding


def _is_import(e: PlainEvidence) -> bool:
    return e.backend is not None and e.backend.spec.get("selector") == PROXY_LABELS


def _explain_import(e: PlainEvidence, finding: Finding) -> Iterator[Conclusion]:
    """Yield a replacement for a fix that would name a port or a Service that meshkit has generated."""
    backend = e.backend
    if not backend or not _is_import(e):
        return
    if finding.hop == "ingress policy" and e.pod["spec"].get("hostNetwork"):
        text = "with hostNetwork, the caller has its node's address, and reaches only the proxies on that node"
        yield Conclusion(text, ADMIT_NODES.format(format_range(e.pod["status"]["podIP"])))
    elif finding.hop == "ingress policy":
        yield Conclusion("", ADMIT)
    elif backend.namespace == SHARED_NAMESPACE and finding.subject == backend.name:
        yield Conclusion("", "check the ports and the problems of the exported Service: meshkit expose list")


def _explain_target(e: PlainEvidence) -> Iterator[Conclusion]:
    """Yield why the trace tested another destination than the user named."""
    if e.redirects and not e.is_looping:
        yield Conclusion(f"{e.redirects[0]} redirects to {e.shown_target}")
    if e.replica_set and e.replica_set.traced in e.replica_set.advertised and not e.works:
        yield Conclusion(f"the replica set advertises the member {e.replica_set.traced}")


Candidates = Iterator[tuple[Hop, str]]


def list_candidates(e: PlainEvidence) -> Candidates:
    """Yield the possible causes with their hops, the most likely first."""
    if e.proxied and not e.works:
        yield "source pod", f"proxy {e.proxy} denies the request or can't reach the destination ({e.proxied})"
    elif e.failed_lookup:
        yield from (("dns", c.text) for c in (e.dns.egress, e.dns.ingress) if c.verdict in ("unknown", "partly"))
        yield "dns", "a firewall or the node drops packets to port 53 of the DNS server"
        yield "dns", "the DNS server is overloaded, or waits for an upstream server that doesn't respond"
    elif failure := e.failure:
        if e.lacks_sidecar:
            yield "source pod", "the path may work only through the pod's sidecar, which the stand-in pod lacks"
        if e.may_not_connect:
            yield from _list_in_objects(e)
        is_unanswered = failure.stage != "connect" and not failure.is_answer and not failure.unacknowledged
        if is_unanswered and e.target.scheme and e.usual_scheme not in ("", "tcp", "http", "https", e.scheme):
            yield "application", f"the port may serve another protocol; its name or number suggests {e.usual_scheme}://"
        yield from _list_for_connection(e, failure) if failure.stage == "connect" else _list_for_response(e, failure)
    elif e.attempts and not e.works:
        yield (
            "source pod",
            f"the path may work: the {e.mesh} proxy accepts all connections, so trace the protocol's URL",
        )


def _list_in_objects(e: PlainEvidence) -> Candidates:
    has_left = e.arrives or len(e.routers) > 1
    if e.leg.ingress.is_suspect:
        yield "ingress policy", e.leg.ingress.text
    if e.leg.egress.verdict in ("unknown", "partly") and not has_left:
        yield "egress policy", e.leg.egress.text
    if e.backend and (ranges := e.backend.source_ranges) and not e.works and not e.arrives:
        yield "load balancer", f"the source's address after translation may be outside {', '.join(ranges)}"
    if e.leg.ingress.verdict in ("unknown", "partly") and not e.leg.ingress.is_suspect:
        yield "ingress policy", e.leg.ingress.text


def _list_for_refusal(e: PlainEvidence) -> Candidates:
    resets = sum(each.count("OutRsts") for each in e.inside.values())
    if not any(each.after for each in e.inside.values()):
        yield "destination pod" if e.backend else "application", "nothing listens on this address and port"
    elif e.works:
        # The counters cover only the last round, which has about half of the requests.
        late = sum(each.error == REFUSED for each in e.attempts[-(len(e.attempts) // 3) :])
        if late - resets < MIN_SAMPLES or (e.backend and len(e.backend.ready) > len(e.inside)):
            yield "destination pod", "the application restarted, or closed its port for a moment"
    elif resets >= len(e.attempts) / 2:
        yield (
            "destination pod",
            "the application listens only for IPv6, or the pod redirects the port to a closed one",
        )
    yield "network", "a firewall rejects the connections"


def _list_for_connection(e: PlainEvidence, failure: Attempt) -> Candidates:
    backend = e.backend
    if failure.error == REFUSED:
        yield from _list_for_refusal(e)
    elif e.works:
        yield (
            "network",
            "a node's conntrack table is full, a NAT gateway has no free ports, or a firewall limits the rate",
        )
        yield "network", "one of several routes, nodes or load balancer targets drops packets"
    elif e.arrives or not e.is_remote:
        yield "network", "a firewall on a node, between the nodes or in one of the pods drops the packets"
        yield "network", "the network plugin has no working route to the destination pod"
    else:
        if backend and not backend.is_external:
            yield "network", f"the pod addresses of {backend.context} are not routed from {e.context}"
        if not backend and e.addresses[0] in e.routers:
            yield (
                "network",
                f"{e.addresses[0]} forwards the packets, and a NetworkPolicy or firewall behind it drops them",
            )
        where = f" after router {e.routers[-1]}" if e.routers else ""
        yield "network", f"a firewall drops the packets{where}, or a link or VPN is down"
        yield "network", f"a route is missing, also for replies to {e.pod['status']['podIP']} if no node masquerades it"
    if backend and backend.is_external:
        yield "load balancer", "the load balancer or kube-proxy has outdated or unhealthy targets"
    if not backend:
        yield "application", "the address is outdated, or belongs to a cluster that you didn't name with --context"


def _list_for_response(e: PlainEvidence, failure: Attempt) -> Candidates:
    if failure.unacknowledged and failure.error == TIMEOUT:
        yield "network", "a firewall drops the data after the handshake, or the replies take another route"
    ends = {(each.stage, each.error, each.received) for each in e.variations.get(Variation.SMALL_PACKETS, ())}
    if e.always_fails("body", TIMEOUT) and ends == {("body", TIMEOUT, failure.received)}:
        text = f"the application stops after {failure.received} bytes of the body, or sends a wrong Content-Length"
        yield "application", text  # the packet size doesn't move the end
    if e.route:
        yield "load balancer", "the ingress controller can't reach the pods, or uses the wrong protocol or timeout"
    elif e.has_proxy:
        hop: Hop = "source pod" if e.mesh else "destination pod"
        yield hop, "a sidecar rejects the request, or can't connect to the destination; its log has the reason"
    if failure.status and not failure.error:
        if not any(each.statuses for each in e.inside.values()):
            yield "application", f"the application itself responds with status {failure.status}"
        return
    if "ALERT" in failure.error:
        yield "application", "the server requires a client certificate, another server name or other ciphers"
        return
    resets = sum(each.count("OutRsts") for each in e.inside.values())
    is_own_reset = e.always_fails("response", RESET) and resets >= len(e.attempts) / 2
    if e.works or is_own_reset or not any(each.statuses for each in e.inside.values()):
        if failure.error == TIMEOUT:
            yield "application", "the application needs more time than --timeout, or expects another protocol"
        else:
            yield "application", "the application ends the connection, or expects another protocol"
    yield "network", "a firewall, a proxy or a node's connection tracking interrupts open connections"
    yield "application", "the application fails only for this client, or during large responses"


CERTIFICATE_CODES = frozenset(cause.code for cause in tls_causes.CERTIFICATES)
BROKEN_SHARE = 0.9
"""If the application fails this share of the requests, the few others don't make the path a working one."""


def diagnose(e: PlainEvidence) -> Diagnosis:
    """Evaluate all causes. A warning never explains a failed request, and some failures among successes degrade."""
    findings = find_causes(e)
    explaining = BREAKING if e.failures or not e.works else {*BREAKING, "warning"}
    cause, others = PLAIN_PATH.select(e, findings, count_only(explaining))
    candidates = [] if cause else list(list_candidates(e))
    verdict = _get_verdict(e, cause)
    has_failed = e.failures or e.failed_lookup or e.proxied
    first = None
    if cause:
        first = cause.hop
    elif candidates and has_failed:
        first, _ = candidates[0]
    unavailable = dict(e.unavailable)
    if e.idle_obstacle and all(each.code != "idle_connections_dropped" for each in findings):
        unavailable["idle connections"] = e.idle_obstacle
    if why := next((each.withheld for each in e.all_attempts if each.withheld), ""):
        unavailable["--header"] = f"requests to an unverified server lacked your headers: {why}; {_advise(why)}"
    return Diagnosis(
        route=e.title,
        verdict=_widen_verdict(e, verdict),
        hops=tuple(mark_hops(e, verdict, first, cause)),
        first_broken=first,
        cause=replace(cause, severity="warning") if cause and verdict == "degraded" else cause,
        other_findings=tuple(each for each in others if each.severity != "suspected"),
        observations=tuple(_list_observations(e)),
        unavailable=tuple(unavailable.items()),
        took_s=0.0,
        tag="meshkit-trace" if e.attempts else "",
        via=e.via,
        candidates=(*(each.text for each in e.conclusions.get("", ())), *(text for _, text in candidates)),
        tested=e.tested,
        differences=tuple(each.text for each in list_differences(e)) if first else (),
        log_lines=tuple(e.log_lines),
        recent_changes=tuple(e.changes),
        services=tuple(e.services),
        log_pod=e.log_pod,
        watch=tuple(e.watch.describe()) if e.watch else (),
        limit=_describe_limit(e) if verdict == "healthy" else "",
    )


def _advise(withheld: str) -> str:
    """Return how the user can get the private headers sent."""
    if withheld == NO_TLS:
        return "to send them without TLS, trace an http:// URL"
    return "trace a name that the certificate has, and pass a private CA with --ca-file"


def _get_verdict(e: PlainEvidence, cause: Finding | None) -> Verdict:
    if cause and cause.code in CERTIFICATE_CODES and cause.severity == "error":
        return "broken"
    if not e.works:
        return "broken" if cause and not e.is_inconclusive else "unknown"
    if cause and ((cause.hop == "application" and _fails_nearly_always(e)) or _is_shut_out(e, cause)):
        return "broken"
    if e.failures or (cause and cause.severity != "error"):
        return "degraded"
    if cause and e.tested == "proxy" and PLAIN_PATH.is_after(cause.hop, "load balancer"):
        # Only objects show this cause. The cluster may not enforce policies, and the proxy may have other routes.
        return "degraded" if cause.hop == "ingress policy" or e.attempts[0].is_success else "broken"
    return "broken" if cause else "healthy"


def _is_shut_out(e: PlainEvidence, cause: Finding) -> bool:
    """Return whether some of an exposure's proxies deny the source. Any lasting loss breaks a path to an exposure."""
    return cause.hop == "ingress policy" and cause.severity == "error" and _is_import(e)


def _fails_nearly_always(e: PlainEvidence) -> bool:
    """Leave out a watch, which keeps mostly its failures, and failures that the trace's own rate causes."""
    is_biased = e.watch is not None or e.works_with(Variation.LOW_RATE)
    return not is_biased and len(e.failures) >= BROKEN_SHARE * len(e.attempts)


def _widen_verdict(e: PlainEvidence, verdict: Verdict) -> Verdict:
    """Return the verdict for all that the user asked for, of which the hops show one connection to one host."""
    if verdict == "healthy" and (e.idle_obstacle or e.withheld):
        return "unknown"
    if (found := e.replica_set) and found.has_primary and found.traced not in found.answers and not e.works:
        return "degraded"
    return verdict


def _describe_limit(e: PlainEvidence) -> str:
    if e.withheld:
        return f"the server answers, but isn't verified, so it didn't get your headers; {_advise(e.withheld)}"
    if e.idle_obstacle:
        return "new connections work, but idle connections could not be tested"
    if e.hidden_address:
        return f"the server in the pod's hosts file answers at {e.addresses[0]}, but DNS has {e.hidden_address}"
    if e.tested == "application" and all(each.status >= HTTPStatus.MULTIPLE_CHOICES for each in e.attempts):
        return f"the application answers, but only with {e.attempts[0]}"
    if e.tested == "application" and (gap := describe_gap(e)):
        return f"all requests to the destination work, but {gap}"
    return ""


def _list_observations(e: PlainEvidence) -> Iterator[str]:
    if e.proxied:
        yield f"request through proxy {e.proxy}: {e.proxied}"
    if e.redirects:
        yield f"redirects: {' to '.join([*e.redirects, e.shown_target])}"
    if e.lookups:
        yield f"lookups: {sum(not each.error for each in e.lookups)} of {len(e.lookups)} succeeded"
    if e.attempts:
        yield f"{e.scheme} requests to {e.target.authority}: {summarize(e.attempts)}"
    yield from (f"requests {variation}: {summarize(found)}" for variation, found in e.variations.items())
    yield from (f"requests to {endpoint}: {summarize(found)}" for endpoint, found in e.direct.items())
    yield from (f"lookups at {server.text}: {summarize(found)}" for server, found in e.name_servers.items())
    yield from (f"from {origin.text}: {summarize(found)}" for origin, found in e.origins.items())
    yield from _list_other_servers(e)
    if e.routers:
        yield f"routers: {' '.join(e.routers)}"
    if e.plateau:
        yield f"{e.plateau.opened} connections were open at the same time"
    yield from _list_inside(e)
    if not e.first.backend and not e.route:
        yield "found no Service, Ingress, Gateway or pod for the destination; add its cluster with --context"


def _list_other_servers(e: PlainEvidence) -> Iterator[str]:
    yield from (f"requests to {each} from its namespace: {summarize(found)}" for each, found in e.nearby.items())
    if e.forwarding:
        yield from (f"lookups at upstream {each}: {summarize(found)}" for each, found in e.forwarding.answers.items())
    if e.replica_set:
        yield from (f"member {name}: {result}" for name, result in e.replica_set.results.items())


def _list_inside(e: PlainEvidence) -> Iterator[str]:
    for endpoint, inside in e.inside.items():
        if inside.after:
            bound = ", ".join(inside.get_destination(endpoint.address, endpoint.port).bound_addresses) or "no address"
            yield f"{endpoint} listens on port {endpoint.port} at {bound}"
        results = [f"HTTP status {each}" for each in sorted(inside.statuses)] or [str(inside.answer or inside.error)]
        if any(results):
            yield f"requests to {endpoint} through a port forward: {', '.join(results)}"


WAYS = {"ephemeral": "an ephemeral container in", "stand-in": "a stand-in for", "objects": "only the objects of"}


def mark_hops(e: PlainEvidence, verdict: Verdict, first: Hop | None, cause: Finding | None) -> Iterator[HopResult]:
    """Yield the hops that the path has. ``first`` is the first hop with a problem."""
    results = list(_describe_hops(e))
    marked = None
    if first:
        failure = describe_lookup(e.failed_lookup) if e.failed_lookup else e.describe_failures()
        state: HopVerdict = "degraded" if verdict == "degraded" else "broken"
        took_s = next((each.took_s for each in results if each.hop == first), None)
        marked = HopResult(first, state, took_s, cause.text if cause else failure)
    return PLAIN_PATH.mark_hops(results, marked)


def _describe_hops(e: PlainEvidence) -> Iterator[HopResult]:
    more = (f", through its {e.mesh} proxy" if e.mesh else "") + (f", with HTTP proxy {e.proxy}" if e.proxy else "")
    yield HopResult("source pod", "passes", e.start_s, f"used {WAYS[e.via]} pod {get_name(e.pod)}{more}")
    if e.lookups or not (e.addresses or e.attempts):
        text = f"{e.target.host} is {', '.join(e.addresses)}" if e.addresses else "not resolved"
        yield _create_hop("dns", e.addresses, text, (each.took_s for each in e.lookups))
    network = _describe_network(e)
    is_open = network.verdict == "passes"
    yield from _describe_policy(e, "egress policy", e.first.egress, is_crossed=is_open and e.works)
    yield network
    entry = e.first.backend
    front = [f"{entry.entrance} {e.target.authority} of {entry}"] if entry and entry.is_external else []
    if front or e.route:
        is_clean = is_open and not (e.route and e.route.problem)
        text = "; ".join([*front, *([str(e.route)] if e.route else [])])
        yield _create_hop("load balancer", is_clean, text, [network.took_s])
    if e.backend and not (e.ends_at_controller and is_open):
        yield from _describe_backend(e, e.backend, None if e.route else network.took_s)
    yield _describe_application(e)


def _describe_network(e: PlainEvidence) -> HopResult:
    if e.mesh:
        has_left = e.tested == "application" or (e.works and e.tested == "connection")
        return _create_hop("network", has_left or e.arrives, "the sidecar opens the connections")
    opened = [each for each in e.attempts if each.stage != "connect"]
    what = "queries got a response" if e.transport == "UDP" else "connections opened"
    text = f"{len(opened)} of {len(e.attempts)} {what}" if e.attempts else "not tested"
    if e.watch:
        text = f"{e.watch.opened} of {e.watch.results.total()} {what}"
    text = "packets reach the destination's node" if e.arrives else text
    return _create_hop("network", opened or e.arrives, text, (each.connect_s for each in opened))


def _describe_backend(e: PlainEvidence, backend: Backend, connect_s: float | None) -> Iterator[HopResult]:
    """Without an answer from behind a proxy, the objects show only that a request could pass."""
    is_hidden = e.works and e.tested == "proxy"
    if backend.service:
        count = (
            f"{len(backend.ready)} of {len(backend.endpoints)} endpoints ready" if backend.endpoints else "no endpoint"
        )
        text = f"{backend} in {backend.context}" + (f", {count}" if backend.endpoints is not None else "")
        is_passed = not is_hidden and not backend.is_empty and (e.reaches_destination or backend.ready)
        yield _create_hop("service", is_passed, text, [connect_s] if is_passed else ())
    for each in _describe_policy(e, "ingress policy", e.leg.ingress, is_crossed=e.reaches_destination):
        yield replace(each, verdict="unknown") if is_hidden else each
    meshes = {f"with {mesh} proxy" for pod in backend.pods or () if (mesh := find_mesh(pod))}
    text = ", ".join([*(f"{each} port {each.port}" for each in backend.ready[:3]), *meshes])
    # Some load balancers accept connections themselves.
    is_accepted = e.tested == "application" or backend.entrance != "load balancer"
    is_reached = is_accepted and e.tested != "proxy" and (e.works or not e.may_not_connect)
    direct = [each.connect_s for endpoint in backend.ready for each in e.direct.get(endpoint, ())]
    gap = describe_gap(e) if is_reached else ""
    text = f"{text}; {gap}" if gap else text
    yield _create_hop("destination pod", is_reached and not gap, text, direct if is_reached else ())


def describe_gap(e: PlainEvidence) -> str:
    """Return why one of several endpoints may fail although the requests work, or an empty string."""
    ready = e.backend.ready if e.backend else ()
    if len(ready) <= 1 or not e.works or e.ends_at_controller:
        return ""
    results = [[each for each in e.all_attempts if each.address == endpoint.address] for endpoint in ready]
    passed = sum(bool(found) and all(each.ok for each in found) for found in results)
    return f"{passed} of {len(ready)} endpoints were verified one by one" if passed < len(ready) else ""


def _describe_policy(e: PlainEvidence, hop: Hop, check: PolicyCheck, *, is_crossed: bool) -> Iterator[HopResult]:
    if check.verdict == "absent":
        return
    if check.verdict == "allowed" or not is_crossed or e.failures:
        yield _create_hop(hop, check.verdict == "allowed", check.text)
    elif check.verdict == "unknown":
        yield HopResult(hop=hop, verdict="passes", took_s=None, detail="the requests pass")
    else:
        why = "the rules depend on address translation" if e.is_remote else "the cluster may not enforce policies"
        yield HopResult(hop=hop, verdict="passes", took_s=None, detail=f"the requests pass; {why}")


def _describe_application(e: PlainEvidence) -> HopResult:
    good = [each for each in e.attempts if each.ok]
    if not e.works:
        return _create_hop("application", None, "no response" if e.attempts else "not tested")
    results = summarize_counts(e.watch.results) if e.watch else summarize(good)
    if e.tested != "application":
        why = f"a proxy may have sent {results}" if e.tested == "proxy" else results
        return _create_hop("application", None, f"not tested; {why}")
    text = results + (f" at {e.shown_target}" if e.redirects else "")
    if handshakes := [each.tls_s for each in good if each.tls_s]:
        text += f", TLS handshake {1000 * median(handshakes):.0f} ms"
    return _create_hop("application", good, text, (each.response_s for each in good))


def _create_hop(hop: Hop, proof: object, text: str, times: Iterable[float | None] = ()) -> HopResult:
    known = [each for each in times if each is not None]
    return HopResult(hop, "passes" if proof else "unknown", median(known) if known else None, text)
