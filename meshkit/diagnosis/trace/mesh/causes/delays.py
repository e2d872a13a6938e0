"""Detect the phase that makes a successful request slow, other than the network and the service."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, SLOW_STEP_S
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.diagnosis.trace.mesh.timeouts import format_seconds

CAUSES = Causes[Evidence]("destination sidecar")


def _list_delays(evidence: Evidence) -> Iterator[tuple[Hop, float]]:
    """Yield the time that each Envoy adds. It is the difference between handshakes with and without the Envoy."""
    times = {key: each.total_s for key, each in evidence.measurements.items() if each.ok and each.total_s is not None}
    if measurement_keys.AT_SIDECAR in times:
        yield "destination sidecar", min(times[key] for key in measurement_keys.HANDSHAKES if key in times)
    gateways: dict[Hop, tuple[str, str]] = {
        "destination gateway": (measurement_keys.AT_OWN_GATEWAY, measurement_keys.AT_SIDECAR),
        "source gateway": (measurement_keys.END_TO_END, measurement_keys.AT_REMOTE_GATEWAY),
    }
    for _, hop in list_gateways(evidence):
        through, without = gateways[hop]
        if through in times and without in times:
            yield hop, times[through] - times[without]


@CAUSES.add(
    "envoy_slow",
    "a sidecar or a mesh gateway delays connections",
    symptom="requests on new connections are slow",
    evidence="the tagged request took over a second, and the Envoy adds over half a second to TLS handshakes",
    fix="give the Envoy more CPU. Show its resources with: {describe_pod}",
    severity="warning",
    rank=Rank.VAGUE,
)
def _detect_slow_envoy(evidence: Evidence) -> Problems:
    request = evidence.request
    network = evidence.measurements.get(measurement_keys.FORWARD)
    has_loss = network is not None and network.resent > 0  # a resent packet delays a handshake too
    if not request or not evidence.succeeded or request.took_s <= SLOW_RESPONSE_S or has_loss:
        return
    for hop, seconds in _list_delays(evidence):
        if seconds > SLOW_STEP_S:
            side = evidence.source if hop == "source gateway" else evidence.destination
            text = (
                f"the response took {request.took_s:.1f} s, and the {hop} adds {format_seconds(seconds)} to handshakes"
            )
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "consul_dns_slow",
    "DNS lookups of the destination are slow",
    hop="lookup",
    symptom="each new connection waits for its lookup",
    evidence="with --by-name, the lookup took over a second",
    fix="find the slow step between the cluster's DNS and Consul: meshkit dns status",
    severity="warning",
    rank=Rank.VAGUE,
)
def _detect_slow_lookup(evidence: Evidence) -> Problems:
    lookup = evidence.measurements.get(measurement_keys.DNS)
    if not (evidence.by_name and lookup and lookup.ok and lookup.total_s and lookup.total_s > SLOW_RESPONSE_S):
        return
    text = f"the lookup took {format_seconds(lookup.total_s)}"
    fix = ""
    if (other := evidence.measurements.get(measurement_keys.CLUSTER_DNS)) and other.total_s:
        text += f", and the lookup of a cluster name took {format_seconds(other.total_s)}"
        fix = "give the cluster's DNS more replicas" if other.total_s > SLOW_RESPONSE_S else ""
    yield Problem(text, evidence.source.datacenter, fix=fix)
