"""Read data about a path from a datacenter's Consul servers.

Each request runs in its own thread with a shared deadline. If the WAN is down, Consul answers requests for another
datacenter only after 7 s (rpc_hold_timeout), which must not delay other requests.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError, RejectedError, UnreachableError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common import consul_catalog
from meshkit.diagnosis.trace.common.consul_catalog import Chain, ChainTarget, Instance, Rule
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh import path_settings
from meshkit.diagnosis.trace.mesh.sidecar_evidence import (
    FEDERATION_STATES,
    GATEWAYS,
    LEADER,
    ConsulView,
    Entries,
    PathEnd,
)
from meshkit.mesh.consul import acl, config_entries
from meshkit.mesh.federation.context import Context

CATALOG = "services in the Consul catalog"
SIDECARS = "sidecars in the Consul catalog"
CHAIN = "Consul discovery chain"
LOCAL_CHAIN = "Consul discovery chain for instances in this datacenter"
INTENTIONS = "Consul intentions"
DEFAULT_INTENTION = "Consul default intention"
SERVICE_DEFAULTS = "Consul service-defaults"
PROXY_DEFAULTS = "Consul proxy-defaults"
WAN_MEMBERS = "Consul WAN members"
REPLICATION = "Consul ACL replication"
ROOTS = "Consul CA roots"
PEERS = "catalog of the destination's datacenter"
OTHER_ENTRIES = "Consul resolvers, routers, splitters and mesh entry"
ENTRIES = {
    config_entries.INTENTIONS: INTENTIONS,
    config_entries.SERVICE_DEFAULTS: SERVICE_DEFAULTS,
    config_entries.PROXY_DEFAULTS: PROXY_DEFAULTS,
}

NO_SERVICE = "meshkit-trace-no-service"
"""A service name that no specific intention matches. Requests for it return the default intention."""

# Timeouts in seconds for a datacenter's own servers, and for requests that Consul forwards through the WAN. Servers on
# a busy machine need seconds to respond. The WAN timeout is shorter, because requests never succeed if the WAN is down,
# and a trace should take less than 10 s.
LOCAL_TIMEOUT_S = 6.0
WAN_TIMEOUT_S = 3.0

Unavailable = dict[DataSource, MeshkitError]


def read_view(
    context: Context, dc: Datacenter, service: ServiceRef, route: ServicePath
) -> tuple[ConsulView, Unavailable]:
    """Return the data that a datacenter's servers have without the WAN, and the errors for unavailable data.

    Raise UnreachableError if all requests fail.
    """
    consul = context.consul(dc.name)
    results, errors = call_all(_create_requests(consul, dc, service, route), LOCAL_TIMEOUT_S)
    if not results:
        first = next(iter(errors.values()))
        raise UnreachableError(first.text, scope=first.scope)
    return _create_view(results, dc, route), {DataSource(name, dc.name): error for name, error in errors.items()}


def add_remote_data(context: Context, side: PathEnd, route: ServicePath) -> tuple[ConsulView | None, Unavailable]:
    """Return the source's view with data about the destination and the discovery chain's targets in other datacenters.

    Also return the errors for unavailable data.
    """
    view = side.consul
    there = route.destination
    if view is None:
        return None, {}
    consul = context.consul(side.datacenter)
    targets = view.chain.targets if view.chain else ()
    requests: dict[ChainTarget | str, Callable[[], Any]] = {
        PEERS: partial(consul.health, there.service, there.datacenter, proxies=True)
    }
    requests |= {target: partial(_count_passing, consul, target) for target in targets}
    results, errors = call_all(requests, WAN_TIMEOUT_S)
    counted = tuple(replace(target, passing=results.get(target)) for target in targets)
    chain = replace(view.chain, targets=counted) if view.chain else None
    unavailable = {DataSource(PEERS, side.datacenter): errors[PEERS]} if PEERS in errors else {}
    return replace(view, peers=_parse_instances(results.get(PEERS)), chain=chain), unavailable


def _create_requests(
    consul: Consul, dc: Datacenter, service: ServiceRef, route: ServicePath
) -> Mapping[str, Callable[[], Any]]:
    there = route.destination
    return {
        LEADER: consul.leader,
        CATALOG: partial(consul.health, service.service, dc.name),
        SIDECARS: partial(consul.health, service.service, dc.name, proxies=True),
        CHAIN: partial(_read_chain, consul, there.service, there.datacenter),
        LOCAL_CHAIN: partial(_read_chain, consul, there.service, dc.name),
        **{name: partial(consul.config_entries, kind) for kind, name in ENTRIES.items()},
        DEFAULT_INTENTION: partial(consul.allowed, route.source.service, NO_SERVICE),
        OTHER_ENTRIES: partial(_read_other_entries, consul),
        FEDERATION_STATES: consul.gateways,
        GATEWAYS: partial(_read_gateways, consul, dc.name),
        WAN_MEMBERS: consul.wan_members,
        REPLICATION: consul.acl_replication,
        ROOTS: consul.ca_roots,
    }


def _read_gateways(consul: Consul, datacenter: str) -> list[Any]:
    """Return the mesh gateways in the catalog, without the light chart's spare entries."""
    entries = consul.health("mesh-gateway", datacenter)
    return [entry for entry in entries if entry["Service"].get("Kind") != "ingress-gateway"]


def _read_other_entries(consul: Consul) -> dict[str, Any]:
    """Read the remaining kinds one after the other, because each concurrent request needs its own port forward."""
    return {kind: consul.config_entries(kind) for kind in path_settings.KINDS if kind not in ENTRIES}


def _create_view(results: Mapping[str, Any], dc: Datacenter, route: ServicePath) -> ConsulView:
    roots = results.get(ROOTS) or {}
    status = results.get(REPLICATION)
    return ConsulView(
        leader=str(results.get(LEADER) or ""),
        instances=_parse_instances(results.get(CATALOG)),
        sidecars=_parse_instances(results.get(SIDECARS)),
        chain=_add_permissions(results, route),
        local_chain=results.get(LOCAL_CHAIN),
        rule=_find_rule(results, route),
        gateways=consul_catalog.get_wan_addresses(results.get(FEDERATION_STATES) or {}),
        lan_gateways=consul_catalog.get_lan_addresses(results.get(GATEWAYS) or ()),
        gateways_critical=consul_catalog.find_critical_checks(results.get(GATEWAYS) or ()),
        wan={member.name: member.status for member in results.get(WAN_MEMBERS) or ()},
        replication=acl.find_replication_problem(status) if status and not dc.primary else "",
        trust_domain=str(roots.get("TrustDomain") or ""),
        roots=consul_catalog.get_root_serials(roots),
        root_ends=consul_catalog.get_root_end(roots),
        gateway_mode=config_entries.gateway_mode(results.get(PROXY_DEFAULTS) or ()),
        service_gateway_mode=config_entries.gateway_mode(results.get(SERVICE_DEFAULTS) or (), route.source.service),
        gateway_instances=consul_catalog.parse_instances(results.get(GATEWAYS) or ()),
        entries=_select_entries(results, route),
    )


def _select_entries(results: Mapping[str, Any], route: ServicePath) -> Entries:
    chain: Chain = results.get(CHAIN) or Chain()
    destinations = {route.destination.service, *(target.service for target in chain.targets)}
    kinds = {kind: results[name] for kind, name in ENTRIES.items() if name in results} | results.get(OTHER_ENTRIES, {})
    return path_settings.select_entries(kinds, route.source.service, destinations)


def _parse_instances(entries: Any) -> tuple[Instance, ...] | None:
    return None if entries is None else consul_catalog.parse_instances(entries)


def _find_rule(results: Mapping[str, Any], route: ServicePath) -> Rule | None:
    """Return the intention for the discovery chain's target service, or None if the chain has several targets."""
    entries = results.get(INTENTIONS)
    named = route.destination.service
    chain: Chain | None = results.get(CHAIN)
    targets = {target.service for target in chain.targets if not target.failover} if chain else set()
    if entries is None or len(targets) > 1:
        return None
    target = next(iter(targets), named)
    rule = consul_catalog.find_rule(entries, route.source.service, target, allowed=results.get(DEFAULT_INTENTION))
    return replace(rule, target=target) if rule and target != named else rule


def _add_permissions(results: Mapping[str, Any], route: ServicePath) -> Chain | None:
    """Return the discovery chain, and whether intentions allow requests to its failover targets."""
    chain: Chain | None = results.get(CHAIN)
    entries = results.get(INTENTIONS)
    if chain is None or entries is None:
        return chain

    def is_allowed(target: ChainTarget) -> bool:
        source = route.source.service
        default = results.get(DEFAULT_INTENTION)
        rule = consul_catalog.find_rule(entries, source, target.service, allowed=default)
        return rule is None or rule.action != "deny"

    return replace(chain, targets=tuple(replace(each, allowed=is_allowed(each)) for each in chain.targets))


def _read_chain(consul: Consul, service: str, datacenter: str) -> Chain:
    """Return the discovery chain. If the chain is invalid, return a chain that contains only Consul's error."""
    try:
        return consul_catalog.parse_chain(consul.discovery_chain(service, datacenter))
    except RejectedError as error:
        return Chain(error=error.reason)


def _count_passing(consul: Consul, target: ChainTarget) -> int:
    return consul_catalog.count_passing(
        consul.health(target.service, target.datacenter, proxies=True, matching=target.filter)
    )
