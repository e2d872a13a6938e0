"""List the ACL rights that each token on a path needs.

Consul builds a proxy's configuration with the proxy's token, and silently leaves out what the token may not read. To
see an instance, a token must read both its service and its node, in the instance's datacenter:
https://github.com/hashicorp/consul/blob/v1.22.7/agent/structs/structs.go#L2213
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.diagnosis.trace.common.consul_values import Instance
from meshkit.diagnosis.trace.mesh import components
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd
from meshkit.diagnosis.trace.mesh.token_check import DNS, Need, Right

GATEWAY = "mesh-gateway"
MAX_NAMES = 10
"""The maximum number of nodes or services to check for one need. Consul checks up to 64 rights in a request."""


def list_needs(evidence: Evidence, holder: str) -> tuple[Need, ...]:
    """Return the needs of the token of a hop or of DNS."""
    list_all = {
        "source sidecar": _list_for_source_sidecar,
        "source gateway": _list_for_source_gateway,
        "destination gateway": _list_for_destination_gateway,
        "destination sidecar": _list_for_destination_sidecar,
        DNS: _list_for_dns,
    }[holder]
    return tuple(dict.fromkeys(need for need in list_all(evidence) if need))


def list_replication_needs(evidence: Evidence, primary: str) -> tuple[Need, ...]:
    """Return what a secondary's token needs in the primary datacenter to copy ACLs and the path's config entries."""
    source = evidence.route.source.service
    destination = evidence.route.destination.service
    rights = (
        Right(primary, resource="acl", name="", access="write"),
        Right(primary, resource="service", name=source, access="read"),
        Right(primary, resource="service", name=destination, access="read"),
        Right(primary, resource="intention", name=destination, access="read"),
    )
    return tuple((right,) for right in dict.fromkeys(rights))


def _list_for_source_sidecar(evidence: Evidence) -> Iterator[Need]:
    source = evidence.source
    destination = evidence.destination
    there = evidence.route.destination
    yield _create_need(source, "service", [evidence.route.source.service], "write")
    yield _create_need(source, "service", [there.service])  # for the discovery chain
    chain = source.chain
    targets = [(target.service, target.datacenter) for target in chain.targets if not target.failover] if chain else []
    for service, datacenter in targets[:MAX_NAMES] or [(there.service, there.datacenter)]:
        if (service, datacenter) == (there.service, there.datacenter):
            yield from _list_for_sidecars(evidence)
        elif datacenter in (source.datacenter, destination.datacenter):
            yield (Right(datacenter=datacenter, resource="service", name=service, access="read"),)
    mode = components.find_gateway_mode(evidence)
    if evidence.route.crosses and mode in ("local", "remote"):
        side = source if mode == "local" else destination
        yield from _list_for_instances(side, GATEWAY, side.consul.gateway_instances if side.consul else ())


def _list_for_source_gateway(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs to read the other gateway from the federation states, which each datacenter stores."""
    there = evidence.destination.consul
    yield _create_need(evidence.source, "service", [GATEWAY], "write")
    gateways = there.gateway_instances if there else ()
    yield _create_need(evidence.source, "node", (entry.node for entry in gateways))


def _list_for_destination_gateway(evidence: Evidence) -> Iterator[Need]:
    yield _create_need(evidence.destination, "service", [GATEWAY], "write")
    yield from _list_for_sidecars(evidence)


def _list_for_destination_sidecar(evidence: Evidence) -> Iterator[Need]:
    service = evidence.route.destination.service
    yield _create_need(evidence.destination, "service", [service], "write")
    yield _create_need(evidence.destination, "intention", [service])


def _list_for_dns(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs for the name that the trace looks up: the destination, or else the Consul servers."""
    side = evidence.destination
    if evidence.by_name:
        instances = side.consul.instances if side.consul else None
        yield from _list_for_instances(side, evidence.route.destination.service, instances or ())
    else:
        wan = side.consul.wan if side.consul else {}
        members = (name.rpartition(".") for name in wan)
        yield _create_need(side, "service", ["consul"])
        yield _create_need(side, "node", (node for node, _, datacenter in members if datacenter == side.datacenter))


def _list_for_sidecars(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs to see the destination's sidecars, which Consul stores as services with their own names."""
    side = evidence.destination
    sidecars = (side.consul.sidecars if side.consul else None) or ()
    yield from _list_for_instances(side, evidence.route.destination.service, sidecars)
    yield _create_need(side, "service", (entry.service for entry in sidecars))


def _list_for_instances(side: PathEnd, service: str, instances: Iterable[Instance]) -> Iterator[Need]:
    yield _create_need(side, "service", [service])
    yield _create_need(side, "node", (entry.node for entry in instances if not entry.critical))


def _create_need(side: PathEnd, resource: str, names: Iterable[str], access: str = "read") -> Need:
    return tuple(Right(side.datacenter, resource, name, access) for name in sorted({*names} - {""})[:MAX_NAMES])
