"""Check the links between datacenters: the mesh gateways, and the traffic of Consul's servers through them.

A gateway needs ready pods and a public address, which Consul must advertise to all other datacenters. The servers'
WAN gossip and catalog queries take the same route as requests. So they show a broken link without a test request,
and a failed check of a gateway or a server usually explains them.
"""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.model.federation import host_port
from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check, create_unreadable
from meshkit.mesh.consul.consul_names import probe_service


def _find_missing_address(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if not dc.error and not dc.gateway.address:
            yield Problem(f"{dc.name}: the gateway's public Service is missing or has no address", dc.name)


def _find_not_ready(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if not dc.error and (dc.gateway.ready < dc.gateway.desired or not dc.gateway.desired):
            text = f"{dc.name}: {dc.gateway.ready} of {dc.gateway.desired} gateway pods are ready"
            yield Problem(text, dc.name, is_partial=dc.gateway.ready > 0)


def _find_unknown(state: FederationState) -> Problems:
    names = {dc.name for dc in state.datacenters}
    for dc in state.datacenters:
        unknown = names - dc.consul.gateways if dc.consul else set()
        if unknown:
            text = f"{dc.name} has no addresses for the mesh gateways of {', '.join(sorted(unknown))}"
            yield add_restart(state, Problem(text, dc.name, destination=min(unknown)))


def _find_unresolved(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.gateway.address and not dc.gateway.resolved:
            yield Problem(f"{dc.name}: can't resolve {dc.gateway.address} on this machine", dc.name)


def _find_outdated_address(state: FederationState) -> Problems:
    """Find datacenters for which Consul doesn't advertise the gateway's current address.

    Other addresses may be registered too, because old and new gateways run at the same time during a rollout.
    """
    for dc in state.datacenters:
        address = host_port(dc.gateway.address, dc.gateway.port)
        registered = dc.consul.advertised.get(dc.name, frozenset()) if dc.consul else frozenset()
        if dc.gateway.address and registered and address not in registered:
            text = f"{dc.name}: Consul advertises {', '.join(sorted(registered))}, but the current address is {address}"
            yield Problem(text, dc.name)


def _find_exposed(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.gateway.exposed_at:
            yield Problem(f"{dc.name}: the load balancer has the public address {dc.gateway.exposed_at}", dc.name)


def _find_refusals(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if error := dc.gateway.counters_error:
            yield create_unreadable(dc.name, f"can't read the counters of the mesh gateways: {error}")
        for text in dc.gateway.refusals:
            yield Problem(f"{dc.name}: {text}", dc.name)


PUBLIC_GATEWAYS = Check(
    code="gateway_public",
    category="gateways",
    fact="no internal mesh gateway has a public address",
    fix="delete the load balancer, and create an internal one with another address: {kubectl} delete service "
    "meshkit-mesh-gateway && meshkit federate",
    detect=_find_exposed,
    needs="cluster",
)
"""Not in GATEWAY_CHECKS, because waiting doesn't change the address, and it must not block the rotation of secrets."""

GATEWAY_LIMITS = Check(
    code="gateway_limit_reached",
    category="gateways",
    fact="no mesh gateway has refused connections at one of its limits",
    fix="run more gateways with --gateways, or raise the limit in service-defaults mesh-gateway or in the Helm value "
    "meshGateway.resources. If the limit is 1,024, update the gateways: meshkit federate",
    detect=_find_refusals,
    needs="cluster",
    severity="warning",
    codes=frozenset({"connection_limit"}),
)
"""Not in GATEWAY_CHECKS, because ``observe`` doesn't read the gateways' counters."""

GATEWAY_CHECKS = (
    Check(
        code="gateway_address_missing",
        category="gateways",
        fact="all mesh gateways have an address for other datacenters",
        fix="create a missing Service with meshkit federate, or read the load balancer's events: {kubectl} describe "
        "service meshkit-mesh-gateway",
        detect=_find_missing_address,
        needs="cluster",
    ),
    Check(
        code="gateway_name_unresolved",
        category="gateways",
        fact="the DNS names of all mesh gateways can be resolved",
        fix="create the DNS record if you set gatewayAddress. Otherwise, wait until the load balancer is active. "
        "Show its events with: {kubectl} describe service meshkit-mesh-gateway",
        detect=_find_unresolved,
        needs="cluster",
        severity="warning",
    ),
    Check(
        code="gateway_address_outdated",
        category="gateways",
        fact="Consul advertises the current addresses of all mesh gateways",
        fix="register the current address: meshkit federate",
        detect=_find_outdated_address,
        codes=frozenset({"gateway_wrong_address"}),
    ),
    Check(
        code="gateway_not_ready",
        category="gateways",
        fact="all mesh gateway pods are ready",
        fix="find out why pods are missing or not ready: {kubectl} describe deployments,pods -l component=mesh-gateway",
        detect=_find_not_ready,
        caused_by=health_check.NODE_FAULTS,
        needs="cluster",
        codes=frozenset({"gateway_down", "gateway_degraded"}),
    ),
    Check(
        code="gateway_unknown",
        category="gateways",
        fact="all datacenters have the addresses of all mesh gateways",
        fix="allow connections from all datacenters to the primary datacenter's gateway. "
        "Show the gateway's address with: meshkit status",
        detect=_find_unknown,
        caused_by=health_check.QUERY_FAULTS,
        codes=frozenset({"gateway_not_known"}),
    ),
)


WAN_CODES = frozenset({"wan_member_failed", "servers_apart"})
ALLOW = "allow connections between all datacenters and the mesh gateways"
ALLOW_GATEWAYS = f"{ALLOW}. Show the gateways' addresses with: meshkit status"
AFTER_NODE_LOSS = (
    "wait 2 minutes until Consul has replaced its connections through the lost node, then run: meshkit check"
)
AFTER_RESTART = "wait 2 minutes, because links usually heal by themselves after a restart. Then run: meshkit check"
RESTART_S = 120
"""The time in which links heal after a server's restart. In the lab, that takes about 30 s."""


def _list_members(state: FederationState) -> set[str]:
    """Return the servers that must be alive. Another check reports those on lost nodes."""
    return {f"{server.name}.{dc.name}" for dc in state.datacenters for server in dc.servers if not server.is_lost}


def find_missing_members(state: FederationState) -> dict[str, list[str]]:
    """Return the datacenters whose WAN pool lacks servers, with the names of these servers."""
    expected = _list_members(state)
    missing = {dc.name: sorted(expected - dc.consul.wan.keys()) for dc in state.datacenters if dc.consul}
    return {name: members for name, members in missing.items() if members}


def _find_failed_members(state: FederationState) -> Problems:
    expected = _list_members(state)
    missing = find_missing_members(state)
    for dc in state.datacenters:
        if dc.consul:
            if dc.name in missing:
                text = f"the WAN pool of {dc.name} lacks {', '.join(missing[dc.name])}"
                yield add_restart(state, Problem(text, dc.name, destination=missing[dc.name][0].rpartition(".")[2]))
            for name, status in dc.consul.wan.items():
                if name in expected and status != "alive":
                    other = name.rpartition(".")[2]
                    hint = _create_hint(state, dc.name, other)
                    text = f"{dc.name} marks {name} as {status}"
                    yield add_restart(state, Problem(text, dc.name, fix=hint, destination=other))


def _find_old_addresses(state: FederationState) -> Problems:
    """Find servers whose new address other datacenters don't use yet.

    Serf rejects a replaced server's new address until Serf has marked the server as failed. This usually takes half a
    minute, but never happens if the new server responds soon enough.
    Only pod addresses are compared, because an advertised address can outlive the pod.
    """
    for dc in state.datacenters:
        current = {f"{server.name}.{dc.name}": server.address for server in dc.servers if server.address}
        own = dc.consul.wan_addresses if dc.consul else {}
        if not any(own.get(name) == address for name, address in current.items()):
            continue
        for other in state.datacenters:
            known = other.consul.wan_addresses if other.consul else {}
            for name, address in sorted(current.items()):
                if known.get(name, address) != address:
                    text = f"{other.name} has the old address {known[name]} of {name}, which is now at {address}"
                    yield Problem(text, other.name)


def _find_broken_links(state: FederationState) -> Problems:
    for link in (each for each in state.links if each.is_known and not each.healthy):
        text = f"broken link from {link.source} to {link.target}: {link.reason}"
        hint = _create_hint(state, link.source, link.target) or f"{ALLOW}. {format_trace(link.source, link.target)}"
        yield add_restart(state, Problem(text, link.source, fix=hint, destination=link.target))


def format_trace(here: str, there: str) -> str:
    """Return the last sentence of a hint about the link between two datacenters."""
    source = f"{here}/{probe_service(here)}"
    destination = f"{there}/{probe_service(there)}"
    return f"Find the broken hop: meshkit trace {source} {destination}"


def add_restart(state: FederationState, problem: Problem) -> Problem:
    """Return a link's problem with the recent start of a server at one of its ends, which usually explains it."""
    ends = [dc for dc in state.datacenters if dc.name in (problem.datacenter, problem.destination)]
    starts = [
        ((state.seen_at - server.started_at).total_seconds() + dc.skew_s, server.name, dc.name)
        for dc in ends
        for server in dc.servers
        if server.started_at
    ]
    if not starts or min(starts)[0] > RESTART_S or any(dc.lost_nodes for dc in ends):
        return problem
    _, server, datacenter = min(starts)
    return replace(problem, text=f"{problem.text} ({server} in {datacenter} has just started)", fix=AFTER_RESTART)


def _create_hint(state: FederationState, *datacenters: str) -> str:
    """Return the hint for datacenters that have lost a node, or an empty string."""
    return AFTER_NODE_LOSS if any(dc.lost_nodes for dc in state.datacenters if dc.name in datacenters) else ""


def _find_missing_services(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if not dc.consul:
            continue
        for other, services in dc.consul.catalogs.items():
            if probe_service(other) not in services:
                text = f"{dc.name} can't find service {probe_service(other)} in the catalog of {other}"
                hint = _create_hint(state, dc.name, other)
                yield add_restart(state, Problem(text, other, fix=hint, destination=dc.name))


SERVER_ADDRESSES = Check(
    code="server_address_outdated",
    category="wan",
    fact="all datacenters have the current addresses of all Consul servers",
    fix="wait 3 minutes. If the warning remains, ignore it, "
    "because requests use only the addresses of the mesh gateways",
    detect=_find_old_addresses,
    severity="warning",
)
WAN_CHECKS = (
    Check(
        code="wan_member_not_alive",
        category="wan",
        fact="all datacenters report all Consul servers as alive",
        fix=ALLOW_GATEWAYS,
        detect=_find_failed_members,
        caused_by=health_check.QUERY_FAULTS,
        repeats_cause=True,
        codes=WAN_CODES,
    ),
    SERVER_ADDRESSES,
    Check(
        code="remote_server_unhealthy",
        category="wan",
        fact="each datacenter reaches the Consul servers of all other datacenters",
        fix=ALLOW_GATEWAYS,
        detect=_find_broken_links,
        caused_by=(*health_check.SERVER_FAULTS, *health_check.NETWORK_FAULTS),
        repeats_cause=True,
        codes=WAN_CODES,
    ),
    Check(
        code="remote_service_missing",
        category="wan",
        fact="each datacenter finds the services of other datacenters in Consul",
        fix="first fix the connection if datacenters don't reach each other. Then read the log of the container that "
        "registers the probe: {kubectl} logs -l app=mesh-probe,release=mesh-probe -c register --tail 50",
        detect=_find_missing_services,
        caused_by=health_check.QUERY_FAULTS,
        repeats_cause=True,
    ),
)
