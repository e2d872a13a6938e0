"""Detect causes at load balancers, node ports, Ingresses and Gateways."""

from __future__ import annotations

from http import HTTPStatus

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.arguments import format_range, is_in_range, is_private
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.pod.messages import NO_HOST, NO_ROUTE, REFUSED, TIMEOUT

CAUSES = Causes[PlainEvidence]("load balancer")


def _detect_route(e: PlainEvidence, problem: str) -> Problems:
    """Report a route's problem only if the responses show it. Controllers can have routes from other sources."""
    is_missing = all(each.status == HTTPStatus.NOT_FOUND for each in e.attempts)
    has_failed = e.failure and (e.failure.status or (problem == "rejected" and e.failure.error != TIMEOUT))
    is_shown = is_missing or (has_failed and problem != "unmatched")
    route = e.route
    if route and route.problem == problem and is_shown:
        command = kubectl(route.context, route.manifest["metadata"]["namespace"])
        names = {"kubectl": command, "kind": route.kind.lower(), "name": get_name(route.manifest)}
        result = f" ({e.failure or e.attempts[0]})" if e.attempts else ""
        patch = repairs.create_patch(route.context, route.kind, route.manifest, route.correction)
        fix = f"correct the rule's backend: {patch}" if route.correction else ""
        yield Problem(f"{route}{result}", route.context, names=names, fix=fix)


@CAUSES.add(
    "load_balancer_pending",
    "the Service's load balancer has no address",
    symptom="other clusters have no address to connect to",
    evidence="the Service's status has no address",
    fix="correct what the Service's events report; without events, install a load balancer controller: "
    "{kubectl} describe service {service}",
)
def _detect_load_balancer_pending(e: PlainEvidence) -> Problems:
    if e.backend and e.backend.entrance == "load balancer" and not e.target.host:
        yield Problem(f"{e.backend} has no external address")


@CAUSES.add(
    "source_range_excludes",
    "the load balancer's source ranges don't contain the source",
    symptom="connections time out",
    evidence="neither the pod's nor its node's address is in loadBalancerSourceRanges",
    fix="add the address with which the source leaves its network to loadBalancerSourceRanges: "
    "{kubectl} get service {service} -o yaml",
)
def _detect_source_range_excludes(e: PlainEvidence) -> Problems:
    backend = e.first.backend
    own = e.node_addresses
    if not backend or not (ranges := backend.source_ranges) or e.works or not e.may_not_connect or not e.addresses:
        return
    if e.leg is not e.first or e.always_fails("connect", REFUSED, NO_ROUTE, NO_HOST):
        return
    if not is_private(e.addresses[0]):
        own = [each for each in own if not is_private(each)]
    elif not e.is_remote or not backend.entry_node:  # some pod networks keep the address within a private network
        own = [*own, e.pod["status"]["podIP"]]
    # The address of a NAT gateway is unknown, but it is public.
    is_known = own or all(is_private(cidr.partition("/")[0]) for cidr in ranges)
    if is_known and not any(is_in_range(address, cidr) for address in own for cidr in ranges):
        text = f"{backend} allows {', '.join(ranges)}; the source has {', '.join(own) or 'a public address'}"
        wider = [*ranges, *map(format_range, own)]
        command = repairs.set_service_field(backend, "loadBalancerSourceRanges", wider)
        yield Problem(text, fix=f"allow the source; its other nodes need ranges too: {command}" if own else "")


@CAUSES.add(
    "entry_node_without_endpoint",
    "externalTrafficPolicy is Local, and the node that receives the connection has no endpoint",
    symptom="connections to some nodes time out",
    evidence="the address belongs to a node, and all ready endpoints are on other nodes",
    fix="connect to a node with a pod, or set externalTrafficPolicy to Cluster: "
    "{kubectl} get service {service} -o yaml",
)
def _detect_entry_node_without_endpoint(e: PlainEvidence) -> Problems:
    if (backend := e.backend) and backend.spec.get("externalTrafficPolicy") == "Local" and e.may_not_connect:
        nodes = sorted({each.node or "no node" for each in backend.ready})
        if e.is_remote and nodes and backend.entry_node not in ("", *nodes):
            text = f"connections arrive at node {backend.entry_node}; the endpoints are on {', '.join(nodes)}"
            command = repairs.set_service_field(backend, "externalTrafficPolicy", "Cluster")
            yield Problem(text, fix=f"connect to a node with a pod, or let all nodes forward: {command}")


@CAUSES.add(
    "route_rejected",
    "no controller has accepted the Ingress, Gateway or HTTPRoute",
    symptom="requests get status 404 or 500",
    evidence="a condition in the object's status is false, or its IngressClass doesn't exist",
    fix="correct what the status reports: {kubectl} describe {kind} {name}",
)
def _detect_route_rejected(e: PlainEvidence) -> Problems:
    return _detect_route(e, "rejected")


@CAUSES.add(
    "route_backend_missing",
    "the route refers to a Service or port that doesn't exist",
    symptom="requests get status 404, 500 or 503",
    evidence="the matching rule of the Ingress or HTTPRoute has a dangling reference",
    fix="correct the rule's backend: {kubectl} describe {kind} {name}",
)
def _detect_route_backend_missing(e: PlainEvidence) -> Problems:
    return _detect_route(e, "dangling")


@CAUSES.add(
    "route_unmatched",
    "no rule of the Ingresses or HTTPRoutes matches the request",
    symptom="requests get status 404",
    evidence="no rule at this address has the host and the path",
    fix="trace the URL that the application uses, or add a rule: {kubectl} describe {kind} {name}",
)
def _detect_route_unmatched(e: PlainEvidence) -> Problems:
    return _detect_route(e, "unmatched")


@CAUSES.add(
    "proxy_protocol_expected",
    "the destination expects the PROXY protocol, but nothing on the path sends it",
    symptom="connections are closed, or get status 400",
    evidence="the request succeeds only with a PROXY header",
    fix="turn the PROXY protocol on in the load balancer or off in the server, and don't bypass the load balancer",
)
def _detect_proxy_protocol_expected(e: PlainEvidence) -> Problems:
    found = e.variations.get(Variation.PROXY_PROTOCOL, [])
    if found and all(each.ok and each.is_answer and each.status != HTTPStatus.BAD_REQUEST for each in found):
        yield Problem(f"without a PROXY header: {e.attempts[0]}; with it: {found[0]}")
