"""Create the evidence of a healthy path from eks/frontend to aks/backend, and change parts of this evidence."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any

from fakes.clock import START
from meshkit.diagnosis.trace.common.consul_catalog import Chain, ChainTarget, HealthCheck, Instance, Rule, Upstream
from meshkit.diagnosis.trace.common.shared_evidence import Pod
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.sidecar_evidence import ConsulView, Evidence, Measurement, PathEnd, TaggedRequest
from meshkit.mesh.consul.envoy_admin import EnvoyCluster, Proxy, ProxyCertificate

ROUTE = ServicePath(ServiceRef("eks", "frontend"), ServiceRef("aks", "backend"))
DOMAIN = "11111111-2222-3333-4444-555555555555.consul"
FAR, NEAR = f"backend.default.aks.internal.{DOMAIN}", f"aks.internal.{DOMAIN}"
SHAKEN = f"cluster.{FAR}.ssl.handshake"
AKS, EKS = ("203.0.113.1", 443), ("203.0.113.2", 443)
CRITICAL = (HealthCheck("app answers", "critical", "connection refused"),)
TIMEOUT = Measurement("timeout_connect", failed=40, sent=40)
REFUSED = Measurement("refused", failed=1)


def leaf(service: str, datacenter: str) -> ProxyCertificate:
    """Return a certificate in the middle of its lifetime."""
    spiffe = f"spiffe://{DOMAIN}/ns/default/dc/{datacenter}/svc/{service}"
    return ProxyCertificate(spiffe, START - timedelta(hours=36), START + timedelta(hours=36))


def instance(name: str, address: str, port: int, **more: Any) -> Instance:
    """Return a catalog entry."""
    return Instance(name, f"{name}-node", address, port, **more)


def cluster(name: str, address: str, port: int) -> EnvoyCluster:
    """Return an Envoy cluster with one healthy endpoint."""
    return EnvoyCluster(name, ((address, port, ""),))


def proxy(name: str, clusters: Mapping[str, EnvoyCluster], counters: Mapping[str, int], **more: Any) -> Proxy:
    """Return an Envoy that forwarded the request."""
    return Proxy(name, f"{name}-pod", clusters=clusters, counters=counters, **more)


def counted(name: str) -> dict[str, int]:
    """Return the counters of one connection to a cluster."""
    return {f"cluster.{name}.upstream_cx_total": 1, f"cluster.{name}.upstream_cx_rx_bytes_total": 65}


def gateway_pod(address: str) -> Pod:
    """Return a mesh gateway pod."""
    return Pod("gateway", "consul", address, ready=True)


def source() -> PathEnd:
    """Return the evidence of the source in eks, the secondary datacenter."""
    upstream = Upstream("backend", "aks", 9000, "local")
    view = ConsulView(
        leader="10.42.1.9:8300",
        instances=(instance("frontend", "10.42.1.5", 8080),),
        sidecars=(instance("frontend-proxy", "10.42.1.5", 20000, local=("127.0.0.1", 8080), upstreams=(upstream,)),),
        peers=(instance("backend-proxy", "10.42.0.5", 20000),),
        chain=Chain(targets=(ChainTarget("backend", "", "aks", passing=1),)),
        rule=Rule("allow", "frontend", "backend"),
        gateways={"aks": (AKS,), "eks": (EKS,)},
        lan_gateways=(("10.43.1.1", 443),),
        wan={"consul-server-0.aks": "alive", "consul-server-0.eks": "alive"},
        trust_domain=DOMAIN,
        roots=frozenset({"c"}),
        gateway_mode="local",
    )
    sidecar = proxy(
        "frontend-proxy",
        {FAR: cluster(FAR, "10.43.1.1", 443)},
        counted(FAR) | {"listener.127.0.0.1_9000.downstream_cx_total": 1, SHAKEN: 1},
        leaf=leaf("frontend", "eks"),
        trusted=frozenset({"c"}),
        listeners={
            "public_listener:10.42.1.5:20000": ("10.42.1.5", 20000),
            "backend:127.0.0.1:9000": ("127.0.0.1", 9000),
        },
    )
    return PathEnd(
        "eks",
        "eks",
        "consul",
        skew_s=0.1,
        gateway_desired=1,
        gateway_ready=1,
        gateway_pods=(gateway_pod("10.42.1.4"),),
        gateway_address=EKS,
        gateway_service=("10.43.1.1", 443),
        consul=view,
        pod=Pod("frontend", "shop", "10.42.1.5", ready=True),
        sidecar=sidecar,
        gateway=proxy("mesh-gateway", {NEAR: cluster(NEAR, *AKS)}, counted(NEAR)),
        ca="ab",
        gossip="ab",
    )


def destination() -> PathEnd:
    """Return the evidence of the destination in aks, the primary datacenter."""
    view = ConsulView(
        leader="10.42.0.9:8300",
        instances=(instance("backend", "10.42.0.5", 8080),),
        sidecars=(instance("backend-proxy", "10.42.0.5", 20000, local=("127.0.0.1", 8080)),),
        chain=Chain(targets=(ChainTarget("backend", "", "aks"),)),
        rule=Rule("allow", "frontend", "backend"),
        gateways={"aks": (AKS,), "eks": (EKS,)},
        lan_gateways=(("10.43.0.1", 443),),
        wan={"consul-server-0.aks": "alive", "consul-server-0.eks": "alive"},
        trust_domain=DOMAIN,
        roots=frozenset({"c"}),
        gateway_mode="local",
    )
    sidecar = proxy(
        "backend-proxy",
        {"local_app": cluster("local_app", "127.0.0.1", 8080)},
        counted("local_app") | {"tcp.public_listener.downstream_cx_total": 1, "connect_authz.rbac.allowed": 1},
        leaf=leaf("backend", "aks"),
        trusted=frozenset({"c"}),
        listeners={"public_listener:10.42.0.5:20000": ("10.42.0.5", 20000)},
    )
    listening = frozenset({("127.0.0.1", 8080), ("10.42.0.5", 20000), ("127.0.0.1", 19000)})
    return PathEnd(
        "aks",
        "aks",
        "consul",
        primary=True,
        skew_s=-0.2,
        gateway_desired=1,
        gateway_ready=1,
        gateway_pods=(gateway_pod("10.42.0.4"),),
        gateway_address=AKS,
        gateway_service=("10.43.0.1", 443),
        consul=view,
        pod=Pod("backend", "shop", "10.42.0.5", ready=True, listening=listening),
        sidecar=sidecar,
        gateway=proxy("mesh-gateway", {FAR: cluster(FAR, "10.42.0.5", 20000)}, counted(FAR)),
        ca="ab",
        gossip="ab",
    )


def healthy() -> Evidence:
    """Return complete evidence without any problem."""
    near, far = Measurement("ok", rtt_s=0.0001, total_s=0.003), Measurement("ok", rtt_s=0.07, total_s=0.07, sent=8)
    names = (measurement_keys.SOURCE_GATEWAY, measurement_keys.DESTINATION_GATEWAY)
    measured = dict.fromkeys(
        (*names, *(name + measurement_keys.POD_SUFFIX for name in names), measurement_keys.SIDECAR), near
    )
    measured |= {
        measurement_keys.FORWARD: far,
        measurement_keys.REVERSE: far,
        measurement_keys.MTU: Measurement("ok", answers=("mtu 1500",)),
    }
    measured |= {name: Measurement("ok", total_s=0.15) for name in measurement_keys.HANDSHAKES}
    request = TaggedRequest("meshkit-trace-1", "answered", 0.3, 200, "HTTP/1.1 200 OK", 9000)
    return Evidence(ROUTE, START, source(), destination(), request, measured)


def with_source(evidence: Evidence, **changes: Any) -> Evidence:
    """Return the evidence with changes to the data of the source."""
    return replace(evidence, source=replace(evidence.source, **changes))


def with_destination(evidence: Evidence, **changes: Any) -> Evidence:
    """Return the evidence with changes to the data of the destination."""
    return replace(evidence, destination=replace(evidence.destination, **changes))


def with_views(evidence: Evidence, source: Mapping[str, Any], destination: Mapping[str, Any]) -> Evidence:
    """Return the evidence with changes to the data of both Consul datacenters."""
    here, there = evidence.source.consul, evidence.destination.consul
    assert here
    assert there
    evidence = with_source(evidence, consul=replace(here, **source))
    return with_destination(evidence, consul=replace(there, **destination))


def with_measurements(evidence: Evidence, **changes: Measurement) -> Evidence:
    """Return the evidence with other measurements, by the names of constants in ``measurement_keys``."""
    return replace(
        evidence,
        measurements=dict(evidence.measurements) | {getattr(measurement_keys, k): v for k, v in changes.items()},
    )


def with_request(evidence: Evidence, **changes: Any) -> Evidence:
    """Return the evidence with changes to the tagged request."""
    assert evidence.request
    return replace(evidence, request=replace(evidence.request, **changes))


def closed(evidence: Evidence) -> Evidence:
    """Return the evidence with a request whose connection was closed without a response."""
    return with_request(evidence, ended="closed", status=0, head="")


def with_proxy(evidence: Evidence, place: str, **changes: Any) -> Evidence:
    """Return the evidence with changes to the Envoy at a hop."""
    end, _, kind = place.partition(" ")
    side = evidence.source if end == "source" else evidence.destination
    found = replace(getattr(side, kind), **changes)
    return (with_source if end == "source" else with_destination)(evidence, **{kind: found})
