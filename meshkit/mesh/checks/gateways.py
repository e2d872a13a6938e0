"""Check the addresses, readiness and registration of mesh gateways."""

from __future__ import annotations

from meshkit.base.model.federation import host_port
from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks import origins
from meshkit.mesh.checks.check import Check, create_unreadable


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
            yield Problem(text, dc.name, destination=min(unknown))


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


EXPOSURE = Check(
    code="gateway_public",
    category="gateways",
    fact="no internal mesh gateway has a public address",
    fix="delete the load balancer, and create an internal one with another address: {kubectl} delete service "
    "meshkit-mesh-gateway && meshkit federate",
    detect=_find_exposed,
    needs="cluster",
)
"""Not in CHECKS, because waiting doesn't change the address, and it must not block the rotation of secrets."""

LIMITS = Check(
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
"""Not in CHECKS, because ``observe`` doesn't read the gateways' counters."""

CHECKS = (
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
        caused_by=origins.NODE,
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
        caused_by=origins.QUERIES,
        codes=frozenset({"gateway_not_known"}),
    ),
)
