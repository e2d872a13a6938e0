"""Check WAN gossip and catalog queries between datacenters."""

from __future__ import annotations

from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks import origins
from meshkit.mesh.checks.check import Check
from meshkit.mesh.consul.names import probe_service

CODES = frozenset({"wan_member_failed", "servers_apart"})
ALLOW = "allow connections between all datacenters and the mesh gateways"
ALLOW_GATEWAYS = f"{ALLOW}. Show the gateways' addresses with: meshkit status"
AFTER_NODE_LOSS = (
    "wait 2 minutes until Consul has replaced its connections through the lost node, then run: meshkit check"
)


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
                yield Problem(text, dc.name, destination=missing[dc.name][0].rpartition(".")[2])
            for name, status in dc.consul.wan.items():
                if name in expected and status != "alive":
                    other = name.rpartition(".")[2]
                    hint = _create_hint(state, dc.name, other)
                    yield Problem(f"{dc.name} marks {name} as {status}", dc.name, fix=hint, destination=other)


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
        yield Problem(text, link.source, fix=hint, destination=link.target)


def format_trace(here: str, there: str) -> str:
    """Return the last sentence of a hint about the link between two datacenters."""
    source = f"{here}/{probe_service(here)}"
    destination = f"{there}/{probe_service(there)}"
    return f"Find the broken hop: meshkit trace {source} {destination}"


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
                yield Problem(text, other, fix=_create_hint(state, dc.name, other), destination=dc.name)


ADDRESSES = Check(
    code="server_address_outdated",
    category="wan",
    fact="all datacenters have the current addresses of all Consul servers",
    fix="wait 3 minutes. If the warning remains, ignore it, "
    "because requests use only the addresses of the mesh gateways",
    detect=_find_old_addresses,
    severity="warning",
)
CHECKS = (
    Check(
        code="wan_member_not_alive",
        category="wan",
        fact="all datacenters report all Consul servers as alive",
        fix=ALLOW_GATEWAYS,
        detect=_find_failed_members,
        caused_by=origins.QUERIES,
        repeats_cause=True,
        codes=CODES,
    ),
    ADDRESSES,
    Check(
        code="remote_server_unhealthy",
        category="wan",
        fact="each datacenter reaches the Consul servers of all other datacenters",
        fix=ALLOW_GATEWAYS,
        detect=_find_broken_links,
        caused_by=(*origins.SERVERS, *origins.NETWORK),
        repeats_cause=True,
        codes=CODES,
    ),
    Check(
        code="remote_service_missing",
        category="wan",
        fact="each datacenter finds the services of other datacenters in Consul",
        fix="first fix the connection if datacenters don't reach each other. Then read the log of the container that "
        "registers the probe: {kubectl} logs -l app=mesh-probe,release=mesh-probe -c register --tail 50",
        detect=_find_missing_services,
        caused_by=origins.QUERIES,
        repeats_cause=True,
    ),
)
