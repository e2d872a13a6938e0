"""Detect causes between the source's node and the destination, by comparing requests that differ in one way.

A lost packet leaves no error, so these causes rest on contrasts: another port responds, small packets pass, or a pod
on another node connects. They apply only if the objects and the destination's sockets give no reason.

The smallest differences between requests that work and requests that fail need no rule for a cause. Each failed
trace lists them, and a narrow one stands in for a cause.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import is_lossy
from meshkit.diagnosis.trace.common.shared_causes import LATENCY, LOSS, Link
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import (
    describe_group,
    find_failing,
    find_unreliable,
    has_overflow,
    list_others,
)
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Origin, Phase, Variation
from meshkit.diagnosis.trace.plain.plain_arguments import is_private
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
    NO_HOST,
    NO_PORT,
    NO_ROUTE,
    REFUSED,
    RESET,
    TIMEOUT,
    Attempt,
    Lookup,
)

NETWORK = Causes[PlainEvidence]("network")


def _is_unexplained(e: PlainEvidence) -> bool:
    """Return whether the objects and the destination's sockets give no reason for lost connections."""
    backend = e.backend
    is_open = not backend or (backend.ready and not backend.source_ranges)
    return bool(is_open) and e.leg.is_allowed and not has_overflow(e)


def _has_other_port(e: PlainEvidence) -> bool:
    return any(each.stage != "connect" or each.error == REFUSED for each in e.variations.get(Variation.OTHER_PORT, ()))


def _is_capped(e: PlainEvidence) -> bool:
    """Return whether some connections opened, and then no more."""
    return bool(e.plateau and e.plateau.opened and e.plateau.error not in ("", NO_PORT)) and not has_overflow(e)


@NETWORK.add(
    "address_in_own_range",
    "the address is in a range of the source's own cluster, so packets never leave it",
    symptom="connections fail after 3 seconds, or reach the wrong pod",
    evidence="the cluster's pod or Service range contains the address, but the destination is not there",
    fix="use a current address; if two networks have overlapping ranges, connect through a load balancer",
)
def _detect_address_in_own_range(e: PlainEvidence) -> Problems:
    if e.own_range and (e.first.backend or e.always_fails("connect", TIMEOUT, NO_HOST, NO_ROUTE)):
        owner = f"{e.first.backend} is in {e.first.backend.context}" if e.first.backend else "no pod or Service has it"
        yield Problem(f"{e.addresses[0]} is in {e.own_range} of {e.context}, but {owner}")


@NETWORK.add(
    "address_not_routed",
    "the destination's address is internal to another cluster",
    symptom="the address works only inside that cluster",
    evidence="the address is a cluster IP, or a pod's address to which the source has no route",
    fix="give the Service a load balancer or an Ingress, or route the pod ranges between the clusters",
)
def _detect_address_not_routed(e: PlainEvidence) -> Problems:
    backend = e.first.backend
    if backend and e.is_remote and not backend.is_external and e.always_fails("connect", NO_ROUTE, TIMEOUT):
        is_virtual = backend.entrance == "cluster IP" and not e.arrives and e.leg.is_allowed
        if is_virtual or e.always_fails("connect", NO_ROUTE):
            yield Problem(f"{e.addresses[0]} is a {backend.entrance} in {backend.context} ({e.failure})")


@NETWORK.add(
    "no_route",
    "a node or router reports that it can't reach the address",
    symptom='connections fail with "network is unreachable" or "no route to host"',
    evidence="the pod has no route, or an ICMP error ends each connection; "
    "firewalls that reject packets can send the same error",
    fix="check the address, then the routes and reject rules of the nodes, the network and the VPN",
    severity="suspected",
)
def _detect_no_route(e: PlainEvidence) -> Problems:
    if e.failed_lookup and e.failed_lookup.error == NO_ROUTE:
        fix = "check the pod's routes, the network plugin on node {node}, and the name server's address"
        yield Problem(f"the pod has no route to name server {', '.join(e.failed_lookup.servers)}", hop="dns", fix=fix)
    is_reached = e.arrives or _has_other_port(e)
    direct = {attempt.error for each, found in e.direct.items() if each.pod for attempt in found}
    # Inside a cluster, a Service without rules causes the same error, but its pods respond. Nodes limit ICMP errors.
    needs_route = e.is_remote or (direct and direct <= {NO_ROUTE, TIMEOUT} and e.always_fails("connect", NO_ROUTE))
    if needs_route and e.always_fails("connect", NO_ROUTE, NO_HOST) and not is_reached and e.leg.is_allowed:
        last = f"; the last router is {e.routers[-1]}" if e.routers else ""
        yield Problem(f"{e.addresses[0]}: {e.failure}{last}")


@NETWORK.add(
    "replies_lost",
    "packets reach the destination pod, but its replies don't return",
    symptom="connections time out",
    evidence="the destination has half-open connections from the trace, or gets an ICMP error for each reply",
    fix="add a route back to {pod_address} or masquerade that address, and check stateless firewalls for the replies",
)
def _detect_replies_lost(e: PlainEvidence) -> Problems:
    if not e.always_fails("connect", TIMEOUT) or has_overflow(e):
        return
    pods = [(each.before, each.after) for each in e.inside.values() if each.before and each.after]
    half_open = {client for before, after in pods for client in after.half_open - before.half_open}
    # Nodes can translate both the address and the port, but not to a public address.
    ports = {each.local_port for each in e.attempts}
    is_own = sum(port in ports or is_private(address) for address, port in half_open) >= len(e.attempts) / 2
    rejected = sum(min(each.count("InDestUnreachs"), each.count("ListenDrops")) for each in e.inside.values())
    if is_own:
        yield Problem(f"the destination replied to {len(half_open)} connections, and no reply arrived")
    elif rejected >= MIN_SAMPLES:
        yield Problem(f"a router returned {rejected} of the destination's replies as unreachable")


@NETWORK.add(
    "port_filtered",
    "packets to this port are dropped, while the address responds on other ports",
    symptom="connections time out",
    evidence="another port accepts or refuses connections, and no NetworkPolicy or source range explains the "
    "difference",
    fix="allow port {port} in the firewalls and security groups on the path, and check the load balancer's health "
    "checks",
    severity="suspected",
)
def _detect_port_filtered(e: PlainEvidence) -> Problems:
    if not _has_other_port(e) or not _is_unexplained(e) or e.addresses[0] in e.routers:
        return  # an address that forwards this port can have outdated targets, or NetworkPolicies behind it
    if e.always_fails("connect", TIMEOUT) or (e.always_fails("connect", NO_HOST) and not e.arrives):
        text = f"port {e.target.port} of {e.addresses[0]} fails ({e.failure}), and another port responds"
        text += f"; routers: {' '.join(e.routers)}" if e.routers else ""
        yield Problem(text if e.backend else f"{text}; to rule out a cluster's policies, add it with --context")


@NETWORK.add(
    "large_packets_dropped",
    "the path drops large packets without reporting its MTU",
    symptom="connections open, but TLS handshakes, uploads or large responses hang",
    evidence="a large request times out, and succeeds in small packets",
    fix="lower the MTU of the pod network or clamp the TCP MSS on the tunnel, and allow ICMP type 3 code 4",
)
def _detect_large_packets_dropped(e: PlainEvidence) -> Problems:
    large = e.variations.get(Variation.LARGE, [])
    hangs = large and all(each.error == TIMEOUT and each.stage != "connect" for each in large)
    if hangs and e.works_with(Variation.SMALL_PACKETS) and not (e.works and e.failures):
        text = "requests time out with full-size packets, and succeed with small packets"
        yield Problem(text, severity="warning" if e.works else "error")


@NETWORK.add(
    "tls_name_filtered",
    "the path drops TLS handshakes with this server name",
    symptom="connections open, but the handshake hangs or is reset",
    evidence="the same address responds to a handshake without the name",
    fix="allow {host} in firewalls that inspect TLS, and check proxies that route by server name",
)
def _detect_tls_name_filtered(e: PlainEvidence) -> Problems:
    unnamed = e.variations.get(Variation.NO_SERVER_NAME, [])
    responds = unnamed and all(each.tls_s or "ALERT" in each.error for each in unnamed)
    if responds and e.always_fails("tls", TIMEOUT, RESET) and not e.works_with(Variation.SMALL_PACKETS):
        yield Problem(f"with the name {e.target.host}: {e.failure}; without a name, the server responds")


@NETWORK.add(
    "connections_capped",
    "the path allows only a limited number of open connections",
    symptom="new connections time out under load",
    evidence="connections keep failing while earlier ones are open, and the destination's queue has room",
    fix="add SNAT ports or addresses to the NAT gateway, check the firewalls' connection limits, or reuse connections",
    severity="warning",
)
def _detect_connections_capped(e: PlainEvidence) -> Problems:
    if e.plateau and _is_capped(e):
        text = f"with {e.plateau.opened} open connections, no further one succeeds ({e.plateau.error})"
        yield Problem(text, severity="suspected" if e.failure and e.failure.stage == "connect" else "warning")


@NETWORK.add(
    "idle_connections_dropped",
    "the path forgets idle connections without closing them",
    symptom="the first request after a pause hangs or is reset",
    evidence="with --idle, a request or a TCP keepalive fails after the pause, while new connections work",
    fix="send TCP keepalives more often, or raise the idle timeout of the load balancer or NAT gateway",
    severity="warning",
)
def _detect_idle_connections_dropped(e: PlainEvidence) -> Problems:
    idle = e.variations.get(Variation.IDLE, [])
    if idle and all(each.stage == "idle" and each.error in (TIMEOUT, RESET) for each in idle):
        yield Problem(f"connections don't survive a pause of {e.options.idle_s:g} s ({idle[0].error})")


@NETWORK.include(
    LOSS,
    code="handshakes_lost",
    fix="check the links and the VPN for loss, and the nodes and NAT gateways for full connection tables",
)
def _observe_loss(e: PlainEvidence) -> Iterator[Link]:
    is_explained = has_overflow(e) or find_failing(e) or _is_capped(e) or not e.leg.is_allowed
    if not (is_explained and is_lossy(e.lost_handshakes, len(e.attempts))):
        yield Link(
            e.context,
            e.target.host,
            sent=len(e.attempts),
            lost=e.lost_handshakes,
            watched_loss=e.describe_watched(Phase.CONNECT),
            can_explain=e.works and bool(e.failures) and all(each.error == TIMEOUT for each in e.failures),
        )


@NETWORK.include(LATENCY, code="round_trip_slow", fix="check the VPN and the routes for detours and full queues")
def _observe_latency(e: PlainEvidence) -> Iterator[Link]:
    fastest_s = min((each.connect_s for each in e.attempts if each.connect_s), default=0)
    yield Link(e.context, e.target.host, rtt_s=fastest_s)


NODES = Causes[PlainEvidence]("network")


class Crossing(NamedTuple):
    """A connection from the source's or the ingress controller's node to a pod on another node."""

    node: str
    endpoint: Endpoint


def find_crossing(e: PlainEvidence) -> Crossing | None:
    """Return a connection between two nodes that fails, or that may fail behind an ingress controller."""
    if e.is_remote or not e.backend or not e.first.backend or not e.leg.is_allowed or e.transport != "TCP":
        return None
    if e.leg is e.first:
        nodes = [e.pod["spec"]["nodeName"]]
        endpoints = [each for each, found in e.direct.items() if all(attempt.stage == "connect" for attempt in found)]
        if not e.direct and e.always_fails("connect"):
            endpoints = e.backend.ready
    else:
        nodes = [each.node for each in e.first.backend.ready]
        endpoints = e.backend.ready if e.may_not_connect else []
    pairs = (Crossing(node, each) for node in nodes for each in endpoints if each.pod)
    return next((each for each in pairs if each.node and each.endpoint.node not in ("", each.node)), None)


@NODES.add(
    "blocked_between_nodes",
    "connections to a healthy pod fail between two nodes",
    symptom="requests work only if the client and the server are on the same node",
    evidence="the pod accepts connections from its own node, but not from the client's node",
    fix="allow TCP port {port} between the nodes in their security group or firewall",
    severity="suspected",
)
def _detect_blocked_between_nodes(e: PlainEvidence) -> Problems:
    worked = {origin.kind: _has_worked(found) for origin, found in e.origins.items()}
    crossing = find_crossing(e)
    if not crossing or not worked.get("destination node") or worked.get("pod") or has_overflow(e):
        return
    if e.leg is not e.first and worked.get("proxy node", True):
        return
    node, endpoint = crossing
    text = f"{endpoint} is reachable on port {endpoint.port} from its node {endpoint.node}, but not from node {node}"
    others = e.variations.get(Variation.UNUSED_PORT, ())
    if any(each.stage != "connect" or each.error == REFUSED for each in others):
        yield Problem(f"{text}; packets to another port arrive", names={"port": str(endpoint.port)})
    else:
        fix = f"allow the pod network's traffic, including TCP port {endpoint.port}, between {node} and {endpoint.node}"
        yield Problem(text + ("; packets to another port get lost too" if others else ""), fix=fix)


DIFFERENCES = Causes[PlainEvidence]("network")
NODE_FIX = (
    "check the firewall, the routes, the network plugin and kube-proxy of this node, or move its pods: "
    "{kubectl_all} get pods -A -o wide --field-selector spec.nodeName={node}"
)


class Difference(NamedTuple):
    """A condition under which the request fails. With a ``fix``, it is narrow enough to stand in for a cause."""

    hop: Hop
    text: str
    fix: str = ""


def list_differences(e: PlainEvidence) -> list[Difference]:
    """Return the differences in the order of the path."""
    finders = (
        _compare_name_servers,
        _compare_sources,
        _compare_addresses,
        _compare_route,
        _compare_endpoints,
        _compare_members,
    )
    return [each for find in finders for each in find(e)]


def _has_worked(results: Sequence[Attempt | Lookup]) -> bool:
    """Return whether all of these requests or lookups succeeded."""
    return bool(results) and all(each.ok if isinstance(each, Attempt) else not each.error for each in results)


def _compare_sources(e: PlainEvidence) -> Iterator[Difference]:
    working: dict[str, Origin] = {origin.kind: origin for origin, found in e.origins.items() if _has_worked(found)}
    endpoint = next(iter(find_failing(e)), None)
    failing = f" to {endpoint}" if endpoint else ""
    subject = "lookups fail" if e.failed_lookup else f"requests{failing} fail"
    if origin := working.get("pod"):
        sidecar = f" with its {e.mesh} proxy" if e.mesh else ""
        text = f"{subject} only from pod {get_name(e.pod)}{sidecar}; they work from {origin.text}"
        advice = (
            f"correct the {e.mesh} settings" if e.mesh else "remove the firewall rule for the address {pod_address}"
        )
        fix = f"{advice} of this pod: {{kubectl_origin}} describe pod {{source_pod}}"
        yield Difference("source pod", text, fix)
    elif origin := working.get("node"):
        text = f"{subject} only from node {e.pod['spec']['nodeName']}; they work from {origin.text}"
        yield Difference("dns" if e.failed_lookup else "network", text, NODE_FIX)
    elif origin := working.get("cluster"):
        yield Difference(
            "network", f"{subject} only from outside the destination's cluster; they work from {origin.text}"
        )


def _compare_name_servers(e: PlainEvidence) -> Iterator[Difference]:
    for is_pod in (False, True):
        results = {server.text: found for server, found in e.name_servers.items() if server.is_pod == is_pod}
        failing = {text: found[0].error for text, found in results.items() if all(each.error for each in found)}
        working = [text for text, found in results.items() if _has_worked(found)]
        if failing and working:
            text = f"lookups fail only at {', '.join(failing)} ({min(failing.values())}); they work at {working[0]}"
            yield Difference("dns", text, "repair that server, or the network path from node {node} to it")
        elif is_pod and working and len(working) == len(results) and e.failed_lookup:
            text = f"lookups fail only at the address {', '.join(e.failed_lookup.servers)}; they work at each DNS pod"
            yield Difference("dns", text, NODE_FIX)


def _compare_addresses(e: PlainEvidence) -> Iterator[Difference]:
    dead = sorted({each.address for each in e.failures})
    alive = sorted({each.address for each in e.attempts if each.ok})
    if dead and alive and {*dead}.isdisjoint(alive) and not find_failing(e):
        yield Difference("dns", f"requests fail only at {', '.join(dead)}; they work at {', '.join(alive)}")
    if e.direct and not e.works and all(map(_has_worked, e.direct.values())) and not e.route:
        text = f"requests fail only at the address {e.addresses[0]} of {e.first.backend}; they work at each pod"
        yield Difference("service", text)


def _compare_route(e: PlainEvidence) -> Iterator[Difference]:
    result = e.failure or next(iter(e.attempts), None)
    inside = e.inside_answer
    is_bad = result and not e.reaches_destination and not result.needs_login and not result.location
    if e.route and is_bad and inside and inside.answer and inside.answer.ok and str(inside.answer) != str(result):
        name = f"{e.route.kind} {get_name(e.route.manifest)}"
        text = f"requests fail only through {name} ({result}); without it, {inside.scheme}:// gives: {inside.answer}"
        yield Difference("load balancer", text)


def _compare_endpoints(e: PlainEvidence) -> Iterator[Difference]:
    if failing := list(find_failing(e)) or find_unreliable(e):
        others = list_others(e, failing)
        text = f"requests fail only at {describe_group(failing, others)}; they work at {others[0]}"
        yield Difference("destination pod", text)


def _compare_members(e: PlainEvidence) -> Iterator[Difference]:
    if (found := e.replica_set) and found.answers:
        failing = [f"{name} ({result})" for name, result in found.results.items() if name not in found.answers]
        if failing:
            text = f"requests fail only at {', '.join(failing)}; they work at {', '.join(found.answers)}"
            yield Difference("destination pod", text)


@DIFFERENCES.add(
    "works_elsewhere",
    "the same request or lookup works from another place",
    symptom="only one pod, one node or one DNS server fails",
    evidence="no other cause fits, and the request succeeds after a change of the source or the DNS server",
    fix="find out what sets the failing pod, node or server apart from the one that works",
    severity="suspected",
    rank=Rank.VAGUE,
)
def _detect_works_elsewhere(e: PlainEvidence) -> Problems:
    for each in list_differences(e):
        if each.fix and not e.works:
            yield Problem(each.text, hop=each.hop, fix=each.fix)
