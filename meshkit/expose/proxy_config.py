"""Derive each proxy's identity and configuration from the federation's exposures."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from dataclasses import asdict

from meshkit.config import proxy_settings
from meshkit.consul.names import GATEWAY_CONTAINER_PORT, GATEWAY_SERVICE, HTTPS_PORT, SERVER_API
from meshkit.expose.pod.names import MESH_PORT, PROXY
from meshkit.expose.pod.view import Export, HeadlessService, Import, Json, Member, Peer
from meshkit.federation.charts.choice import get_chart
from meshkit.model.exposure import ExposedPort, Exposure, Place, ProxySettings, split_all
from meshkit.model.federation import Datacenter, Federation

PREFIX = "meshkit-ns-"


def get_identity(place: Place) -> str:
    """Return the Consul service of a namespace's proxies. The hash keeps a-b/c and a/b-c apart."""
    return (
        f"{PREFIX}{place.datacenter}-{place.namespace}"[:52]
        + "-"
        + hashlib.sha256(str(place).encode()).hexdigest()[:10]
    )


def get_import_name(exposure: Exposure) -> str:
    """Return the name of the Service that selects the proxies. A member's has a hash, because it may be shortened."""
    if not exposure.member:
        return exposure.hostname
    digest = hashlib.sha256(exposure.dns_name.encode()).hexdigest()[:8]
    return f"meshkit-{exposure.member}"[:54] + f"-{digest}"


def find_places(exposed: Iterable[Exposure], datacenter: str = "") -> list[Place]:
    """Return the namespaces that need proxies, in one datacenter or in all."""
    return sorted(
        {place for each in exposed for place in (*each.servers, *each.callers) if datacenter in ("", place.datacenter)}
    )


def create_config(federation: Federation, dc: Datacenter, place: Place) -> Json:
    """Return the configuration of a namespace's proxies, with a digest that they report after applying it."""
    called = [each for each in federation.exposures if place in each.callers]
    served = [each for each in federation.exposures if place in each.servers]
    config: Json = {
        "identity": get_identity(place),
        "datacenter": dc.name,
        "namespace": place.namespace,
        "consul": f"{SERVER_API}.{dc.namespace}.svc:{HTTPS_PORT}",
        "peers": {get_identity(peer): _create_peer(dc, peer) for each in called for peer in each.servers},
        "imports": [_create_import(each, port) for each in split_all(called) for port in each.ports],
        "exports": [_create_export(each, port, dc) for each in split_all(served) for port in each.ports],
        "headless": [
            HeadlessService(exposure=each.full_name, service=each.service, members=list(each.hostnames))
            for each in served
            if each.headless
        ],
        "limits": get_limits(federation.get_proxy_settings(place)),
        **proxy_settings.get_log_config(federation.get_proxy_settings(place)),
    }
    if service := get_chart(federation).gateways.pods_service:
        config["gateway_pods"] = {"host": f"{service}.{dc.namespace}.svc", "port": GATEWAY_CONTAINER_PORT}
    return {**config, "digest": hashlib.sha256(json.dumps(config).encode()).hexdigest()[:16]}


def get_limits(settings: ProxySettings) -> dict[str, int]:
    """Return the limits that one proxy pod enforces."""
    applied = proxy_settings.add_defaults(settings)
    return {
        "connections": applied.connections,
        "memory_bytes": applied.memory_limit_bytes,
        "window_bytes": applied.window_bytes,
    }


def _create_peer(here: Datacenter, peer: Place) -> Peer:
    if peer.datacenter == here.name:
        return Peer(datacenter=here.name, host=f"{PROXY}.{peer.namespace}.svc", port=MESH_PORT)
    return Peer(datacenter=peer.datacenter, host=f"{GATEWAY_SERVICE}.{here.namespace}.svc", port=here.gateway_port)


def _create_import(exposure: Exposure, port: ExposedPort) -> Import:
    return Import(
        key=exposure.get_key(port),
        name=exposure.traffic_name,
        exposure=exposure.full_name,
        service=get_import_name(exposure),
        hostname=exposure.dns_name,
        port=port.port,
        protocol=port.protocol,
        listen=port.proxy_port,
        peers={place.datacenter: get_identity(place) for place in exposure.servers},
        outage_s=exposure.outage_s,
        overflow=[] if port.protocol == "tcp" else list(exposure.overflow),
    )


def _create_export(exposure: Exposure, port: ExposedPort, dc: Datacenter) -> Export:
    export = Export(
        key=exposure.get_key(port),
        name=exposure.traffic_name,
        port=port.port,
        protocol=port.protocol,
        service=exposure.service,
        port_name=port.name,
        host=next(source.host for source in exposure.sources if source.datacenter == dc.name),
        callers={get_identity(place): place.datacenter for place in exposure.callers},
        jwt=asdict(exposure.jwt) if exposure.jwt else None,
        has_alternative=len(exposure.sources) > 1,
    )
    if exposure.member:
        export["service"] = ""
        export["member"] = Member(service=exposure.service, hostname=exposure.member)
    return export
