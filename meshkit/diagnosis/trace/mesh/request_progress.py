"""Determine how far the tagged request got, from the counters of the four Envoys."""

from __future__ import annotations

import re

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.common.consul_catalog import ChainTarget
from meshkit.diagnosis.trace.engine.hops import ServiceRef
from meshkit.diagnosis.trace.mesh import sidecar_evidence
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.mesh.consul.consul_names import service_sni
from meshkit.mesh.consul.envoy_admin import EnvoyCluster, Proxy

LOCAL_APP = "local_app"
FAILOVER = "failover-target~"
NUMBERED_TARGET = re.compile(rf"{FAILOVER}(\d+)~(.+)")
"""The name of a failover target's cluster, with the target's position and the service that fails over."""

CONNECTION_ERROR = "ssl.connection_error"
VERIFY_ERROR = "ssl.fail_verify"
TLS_FAULTS = (CONNECTION_ERROR, VERIFY_ERROR)
"""Envoy's counters for failed TLS handshakes. The second counts rejected certificates, the first other errors."""


def find_service_cluster(proxy: Proxy | None, service: ServiceRef) -> EnvoyCluster | None:
    """Return an Envoy's cluster for a service, named ``[subset.]service.namespace.datacenter.internal...``.

    With failover, each target has its own cluster. In this case, return the cluster that the request used, or else the
    first cluster.
    """
    if proxy and (targets := _find_numbered_targets(proxy, service)):
        return next((cluster for cluster in targets if has_opened_connection(proxy, cluster)), targets[0])
    clusters = proxy.clusters.items() if proxy else ()
    found = [cluster for name, cluster in clusters if _is_cluster_of(name, service)]
    # With Consul 1.14, the first failover target has the endpoints, and the cluster without the prefix has none.
    return next((cluster for cluster in found if cluster.name.startswith(FAILOVER)), found[0] if found else None)


def _is_cluster_of(name: str, service: ServiceRef) -> bool:
    """Return whether a cluster leads to a service. If an upstream overrides settings, the name starts with a hash."""
    return f".{service_sni(service.service, service.datacenter)}" in f".{name.replace('~', '.')}"


def _find_numbered_targets(proxy: Proxy, service: ServiceRef) -> list[EnvoyCluster]:
    matches = ((NUMBERED_TARGET.fullmatch(name), cluster) for name, cluster in proxy.clusters.items())
    found = {int(match[1]): cluster for match, cluster in matches if match and _is_cluster_of(match[2], service)}
    return [found[number] for number in sorted(found)]


def _find_named_target(proxy: Proxy, target: ChainTarget) -> EnvoyCluster:
    """Return the cluster of a failover target that Consul 1.14 names after the target, or an empty cluster."""
    subset = f"{target.subset}." if target.subset else ""
    start = subset + service_sni(target.service, target.datacenter)
    for name, cluster in proxy.clusters.items():
        if name.startswith(FAILOVER) and name.rpartition("~")[2].startswith(start):
            return cluster
    return EnvoyCluster(FAILOVER + start)


def get_failover_targets(evidence: Evidence) -> tuple[ChainTarget, ...]:
    """Return the targets in the order in which Envoy tries them, or nothing without failover."""
    view = evidence.source.consul
    targets = view.chain.targets if view and view.chain else ()
    return targets if any(target.failover for target in targets) else ()


def find_failover_clusters(proxy: Proxy, evidence: Evidence) -> list[EnvoyCluster]:
    """Return the clusters of the destination's failover targets, in the order in which Envoy tries them."""
    numbered = _find_numbered_targets(proxy, evidence.route.destination)
    return numbered or [_find_named_target(proxy, target) for target in get_failover_targets(evidence)]


def find_used_target(evidence: Evidence) -> int:
    """Return the index of the failover target that received the request, or 0 without failover."""
    proxy = evidence.source.sidecar
    if proxy is None:
        return 0
    clusters = find_failover_clusters(proxy, evidence)
    return next((place for place, cluster in enumerate(clusters) if has_carried_bytes(proxy, cluster)), 0)


def has_failed_over(evidence: Evidence) -> bool:
    """Return whether a failover target answered the request instead of the destination."""
    return evidence.succeeded and find_used_target(evidence) > 0


def find_datacenter_cluster(proxy: Proxy | None, datacenter: str) -> EnvoyCluster | None:
    """Return a gateway's cluster for another datacenter."""
    found = proxy.clusters.items() if proxy else ()
    return next((cluster for name, cluster in found if name.startswith(f"{datacenter}.internal")), None)


def find_clusters_on_path(proxy: Proxy, evidence: Evidence) -> list[EnvoyCluster]:
    """Return an Envoy's clusters that requests on the path use."""
    there = evidence.route.destination
    found = (
        find_service_cluster(proxy, there),
        find_datacenter_cluster(proxy, there.datacenter),
        proxy.clusters.get(LOCAL_APP) if proxy is evidence.destination.sidecar else None,
    )
    return [cluster for cluster in found if cluster]


def find_target_clusters(proxy: Proxy, evidence: Evidence) -> list[EnvoyCluster]:
    """Return an Envoy's clusters on the path, and those for all subsets and other targets of the discovery chain."""
    chain = evidence.source.chain
    targets = [ServiceRef(target.datacenter, target.service) for target in chain.targets] if chain else []
    more = (cluster for name, cluster in proxy.clusters.items() if any(_is_cluster_of(name, at) for at in targets))
    return list(dict.fromkeys((*find_clusters_on_path(proxy, evidence), *more)))


def _growth(proxy: Proxy | None, cluster: EnvoyCluster | None, counter: str) -> int:
    return proxy.growth(f"cluster.{cluster.name}.", counter) if proxy and cluster else 0


def has_connected(proxy: Proxy | None, cluster: EnvoyCluster | None) -> bool:
    """Return whether the request opened a connection to a cluster or used a pooled connection."""
    opened = _growth(proxy, cluster, "upstream_cx_total")
    failed = _growth(proxy, cluster, "upstream_cx_connect_fail")
    return opened > failed or _growth(proxy, cluster, "upstream_cx_tx_bytes_total") > 0


def has_failed_connection(proxy: Proxy | None, cluster: EnvoyCluster | None) -> bool:
    """Return whether a connection to a cluster failed."""
    return _growth(proxy, cluster, "upstream_cx_connect_fail") > 0


def has_opened_connection(proxy: Proxy | None, cluster: EnvoyCluster | None) -> bool:
    """Return whether the request made Envoy start a connection to a cluster, even if it failed."""
    return _growth(proxy, cluster, "upstream_cx_total") > 0


def has_carried_bytes(proxy: Proxy | None, cluster: EnvoyCluster | None) -> bool:
    """Return whether bytes were sent to or received from a cluster."""
    return any(_growth(proxy, cluster, f"upstream_cx_{name}_bytes_total") > 0 for name in ("tx", "rx"))


def has_forwarded(gateway: Proxy, destination: ServiceRef) -> bool:
    """Return whether a gateway forwarded the request to the destination or to its datacenter."""
    clusters = find_service_cluster(gateway, destination), find_datacenter_cluster(gateway, destination.datacenter)
    return any(has_opened_connection(gateway, each) or has_carried_bytes(gateway, each) for each in clusters)


def rank_receiver(sidecar: Proxy | None) -> tuple[bool, ...]:
    """Return a sort key that is highest for the sidecar that received the request. Health checks only connect."""
    return has_carried_bytes(sidecar, EnvoyCluster(LOCAL_APP)), has_denied(sidecar), has_accepted(sidecar)


def find_last_hop(evidence: Evidence) -> Hop:
    """Return the last hop that the request passed."""
    destination = evidence.destination
    local = destination.sidecar.clusters.get(LOCAL_APP) if destination.sidecar else None
    if has_denied(destination.sidecar) or find_tls_faults(evidence):
        return "destination gateway"  # Envoy connects to its service before it checks the client
    if has_connected(destination.sidecar, local):
        return "service"
    if has_accepted(destination.sidecar):
        return "destination sidecar"
    return _find_last_hop_between(evidence) if evidence.route.crosses else _find_last_hop_at_source(evidence)


def _find_last_hop_between(evidence: Evidence) -> Hop:
    """Return the last hop of a request that did not reach the destination's sidecar."""
    source = evidence.source
    destination = evidence.destination
    there = evidence.route.destination
    onward = find_service_cluster(destination.gateway, there)
    if has_opened_connection(destination.gateway, onward) or has_carried_bytes(destination.gateway, onward):
        return "destination gateway"
    outward = find_datacenter_cluster(source.gateway, there.datacenter)
    if has_carried_bytes(source.gateway, outward):
        return "network"
    if has_opened_connection(source.gateway, outward):
        return "source gateway"
    return _find_last_hop_at_source(evidence)


def _find_last_hop_at_source(evidence: Evidence) -> Hop:
    """Return the last hop of a request that no gateway counted."""
    source = evidence.source
    there = evidence.route.destination
    if has_connected(source.sidecar, find_service_cluster(source.sidecar, there)):
        if not evidence.route.crosses:
            return "destination sidecar"
        is_unread = source.gateway is None or evidence.find_error("source gateway") is not None
        is_bypassed = sidecar_evidence.find_gateway_mode(evidence) == "remote"
        return "source gateway" if is_unread or is_bypassed else "source sidecar"
    return "source sidecar" if has_accepted_upstream(source.sidecar, evidence) else "lookup"


def is_conclusive(evidence: Evidence) -> bool:
    """Return whether the counters show the tagged request and not just other traffic."""
    there = evidence.route.destination
    places = [
        (evidence.source.sidecar, find_service_cluster(evidence.source.sidecar, there)),
        (evidence.source.gateway, find_datacenter_cluster(evidence.source.gateway, there.datacenter)),
        (evidence.destination.gateway, find_service_cluster(evidence.destination.gateway, there)),
        (evidence.destination.sidecar, EnvoyCluster(LOCAL_APP)),
    ]
    return not any(proxy and at and proxy.is_busy(f"cluster.{at.name}.", "upstream_cx_total") for proxy, at in places)


def has_accepted(proxy: Proxy | None) -> bool:
    """Return whether a sidecar's public listener accepted the request's connection."""
    return bool(proxy and (proxy.growth("public_listener", "cx_total") or proxy.growth("rbac.")))


def has_accepted_upstream(proxy: Proxy | None, evidence: Evidence) -> bool:
    """Return whether the source's sidecar accepted the request on the upstream's port."""
    port = evidence.request.port if evidence.request else 0
    return bool(proxy and proxy.growth("listener.", f"_{port}.downstream_cx_total"))


def has_denied(proxy: Proxy | None) -> bool:
    """Return whether a sidecar denied the request because of its intentions."""
    return bool(proxy and proxy.growth("rbac.denied"))


def find_tls_faults(evidence: Evidence) -> frozenset[str]:
    """Return the ``TLS_FAULTS`` that show why the two sidecars could not complete a handshake.

    Handshakes of other clients fail too. So the source's own connection must have failed, and the service must have
    received nothing.
    """
    source = evidence.source.sidecar
    destination = evidence.destination.sidecar
    there = evidence.route.destination
    cluster = find_service_cluster(source, there)
    answered = destination is not None and destination.growth(f"cluster.{LOCAL_APP}.", "upstream_cx_rx_bytes_total") > 0
    if answered or (source is not None and not has_failed_connection(source, cluster)):
        return frozenset()
    gateway = evidence.destination.gateway
    met = not evidence.route.crosses or has_opened_connection(gateway, find_service_cluster(gateway, there))
    places = [(destination, "listener.")]
    if met and cluster:
        places.append((source, f"cluster.{cluster.name}."))
    return frozenset(
        fault
        for fault in TLS_FAULTS
        for proxy, where in places
        if proxy and proxy.growth(where, fault) and not proxy.is_busy(where, fault)
    )
