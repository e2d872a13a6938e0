"""Find the causes on a path without a federation, or else list the possible ones.

``PLAIN_PATH`` has the hops, the causes and the commands for their fixes. A finding counts only if the requests went
the application's way as far as its hop. A cause is reported only with evidence that sets it apart. For a failure
without one, the candidates name the hops and causes that remain, with the most likely one first.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.exposure import PROXY_LABELS, SHARED_NAMESPACE
from meshkit.base.model.problems import Hop, Problem
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import PLAIN_HOPS
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Variation
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, RESET, TIMEOUT, Attempt

ADMIT = (
    "admit the caller's namespace with the exposure's --allow-namespace, or with the ServiceExport's annotation "
    "meshkit.dev/allow-namespaces. If it is admitted, restore the proxies' NetworkPolicy: meshkit federate"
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


def _explain_import(e: PlainEvidence, finding: Finding) -> Iterator[Conclusion]:
    """Yield a replacement for a fix that would name a port or a Service that meshkit has generated."""
    backend = e.backend
    if not backend or backend.spec.get("selector") != PROXY_LABELS:
        return
    if finding.hop == "ingress policy":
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
