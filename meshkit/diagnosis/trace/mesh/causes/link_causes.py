"""Detect where packets get lost: at the source's NAT, inside a cluster, or between the datacenters.

The mesh probes connect to the other cluster's gateway in both directions. If both gateways work in their own
clusters, the results show a cut link, a blocked port, packet loss, high latency or a low MTU. Inside a cluster,
a NetworkPolicy, a CNI plugin or a node's firewall shows in connections that fail for only some pods.

A NAT without a free port drops the first packet of new connections, while open ones keep working. A new firewall
rule has the same effect, so that cause is certain only if the gateway's connections could have used up the ports.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.model.thresholds import HEAVY_LOSS, is_lossy
from meshkit.base.platforms import nat_ports
from meshkit.diagnosis.trace.common.application_hop import Destination
from meshkit.diagnosis.trace.common.shared_causes import LATENCY, LOSS, Link
from meshkit.diagnosis.trace.engine.cause import Causes, Finding, Rank
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes import gateway_causes
from meshkit.diagnosis.trace.mesh.causes.gateway_causes import is_sent_to_lost_node
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, Measurement, PathEnd
from meshkit.mesh.consul.envoy_admin import EnvoyCluster
from meshkit.probes.reasons import MTU_BLACK_HOLE

PORTS_EXHAUSTED = "nat_ports_exhausted"

VISIBLE_SHARE = 3 / 8
"""The part of a node's ports that the gateway must be seen to use. Linux forgets closed connections after half of the
time for which a NAT holds their ports, and other pods use ports too."""

UNANSWERED_SHARE = 0.75
"""A few connections get ports that have just become free. A dead target of a load balancer fails fewer than this."""

NAT = Causes[Evidence]("network")


def _is_nat_at_fault(_: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether the other finding shows that the NAT, and not this finding, explains unanswered connections."""
    return finding.hop == "network" and other.code == PORTS_EXHAUSTED and other.severity == "error"


def has_other_reason(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether the NAT or a lost node explains a finding about dropped packets."""
    return _is_nat_at_fault(evidence, finding, other) or is_sent_to_lost_node(evidence, finding, other)


def _describe_nat_doubt(evidence: Evidence) -> str:
    """Return an addition to a finding about a blocked port, if other pods may have used up a small NAT's ports."""
    if _describe_new_connections(evidence) and nat_ports.get_nat(evidence.source.platform) is not nat_ports.AWS:
        return "; open connections still work, so either the rule is new, or the NAT has no free port"
    return ""


def _describe_new_connections(evidence: Evidence) -> str:
    """Return which connections to the destination's gateway don't open while older ones work, or an empty string."""
    source = evidence.source
    forward = evidence.measurements.get(measurement_keys.FORWARD)
    has_open_connection = source.consul is not None and source.consul.peers is not None
    if not (forward and has_open_connection) or evidence.destination.is_gateway_internal:
        return ""
    if gateway_causes.has_wrong_address(evidence) or evidence.destination.wrong_target_port:
        return ""
    by_service, _ = gateway_causes.get_local_connections(evidence, evidence.destination)
    if not gateway_causes.is_up(evidence.destination) or (by_service and not by_service.ok):
        return ""
    there = evidence.destination.datacenter
    if forward.reason == "timeout_connect" and forward.failed >= UNANSWERED_SHARE * forward.sent:
        return f"{forward.failed} of {forward.sent} new connections from {source.datacenter} to {there} time out"
    direct = evidence.measurements.get(measurement_keys.AT_REMOTE_GATEWAY)
    through = evidence.measurements.get(measurement_keys.END_TO_END)
    if direct and direct.ok and through and through.reason == "timeout_tls":
        return f"new connections from the gateway of {source.datacenter} to {there} time out, unlike another pod's"
    return ""


def _count_connections(evidence: Evidence) -> int:
    """Return the most connections to the destination that one gateway pod has open, or has closed recently."""
    proxy = evidence.source.gateway
    there = evidence.destination.datacenter
    prefixes = (f"cluster.{there}.internal.", f"cluster.server.{there}.consul.")
    totals = {name: value for name, value in proxy.totals.items() if name.startswith(prefixes)} if proxy else {}
    active = sum(value for name, value in totals.items() if name.endswith(".upstream_cx_active"))
    opening = sum(value for name, value in totals.items() if name.endswith(".upstream_rq_pending_active"))
    return max(active - opening, evidence.source.used_ports)


@NAT.add(
    PORTS_EXHAUSTED,
    "the NAT of the source's cluster has no free port for the destination's gateway",
    symptom="new connections to the other datacenter time out, while open ones keep working",
    evidence="Consul's requests pass on an open connection, new connections from the gateway's node get no response, "
    "and the gateway has many open or recently closed connections to the same address",
    fix=nat_ports.UNKNOWN.hint,
    rank=Rank.ROOT,
)
def _detect_exhausted_ports(evidence: Evidence) -> Problems:
    source = evidence.source
    failure = _describe_new_connections(evidence)
    if not failure:
        return
    found = nat_ports.get_nat(source.platform)
    used = _count_connections(evidence)
    if used >= found.fewest_ports * VISIBLE_SHARE:
        text = f"{failure}, but open connections work; a gateway pod has {used} open or recently closed ones"
        yield Problem(text, source.datacenter, fix=found.hint.replace("CONTEXT", shlex.quote(source.context)))


DROPPED = frozenset({"timeout_connect", "unreachable", "no_route", "prohibited"})

INSIDE_CLUSTERS = Causes[Evidence]("source gateway")


@INSIDE_CLUSTERS.add(
    "packets_dropped",
    "packets inside a cluster are dropped",
    symptom="connections fail, although the target is ready or listening",
    evidence="some connections inside the cluster fail, but connections from other pods succeed, "
    "or the target is ready or listening",
    fix="check the CNI plugin's log, and look for a NetworkPolicy that blocks the connection: "
    "{kubectl_all} get networkpolicies -A",
    explained_by=has_other_reason,
)
def _detect_dropped(evidence: Evidence) -> Problems:
    here = evidence.source.datacenter
    there = evidence.destination.datacenter
    for side, hop in gateway_causes.list_gateways(evidence):
        _, by_pod = gateway_causes.get_local_connections(evidence, side)
        if by_pod and by_pod.reason in DROPPED and side.gateway_ready:  # kubelet's readiness probe comes from the node
            text = f"other pods in {side.datacenter} can't connect to the mesh gateway's pod, although it is ready"
            yield Problem(text, side.datacenter, hop)
    if _is_dropped_before_gateway(evidence):
        text = f"packets from {evidence.route.source} to its gateway are dropped, but packets from other pods arrive"
        yield Problem(text, here, "source gateway")
    if _is_dropped_after_gateway(evidence):
        text = f"packets between the gateways of {here} and {there} are dropped, but packets from other pods arrive"
        yield Problem(text, here, "network")
    pod = evidence.destination.pod
    if pod and _is_listening(evidence) and _is_dropped_before_sidecar(evidence):
        found = evidence.measurements.get(measurement_keys.SIDECAR)
        how = f"fail: {found.reason}" if found and not found.ok else "are dropped"
        yield Problem(
            f"the sidecar in pod {pod.name} is listening, but connections to it {how}", hop="destination sidecar"
        )


def _is_dropped_before_gateway(evidence: Evidence) -> bool:
    """Return whether the gateway never receives the sidecar's connection, but receives one from another pod."""
    sidecar = evidence.source.sidecar
    end_to_end = evidence.measurements.get(measurement_keys.END_TO_END)
    cluster = request_progress.find_service_cluster(sidecar, evidence.route.destination)
    known = evidence.source.consul.lan_gateways if evidence.source.consul else ()
    if not (_uses_one_gateway(evidence) and cluster and _has_only(cluster, known) and end_to_end and end_to_end.ok):
        return False
    gateway = evidence.source.gateway
    onward = request_progress.find_datacenter_cluster(gateway, evidence.route.destination.datacenter)
    has_timed_out = evidence.request is not None and evidence.request.ended == "timeout"
    is_sent = has_timed_out and request_progress.has_opened_connection(sidecar, cluster)
    return is_sent and onward is not None and not request_progress.has_opened_connection(gateway, onward)


def _is_dropped_after_gateway(evidence: Evidence) -> bool:
    """Return whether only the source gateway can't connect to the destination's gateway, but other pods can."""
    gateway = evidence.source.gateway
    cluster = request_progress.find_datacenter_cluster(gateway, evidence.route.destination.datacenter)
    names = (measurement_keys.FORWARD, measurement_keys.AT_REMOTE_GATEWAY)
    others = [evidence.measurements.get(name) for name in names]
    if not (_uses_one_gateway(evidence) and all(found is not None and found.ok for found in others)):
        return False
    end_to_end = evidence.measurements.get(measurement_keys.END_TO_END)
    known = evidence.source.consul.gateways.get(evidence.destination.datacenter, ()) if evidence.source.consul else ()
    is_lost = request_progress.has_opened_connection(gateway, cluster) and not request_progress.has_carried_bytes(
        gateway, cluster
    )
    return bool(is_lost and cluster and _has_only(cluster, known) and end_to_end and not end_to_end.ok)


def _has_only(cluster: EnvoyCluster, known: tuple[tuple[str, int], ...]) -> bool:
    """Return whether an Envoy uses only the address that the probes tried."""
    return len(known) == 1 and cluster.healthy == known


def _uses_one_gateway(evidence: Evidence) -> bool:
    """Return whether the path uses the source's gateway, and no other replica can explain different results."""
    is_known = not evidence.find_error("source gateway") and not sidecar_evidence.has_unresponsive_replica(evidence)
    return evidence.route.crosses and sidecar_evidence.find_gateway_mode(evidence) != "remote" and is_known


def _is_listening(evidence: Evidence) -> bool:
    """Return whether the destination's sidecar listens on its registered address and port."""
    pod = evidence.destination.pod
    proxy = evidence.destination.sidecar
    entry = sidecar_evidence.find_sidecar(evidence.destination)
    if pod is None or entry is None or entry.address != pod.address:
        return False
    places = {*(pod.listening or ()), *(proxy.listeners.values() if proxy else ())}
    return Destination(address=entry.address, port=entry.port, listeners=places).is_listening


def _is_dropped_before_sidecar(evidence: Evidence) -> bool:
    """Return whether packets to the destination's sidecar are dropped, from all pods or only from the gateway."""
    found = evidence.measurements.get(measurement_keys.SIDECAR)
    if found and found.reason in DROPPED | {"refused"}:
        return True
    by_gateway = evidence.measurements.get(measurement_keys.AT_OWN_GATEWAY)
    direct = evidence.measurements.get(measurement_keys.AT_SIDECAR)
    cluster = request_progress.find_service_cluster(evidence.destination.gateway, evidence.route.destination)
    is_sent = request_progress.has_opened_connection(evidence.destination.gateway, cluster)
    has_arrived = evidence.destination.sidecar is None or request_progress.has_accepted(evidence.destination.sidecar)
    is_only = not evidence.find_error("destination gateway") and not sidecar_evidence.has_unresponsive_replica(evidence)
    fails_at_gateway = by_gateway and not by_gateway.ok and direct and direct.ok
    return bool(is_only and fails_at_gateway and is_sent and not has_arrived)


MIN_UNANSWERED = 4
"""Minimum number of unanswered connections to report. Fewer connections can fail because of random packet loss."""

HANDSHAKE_BLOCKED = frozenset({"timeout_tls", "reset", "closed"})
"""Results of a TLS handshake that can mean that a firewall blocks handshakes."""


BETWEEN_CLUSTERS = Causes[Evidence]("network")


def _get_both_directions(evidence: Evidence) -> tuple[Measurement, Measurement] | None:
    """Return the measurements to and from the destination, or None if a gateway may have caused their result."""
    forward, reverse = (evidence.measurements.get(name) for name in measurement_keys.BOTH_DIRECTIONS)
    if forward is None or reverse is None or gateway_causes.has_wrong_address(evidence):
        return None
    for side in (evidence.source, evidence.destination):
        if side.gateway_address is None or side.mismatched_services:
            return None  # the probes may have used a wrong address
        by_service, _ = gateway_causes.get_local_connections(evidence, side)
        if not gateway_causes.is_up(side) or (by_service and not by_service.ok):
            return None
        if side.gateway is not None and not side.gateway.configured:
            return None
    return forward, reverse


def _is_unanswered(found: Measurement) -> bool:
    return found.failed == found.sent and found.reason in DROPPED


def _get_port(side: PathEnd) -> dict[str, str]:
    """Return the public port of a mesh gateway for the fix."""
    return {"port": str(side.gateway_address[1])} if side.gateway_address else {}


def _find_blocked_direction(evidence: Evidence) -> tuple[PathEnd, PathEnd] | None:
    """Return the direction in which packets are lost, if only one gateway received connection attempts."""
    source = evidence.source
    destination = evidence.destination
    if source.half_open and destination.half_open is False:
        return source, destination
    if destination.half_open and source.half_open is False:
        return destination, source
    return None


def _has_loss(found: Measurement) -> bool:
    lost = found.failed + found.resent
    if _is_partly_unanswered(found):
        return False
    return is_lossy(lost, found.sent) and found.failed < found.sent


def _is_partly_unanswered(found: Measurement) -> bool:
    """Return whether some connections get no response and all other connections lose no packets.

    Random loss would affect all connections.
    """
    fewer = min(found.failed, found.sent - found.failed)
    return found.failed >= MIN_UNANSWERED and found.resent * 8 < fewer and found.reason in DROPPED


def _directions(evidence: Evidence) -> Iterator[tuple[str, Measurement, str, str]]:
    ends = (evidence.source.datacenter, evidence.destination.datacenter)
    for name, (begin, end) in ((measurement_keys.FORWARD, ends), (measurement_keys.REVERSE, ends[::-1])):
        if found := evidence.measurements.get(name):
            yield name, found, begin, end


def _has_timed_out(evidence: Evidence) -> bool:
    return evidence.request is not None and evidence.request.ended == "timeout"


def _is_handshake_blocked(evidence: Evidence) -> bool:
    """Return whether TCP connections from the source's cluster succeed and TLS handshakes fail.

    Handshakes from the gateway's own cluster must succeed, and no unresponsive replica may explain the difference.
    """
    forward = evidence.measurements.get(measurement_keys.FORWARD)
    remote = evidence.measurements.get(measurement_keys.AT_REMOTE_GATEWAY)
    local = evidence.measurements.get(measurement_keys.AT_OWN_GATEWAY)
    if not (forward and forward.ok and not _has_loss(forward) and remote and local and local.ok):
        return False
    sidecar = evidence.destination.sidecar
    if remote.reason != "timeout_tls" and sidecar and sidecar.growth("cluster.local_app.", "upstream_cx_connect_fail"):
        return False  # the sidecar closes connections that it can't forward, before a distant handshake ends
    is_known = not evidence.find_error("destination gateway") and not sidecar_evidence.has_unresponsive_replica(
        evidence
    )
    return remote.reason in HANDSHAKE_BLOCKED and is_known


@BETWEEN_CLUSTERS.add(
    "link_cut",
    "there is no network connection between the two datacenters",
    symptom="connections fail, and Serf marks the other datacenter's servers as failed",
    evidence="neither gateway responds to the other cluster, but each gateway responds in its own cluster",
    fix="ask the network team to allow TCP port {port} between {source_dc} and {destination_dc}, and to check routes, "
    "peering and firewalls",
    explained_by=_is_nat_at_fault,
)
def _detect_no_connection(evidence: Evidence) -> Problems:
    pair = _get_both_directions(evidence)
    if pair is None or not all(_is_unanswered(found) for found in pair) or _find_blocked_direction(evidence):
        return
    routers = evidence.measurements.get(measurement_keys.ROUTERS)
    last = f"; the last router that responds is {routers.answers[-1]}" if routers and routers.answers else ""
    ends = f"{evidence.source.datacenter} and {evidence.destination.datacenter}"
    text = f"all connections between {ends} fail ({pair[0].reason}){last}"
    yield Problem(text, evidence.source.datacenter, names=_get_port(evidence.destination))


@BETWEEN_CLUSTERS.add(
    "link_cut_one_way",
    "packets are lost in one direction between the two datacenters",
    symptom="connections time out in both directions, because responses are lost",
    evidence="one gateway receives connection attempts that stay half-open (SYN_RECV), "
    "and the other gateway receives none",
    fix="ask the network team to check outgoing traffic of {datacenter}: asymmetric routes, egress rules and NAT",
)
def _detect_blocked_direction(evidence: Evidence) -> Problems:
    pair = _get_both_directions(evidence)
    direction = _find_blocked_direction(evidence)
    if pair and direction and all(_is_unanswered(found) for found in pair):
        begin, end = (side.datacenter for side in direction)
        text = f"packets from {end} reach {begin}, but packets from {begin} don't reach {end}"
        yield Problem(text, begin)


@BETWEEN_CLUSTERS.add(
    "gateway_port_blocked",
    "the port of a mesh gateway is blocked",
    symptom="connections to the gateway get no response",
    evidence="connections to one gateway get no response, but the other gateway responds",
    fix="allow TCP port {port} to the mesh gateway of {datacenter} in its security group, "
    "firewall and load balancer source ranges",
    explained_by=_is_nat_at_fault,
)
def _detect_blocked_port(evidence: Evidence) -> Problems:
    pair = _get_both_directions(evidence)
    if pair is None:
        return
    forward, reverse, source, destination = *pair, evidence.source, evidence.destination
    for found, other, here, there in (
        (forward, reverse, source, destination),
        (reverse, forward, destination, source),
    ):
        if _is_unanswered(found) and not _is_unanswered(other) and not there.wrong_target_port:
            text = (
                f"connections from {here.datacenter} to the mesh gateway of {there.datacenter} fail "
                f"({found.reason}), but the mesh gateway of {here.datacenter} responds to {there.datacenter}"
            )
            doubt = _describe_nat_doubt(evidence) if here is source else ""
            yield Problem(text + doubt, there.datacenter, names=_get_port(there))


@BETWEEN_CLUSTERS.add(
    "gateway_port_refused",
    "the load balancer of a mesh gateway refuses connections",
    symptom="connections are refused or reset immediately",
    evidence="connections from the other cluster are refused or reset, or the public Service has a wrong target port, "
    "but the gateway responds in its own cluster",
    fix="check the load balancer's targets and health checks in the cloud console, then the Service: "
    "{kubectl} describe service meshkit-mesh-gateway",
)
def _detect_refused_port(evidence: Evidence) -> Problems:
    """Also report a wrong target port whose connections get no response, because a NetworkPolicy drops them."""
    pair = _get_both_directions(evidence)
    if pair is None:
        return
    for found, side in zip(pair, (evidence.destination, evidence.source), strict=True):
        if side.wrong_target_port and found.failed == found.sent:
            text = f"the public Service of {side.datacenter}'s gateway forwards to port {side.wrong_target_port}"
            yield Problem(f"{text}, which the gateway's pods don't have", side.datacenter)
    if pair[0].reason in ("refused", "reset") and not evidence.destination.wrong_target_port:
        there = evidence.destination.datacenter
        yield Problem(
            f"connections to the public address of {there}'s gateway fail ({pair[0].reason}), but the gateway is up"
        )


@BETWEEN_CLUSTERS.add(
    "mtu_black_hole",
    "large packets are dropped between the two datacenters",
    symptom="connections succeed, but TLS handshakes and large responses time out",
    evidence="larger ICMP echoes get neither an answer nor an ICMP error, "
    "or TLS handshakes fail and the path MTU can't be determined",
    fix='allow ICMP "fragmentation needed" messages, or lower the MTU of the nodes or the tunnel',
    severity="warning",
)
def _detect_mtu_black_hole(evidence: Evidence) -> Problems:
    found = evidence.measurements.get(measurement_keys.MTU)
    if not found:
        return
    here = evidence.source.datacenter
    for answer in found.answers:
        if MTU_BLACK_HOLE in answer:
            is_cause = _has_timed_out(evidence) or _is_handshake_blocked(evidence)
            severity: Severity | None = "error" if is_cause else None
            yield Problem(f"from {here} to {evidence.destination.datacenter}: {answer}", here, severity=severity)
            return
    if found.reason == "timeout_mtu" and _is_handshake_blocked(evidence):
        text = "TCP connections succeed, but TLS handshakes fail and the path MTU could not be determined"
        yield Problem(text, here, severity="error")


@BETWEEN_CLUSTERS.include(LOSS, explained_by=has_other_reason)
def _observe_loss(evidence: Evidence) -> Iterator[Link]:
    for _, found, begin, end in _directions(evidence):
        if _has_loss(found):
            lost = found.failed + found.resent
            is_heavy = lost > HEAVY_LOSS * found.sent
            yield Link(begin, end, sent=found.sent, lost=lost, can_explain=is_heavy and not evidence.succeeded)
            return  # each handshake crosses both directions


@BETWEEN_CLUSTERS.add(
    "gateway_partly_reachable",
    "some connections to a mesh gateway get no response",
    symptom="some requests time out and others succeed",
    evidence="of many simultaneous connections, some get no response and the other connections lose no packets",
    fix="find the failed gateway pod or load balancer target: {kubectl} get pods -l component=mesh-gateway -o wide",
    severity="warning",
    explained_by=has_other_reason,
)
def _detect_partly_unanswered(evidence: Evidence) -> Problems:
    for name, found, begin, end in _directions(evidence):
        if _is_partly_unanswered(found):
            text = (
                f"{found.failed} of {found.sent} connections from {begin} to the mesh gateway of {end} get no "
                "response, but the other connections succeed immediately"
            )
            is_cause = name == measurement_keys.FORWARD and not evidence.succeeded
            yield Problem(text, end, severity="suspected" if is_cause else None)


@BETWEEN_CLUSTERS.include(LATENCY)
def _observe_latency(evidence: Evidence) -> Iterator[Link]:
    found = evidence.measurements.get(measurement_keys.FORWARD)
    if found and found.rtt_s:
        ends = (evidence.source.datacenter, evidence.destination.datacenter)
        yield Link(*ends, rtt_s=found.rtt_s, can_explain=_has_timed_out(evidence))


@BETWEEN_CLUSTERS.add(
    "handshake_blocked",
    "TCP connections succeed, but TLS handshakes are blocked",
    symptom="connections to the gateway hang or are reset after they are established",
    evidence="a TLS handshake from the other cluster fails, "
    "but a TLS handshake from the gateway's own cluster succeeds",
    fix="look for a firewall or proxy that inspects TLS between {source_dc} and {destination_dc}. "
    "If ICMP is blocked, check the MTU as well",
    severity="suspected",
)
def _detect_blocked_handshake(evidence: Evidence) -> Problems:
    if _is_handshake_blocked(evidence):
        text = (
            f"TCP connections to the mesh gateway of {evidence.destination.datacenter} succeed, but TLS handshakes "
            "succeed only from the gateway's own cluster"
        )
        yield Problem(text, evidence.source.datacenter)
