"""Probe the network and TLS handshakes from inside both clusters. Results have the keys in ``measurement_keys``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.engine.hops import ServicePath
from meshkit.diagnosis.trace.mesh import measurement_keys, sidecar_evidence
from meshkit.diagnosis.trace.mesh.collect.consul_view_reader import Unavailable
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement, PathEnd
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, service_sni
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.probes.control import agent_runs
from meshkit.probes.control.agent_runs import ProbePlan, RunLength
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.mechanisms.dns import DnsTarget
from meshkit.probes.mechanisms.path import PathTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe, ProbeTarget
from meshkit.probes.reasons import OK
from meshkit.probes.sample import Series

Address = tuple[str, int]
CONNECTS = 8
"""The number of simultaneous test connections in each direction. After a fault, as many follow.

Each one holds one of as few as 64 NAT ports. They detect a loss of 10% of the packets in 19 of 20 traces.
"""

CONNECT_S = 2.5
PATH_S = 3.0
MTU_S = 6.0
HANDSHAKE_S = 2.0

# GRACE_S is the additional time in seconds to start the probe agent on a busy node. WINDOW_S is the number of seconds
# between the agent's reports.
GRACE_S = 6.0
WINDOW_S = 0.5

CLUSTER_NAME = "kubernetes.default.svc.cluster.local."
"""The name to test the cluster's DNS. Any response shows that DNS works, even if the name doesn't exist."""

MAX_INSTANCES = 10
UNREACHABLE = "the cluster's API server is unreachable"


@dataclass
class RunProgress:
    """The results that have arrived so far. They remain available if a deadline ends the run."""

    windows: list[Summary] = field(default_factory=list)
    unavailable: Unavailable = field(default_factory=dict)

    @property
    def measurements(self) -> dict[str, Measurement]:
        """Return the results by measurement key."""
        return {
            series.probe: create_measurement(found) for series, found in merge_summaries(tuple(self.windows)).items()
        }


def probe_network(  # noqa: PLR0913 - both ends, the options of the trace, and where results go
    context: Context,
    route: ServicePath,
    source: PathEnd,
    destination: PathEnd,
    progress: RunProgress,
    *,
    by_name: bool = False,
) -> None:
    """Probe gateways and DNS without sending anything to a service."""
    probes: dict[str, list[Probe]] = {}

    def add(side: PathEnd, name: str, target: ProbeTarget, timeout_s: float, times: int = 1) -> None:
        probes.setdefault(side.datacenter, []).extend(_create_probes(side, name, target, timeout_s, times))

    if route.crosses:
        if public := get_public_address(source, destination):
            add(source, measurement_keys.FORWARD, TcpTarget(*public), CONNECT_S, CONNECTS)
            add(source, measurement_keys.ROUTERS, PathTarget(*public), PATH_S)
            add(source, measurement_keys.MTU, PathTarget(*public, method="icmp", mtu=True), MTU_S)
        if public := get_public_address(destination, source):
            add(destination, measurement_keys.REVERSE, TcpTarget(*public), CONNECT_S, CONNECTS)
        for side, name in (
            (source, measurement_keys.SOURCE_GATEWAY),
            (destination, measurement_keys.DESTINATION_GATEWAY),
        ):
            if local := get_local_address(side):
                add(side, name, TcpTarget(*local), CONNECT_S)
            if side.gateway_pods:
                target = TcpTarget(side.gateway_pods[0].address, GATEWAY_CONTAINER_PORT)
                add(side, f"{name}{measurement_keys.POD_SUFFIX}", target, CONNECT_S)
    there = route.destination
    service = there.service if by_name else "consul"
    add(source, measurement_keys.DNS, DnsTarget(f"{service}.service.{there.datacenter}.consul."), CONNECT_S)
    add(source, measurement_keys.CLUSTER_DNS, DnsTarget(CLUSTER_NAME), CONNECT_S)
    _run(context, probes, identities={}, progress=progress, sides=(source, destination))


def _create_probes(side: PathEnd, name: str, target: ProbeTarget, timeout_s: float, times: int) -> list[Probe]:
    series = Series(source=side.datacenter, destination="", service="", probe=name)
    return [
        Probe(id=f"{name}/{number}", series=series, target=target, interval_s=10.0, timeout_s=timeout_s)
        for number in range(times)
    ]


def _repeat_doubtful_connects(source: PathEnd, destination: PathEnd, progress: RunProgress) -> dict[str, list[Probe]]:
    """Return more connections for both directions if some, but not all, of the first ones had a fault."""
    first = [found for name, found in progress.measurements.items() if name in measurement_keys.BOTH_DIRECTIONS]
    if not any(each.resent or 0 < each.failed < each.sent for each in first):
        return {}
    directions = zip(measurement_keys.BOTH_DIRECTIONS, ((source, destination), (destination, source)), strict=True)
    return {
        here.datacenter: _create_probes(here, name, TcpTarget(*public), CONNECT_S, CONNECTS)
        for name, (here, there) in directions
        if (public := get_public_address(here, there))
    }


def probe_handshakes(
    context: Context, route: ServicePath, source: PathEnd, destination: PathEnd, progress: RunProgress
) -> None:
    """Make TLS handshakes with a mesh certificate and the destination's SNI at each hop."""
    domain = next((side.consul.trust_domain for side in (destination, source) if side.consul), "")
    if not domain:
        progress.unavailable[DataSource("TLS handshakes")] = MeshkitError("the mesh's trust domain is unknown")
        return
    probes = _repeat_doubtful_connects(source, destination, progress)
    if sidecar := get_sidecar_address(destination):
        # Even a bare connection makes a sidecar connect to its service, so this can't run before the tagged request.
        connect = _create_probes(destination, measurement_keys.SIDECAR, TcpTarget(*sidecar), CONNECT_S, times=1)
        probes.setdefault(destination.datacenter, []).extend(connect)
    there = route.destination
    for side, name, address, identity in _list_handshakes(route, source, destination):
        target = TlsTarget(
            *address,
            server_name=service_sni(there.service, there.datacenter, domain),
            spiffe=f"spiffe://{domain}/ns/default/dc/{there.datacenter}/svc/{there.service}",
            verify="mesh",
            identity=identity,
        )
        series = Series(source=side.datacenter, destination="", service="", probe=name)
        probes.setdefault(side.datacenter, []).append(
            Probe(id=name, series=series, target=target, interval_s=10.0, timeout_s=HANDSHAKE_S)
        )
    identities = {source.datacenter: frozenset({route.source.service})}
    _run(context, probes, identities, progress, (source, destination))


def _list_handshakes(
    route: ServicePath, source: PathEnd, destination: PathEnd
) -> Iterator[tuple[PathEnd, str, Address, str]]:
    """Yield the cluster, measurement key, address and client identity of each handshake."""
    if route.crosses:
        if local := get_local_address(source):
            yield source, measurement_keys.END_TO_END, local, route.source.service
        if public := get_public_address(source, destination):
            yield source, measurement_keys.AT_REMOTE_GATEWAY, public, route.source.service
        if local := get_local_address(destination):
            yield destination, measurement_keys.AT_OWN_GATEWAY, local, "mesh"
    if sidecar := get_sidecar_address(destination):
        yield destination, measurement_keys.AT_SIDECAR, sidecar, "mesh"
    for host, port in get_other_instances(destination):
        yield destination, f"{measurement_keys.OTHER_INSTANCE}{host}:{port}", (host, port), "mesh"
    for side, name in ((source, measurement_keys.SOURCE_POD), (destination, measurement_keys.DESTINATION_POD)):
        ready = [pod.address for pod in side.gateway_pods if pod.ready][:MAX_INSTANCES]
        if route.crosses and len(ready) > 1:
            for address in ready:
                yield side, f"{name}{address}", (address, GATEWAY_CONTAINER_PORT), "mesh"


def get_public_address(here: PathEnd, there: PathEnd) -> Address | None:
    """Return the gateway address of ``there`` that is registered in ``here``.

    Without a registered address, return the gateway's real address.
    """
    known = here.consul.gateways.get(there.datacenter, ()) if here.consul else ()
    return known[0] if known else there.gateway_address


def get_local_address(side: PathEnd) -> Address | None:
    """Return the address at which sidecars connect to their own gateway."""
    known = side.consul.lan_gateways if side.consul else ()
    return known[0] if known else side.gateway_service


def get_sidecar_address(side: PathEnd) -> Address | None:
    """Return the registered address of the service's sidecar."""
    entry = sidecar_evidence.find_sidecar(side)
    return (entry.address, entry.port) if entry else None


def get_other_instances(side: PathEnd) -> list[Address]:
    """Return the addresses of the other healthy sidecars of the service."""
    known = (side.consul.sidecars if side.consul else ()) or ()
    found = ((entry.address, entry.port) for entry in known if not entry.critical)
    return [at for at in dict.fromkeys(found) if at != get_sidecar_address(side)][:MAX_INSTANCES]


def _run(
    context: Context,
    probes: Mapping[str, Sequence[Probe]],
    identities: Mapping[str, frozenset[str]],
    progress: RunProgress,
    sides: tuple[PathEnd, PathEnd],
) -> None:
    """Run probes in both clusters, except in a cluster that was unreachable before."""
    unreachable = {side.datacenter: UNREACHABLE for side in sides if not side.reachable}
    plan = ProbePlan({dc: tuple(found) for dc, found in probes.items() if dc not in unreachable}, identities=identities)
    length = RunLength(count=1, window_s=WINDOW_S, grace_s=GRACE_S)
    _, missing = agent_runs.collect_windows(
        context, plan, length, on_windows=progress.windows.extend, get_identity=partial(mesh_runs.get_identity, context)
    )
    for dc, why in {**missing, **unreachable}.items():
        progress.unavailable |= {DataSource(probe.series.probe, dc): MeshkitError(why) for probe in probes.get(dc, ())}


def create_measurement(summary: Summary) -> Measurement:
    """Return the summary of a series with its most frequent failure as reason."""
    failures = {reason: number for reason, number in summary.reasons.items() if reason != OK}
    reason = max(failures, key=lambda name: failures[name]) if failures else OK
    return Measurement(
        reason,
        detail=summary.fault,
        rtt_s=summary.rtt.quantile(0.5) if summary.rtt.count else None,
        total_s=summary.total.quantile(0.5) if summary.total.count else None,
        sent=summary.sent,
        failed=summary.failed,
        resent=summary.resent,
        answers=summary.answers,
    )
