"""Read the state of all clusters at the same time, for the health checks.

Each datacenter's state has two independent parts: what Kubernetes reports, and what Consul's servers report. If a
cluster or its servers are unreachable, the state contains the error. The links between datacenters follow from the WAN
members that each one reports. Waits call ``observe`` every few seconds, so costly reads are in ``slow_observations``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from itertools import permutations
from typing import NamedTuple

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_labels, get_latest_start, is_ready
from meshkit.base.model.federation import Datacenter, host_port
from meshkit.base.model.federation_state import (
    CertificateState,
    ConsulState,
    DatacenterState,
    FederationState,
    GatewayState,
    LinkState,
    RenewalState,
    ServerState,
)
from meshkit.clusters.backends.client_protocols import Consul, Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import Call, call_all, call_each, call_together
from meshkit.clusters.node_states import count_ready, get_lost_node, list_lost_nodes
from meshkit.clusters.wrappers import shared_reads
from meshkit.mesh.consul import acl, config_entries, failover_entries, gateway_service
from meshkit.mesh.consul.config_entries import DEFAULT_DENY, PROXY_DEFAULTS, RESOLVER
from meshkit.mesh.consul.consul_names import CA, GATEWAY, GATEWAY_SERVICE, MESH_SELECTOR, SERVER_CERT
from meshkit.mesh.consul.mesh_images import list_envoys
from meshkit.mesh.federation import certificate_deadlines, markers, mesh_components
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.mesh.pki import certs

Drift = Callable[[Datacenter], tuple[str, ...]]

CONSUL_READS = 3
"""The number of simultaneous requests to a Consul server. Each needs a port forward of its own."""


def observe(context: Context, find_drift: Drift = lambda _: ()) -> FederationState:
    """Return the state of the federation. ``find_drift`` returns a datacenter's differences from the desired state."""
    datacenters = context.federation.datacenters
    # Drift also depends on other clusters. If one is unreachable, this must not delay the rest.
    calls: dict[tuple[str, str], Call] = {("drift", dc.name): partial(find_drift, dc) for dc in datacenters}
    calls |= {
        ("state", dc.name): partial(_try_datacenter, context, dc, neighbor)
        for dc, neighbor in find_neighbors(datacenters)
    }
    with shared_reads.shared(context.clock):
        results, errors = call_all(calls)
    found = tuple(
        _add_drift(results["state", dc.name], results.get(("drift", dc.name), ()), errors.get(("drift", dc.name)))
        for dc in datacenters
    )
    return FederationState(
        context.federation.name, seen_at=context.clock.now(), datacenters=found, links=tuple(find_links(found))
    )


def find_neighbors(datacenters: Sequence[Datacenter]) -> Iterator[tuple[Datacenter, Datacenter]]:
    """Yield each datacenter with its neighbor, which is the next datacenter.

    The neighbor of the last datacenter is the first datacenter.
    """
    return zip(datacenters, (*datacenters[1:], *datacenters[:1]), strict=True)


def find_links(states: Sequence[DatacenterState]) -> Iterator[LinkState]:
    """Yield the link from each datacenter to each other datacenter, with the reason if the link is broken."""
    for source, target in permutations(states, 2):
        reason = find_link_problem(source, target)
        is_known = not source.error and not target.error
        yield LinkState(source.name, target.name, healthy=not reason, reason=reason, is_known=is_known)


def read_datacenter(context: Context, dc: Datacenter, neighbor: Datacenter) -> DatacenterState:
    """Return the state of a datacenter. Raise MeshkitError if its cluster can't be read."""
    results, errors = call_all(
        {
            "cluster": partial(_read_cluster, context, dc),
            "consul": lambda: _read_consul(context.consul(dc.name), dc, neighbor.name),
        }
    )
    if "cluster" in errors:
        raise errors["cluster"]
    denials.raise_first(errors.values())  # the servers may be healthy
    state: DatacenterState = results["cluster"]
    if "consul" in errors:
        return replace(state, consul_error=errors["consul"].message, marked_primary=_read_marked_primary(context, dc))
    renewal = certificate_deadlines.limit_to_served(state.renewal, context.consul(dc.name), dc)
    return replace(state, consul=results["consul"], consul_version=results["consul"].version, renewal=renewal)


def _read_marked_primary(context: Context, dc: Datacenter) -> str:
    """Return the primary that a cluster names. After a promotion, Consul refuses the token of an outdated machine."""
    with suppress(MeshkitError):  # the servers' error is reported anyway
        if marker := markers.read_marker(context.kube[dc.name], dc.namespace):
            return marker.primary
    return ""


def create_unreadable_state(dc: Datacenter, error: str) -> DatacenterState:
    """Return the state of a datacenter whose cluster can't be read."""
    return DatacenterState(dc.name, context=dc.context, primary=dc.primary, namespace=dc.namespace, error=error)


def _try_datacenter(context: Context, dc: Datacenter, neighbor: Datacenter) -> DatacenterState:
    try:
        return read_datacenter(context, dc, neighbor)
    except MeshkitError as error:
        return create_unreadable_state(dc, error.message)


def _add_drift(state: DatacenterState, drift: tuple[str, ...], error: MeshkitError | None) -> DatacenterState:
    """Return a state with the result of the comparison, unless its whole cluster can't be read."""
    if state.error:
        return state
    if error:
        return replace(state, drift_error=f"can't compare the cluster with the desired state: {error.text}")
    return replace(state, drift=drift)


def _read_cluster(context: Context, dc: Datacenter) -> DatacenterState:
    state: DatacenterState
    state, certificates = call_together(partial(_read_pods, context, dc), partial(_read_certificates, context, dc))
    if dc.primary:
        former = tuple(each.datacenter for each in context.federation.former_primaries)
        state = replace(state, promotion=context.federation.promotion, former_primaries=former)
    return replace(state, **certificates._asdict())


def _read_pods(context: Context, dc: Datacenter) -> DatacenterState:
    kube = context.kube[dc.name]
    version = kube.version()
    skew = kube.clock() - context.clock.now()
    pods = kube.list("Pod", dc.namespace, selector=MESH_SELECTOR)
    return DatacenterState(
        dc.name,
        context=dc.context,
        primary=dc.primary,
        namespace=dc.namespace,
        version=version,
        platform=dc.platform,
        skew_s=skew.total_seconds(),
        servers=_create_servers(_select(pods, "server")),
        gateway=_read_gateway(context, kube, dc, _select(pods, "mesh-gateway")),
        envoys=list_envoys(dc, pods),
        lost_nodes=list_lost_nodes(pods),
    )


class _Certificates(NamedTuple):
    """The fields of ``DatacenterState`` about certificates."""

    renewal: RenewalState
    certificates: tuple[CertificateState, ...] = ()
    certificates_error: str = ""


def _read_certificates(context: Context, dc: Datacenter) -> _Certificates:
    kube = context.kube[dc.name]
    try:
        stored = certificate_deadlines.read_stored(kube, dc)
    except certificate_deadlines.NoKeeperError as error:
        renewal = RenewalState(keeper_problem=certificate_deadlines.find_keeper_problem(kube, dc))
        return _Certificates(renewal, certificates_error=error.text)
    time = kube.clock()
    certificates = tuple(_inspect_certificates(stored.ca, stored.server, time))
    return _Certificates(certificate_deadlines.read_renewal(kube, dc, stored, time), certificates)


def _select(pods: Sequence[Manifest], component: str) -> list[Manifest]:
    return [pod for pod in pods if {"app": "consul", "component": component}.items() <= get_labels(pod).items()]


def _create_servers(pods: Sequence[Manifest]) -> tuple[ServerState, ...]:
    by_name = {pod["metadata"]["name"]: pod for pod in pods}
    return tuple(
        ServerState(
            name,
            address=pod.get("status", {}).get("podIP", ""),
            healthy=is_ready(pod),
            started_at=get_latest_start(pod),
            is_lost=get_lost_node(pod) is not None,
        )
        for name, pod in sorted(by_name.items())
    )


def _read_gateway(context: Context, kube: Kube, dc: Datacenter, pods: Sequence[Manifest]) -> GatewayState:
    service = kube.get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    deployment = kube.get(Ref("Deployment", GATEWAY, dc.namespace)) or {"spec": {}, "status": {}}
    address = mesh_components.read_gateway_address(kube, dc, service)
    return GatewayState(
        address,
        port=dc.gateway_port,
        ready=count_ready(deployment, pods),
        desired=deployment["spec"].get("replicas", 0),
        resolved=_resolve(context, address),
        exposed_at=gateway_service.find_public_address(service, context.resolve) if dc.gateway_internal else "",
    )


def _resolve(context: Context, address: str) -> tuple[str, ...]:
    """Return the IP addresses for a gateway's address, which can be a host name or empty."""
    if gateway_service.is_hostname(address):
        return context.resolve(address)
    return (address,) if address else ()


def _inspect_certificates(ca: str, server: str, now: datetime) -> Iterator[CertificateState]:
    for name, pem in ((CA, ca), (SERVER_CERT, server)):
        if pem:
            info = certs.inspect(pem)
            is_server = name == SERVER_CERT
            faults = tuple(certs.find_faults(pem, info.sans, ca, now, renew_below=0)) if is_server else ()
            yield CertificateState(
                name, not_before=info.not_before, not_after=info.not_after, fingerprint=info.fingerprint, faults=faults
            )


def _read_consul(consul: Consul, dc: Datacenter, neighbor: str) -> ConsulState:
    """Read the state of a datacenter's Consul servers, and the catalogs of the datacenter and its neighbor.

    With 200 datacenters, reading the catalogs of all datacenters from each one would take 40,000 calls.
    """
    reads: list[Call] = [
        partial(_read_catalogs, consul, dc.name, neighbor),
        partial(consul.config_entries, config_entries.INTENTIONS),
        partial(consul.config_entries, PROXY_DEFAULTS),
        partial(consul.config_entries, RESOLVER),
        consul.gateways,
        consul.wan_members,
        consul.leader,
        dict if dc.primary else consul.acl_replication,
        partial(certificate_deadlines.read_mesh_ca_deadline, consul),
    ]
    found = call_each(lambda read: read(), reads, limit=CONSUL_READS)
    (catalogs, unavailable), rules, defaults, resolvers, gateways, members, leader, replication, deadline = found
    intentions = config_entries.intentions(rules)
    allowed = {rule.destination for rule in intentions if rule.action == "allow"}
    return ConsulState(
        leader=leader,
        wan={member.name: member.status for member in members},
        gateways=frozenset(gateways),
        replication="" if dc.primary else acl.find_replication_problem(replication),
        gateway_mode=config_entries.gateway_mode(defaults),
        default_deny=DEFAULT_DENY in intentions,
        catalogs=catalogs,
        unavailable=unavailable,
        advertised={
            name: frozenset(host_port(*gateway_service.get_registered_address(entry)) for entry in entries)
            for name, entries in gateways.items()
        },
        wan_addresses={member.name: member.address for member in members},
        failovers=failover_entries.parse(defaults, resolvers),
        accessible=frozenset(allowed | {name for _, name in config_entries.find_permission_pairs(rules)}),
        version=find_oldest_version(members, dc.name),
        ca_deadline=deadline,
        primary=replication.get("SourceDatacenter", ""),
    )


def _read_catalogs(consul: Consul, *datacenters: str) -> tuple[dict[str, frozenset[str]], dict[str, str]]:
    """Return the services of datacenters, and why some can't be read."""
    catalogs = {}
    unavailable = {}
    for name in dict.fromkeys(datacenters):
        try:
            catalogs[name] = frozenset(consul.services(name))
        except MeshkitError as error:
            denials.raise_first([error])
            catalogs[name] = frozenset()
            unavailable[name] = error.text
    return catalogs, unavailable


def find_link_problem(source: DatacenterState, target: DatacenterState) -> str:
    """Return why the source's Consul servers don't reach all Consul servers of the target, or an empty string.

    Check catalog queries too, because gossip reports a broken connection only after half a minute. Ignore servers on
    lost nodes while the target has other servers, because the link isn't at fault.
    """
    if source.consul is None or target.error:
        return source.error or source.consul_error or target.error
    if not target.servers:
        return f"{target.name} has no Consul server"
    for server in [each for each in target.servers if not each.is_lost] or target.servers:
        status = source.consul.wan.get(f"{server.name}.{target.name}")
        if status != "alive":
            return f"{server.name} is marked as {status}" if status else f"{server.name} is not in the WAN pool"
    if target.name not in source.consul.catalogs and target.consul and source.name in target.consul.unavailable:
        return "queries in the opposite direction fail"  # a datacenter queries only its neighbor
    error = source.consul.unavailable.get(target.name, "")
    if error and (lost := (*source.lost_nodes, *target.lost_nodes)):
        return f"queries fail while {lost[0]} doesn't respond"
    return error
