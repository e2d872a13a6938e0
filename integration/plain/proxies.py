"""Imitate sidecars and ingress controllers with a real Envoy and the objects that those projects use."""

from __future__ import annotations

import json
import uuid

from plain.world import RESTRICTED, SPACE, THERE, World, container

from meshkit.clusters.backends.client_protocols import Ref
from meshkit.lab import lab_images

PORT, HOST = 15_001, "shop.example.test"
GATEWAY_API = "gateway.networking.k8s.io"


def _extension(kind, **settings):
    return {"name": kind, "typed_config": {"@type": f"type.googleapis.com/envoy.extensions.filters.{kind}", **settings}}


def _envoy(name, cluster, status=0, marker="envoy"):
    action = {"direct_response": {"status": status}} if status else {"route": {"cluster": "next"}}
    hosts = [{"name": marker, "domains": ["*"], "routes": [{"match": {"prefix": "/"}, **action}]}]
    http = _extension(
        "network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="http",
        route_config={"virtual_hosts": hosts},
        http_filters=[_extension("http.router.v3.Router")],
    )
    listener = {
        "address": {"socket_address": {"address": "0.0.0.0", "port_value": PORT}},  # noqa: S104 - in a pod
        "listener_filters": [_extension("listener.original_dst.v3.OriginalDst")],
        "filter_chains": [{"filters": [http]}],
    }
    resources = {"listeners": [listener], "clusters": [{"name": "next", "connect_timeout": "2s", **cluster}]}
    options = [
        "--concurrency",
        "1",
        "--disable-hot-restart",
        "--config-yaml",
        json.dumps({"static_resources": resources}),
    ]
    return container(
        name,
        image=lab_images.ENVOY,
        command=["/usr/local/bin/envoy", *options],
        securityContext=RESTRICTED | {"runAsUser": 1337},
        startupProbe={"tcpSocket": {"port": PORT}, "periodSeconds": 1, "failureThreshold": 180},
    )


def use_sidecar(w: World, name="istio-proxy", status=0):
    """Trace from a pod whose connections are redirected to a proxy, except those of the proxy's user."""
    marker = uuid.uuid4().hex
    w.client(
        containers=[
            container(),
            _envoy(name, {"type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED"}, status, marker),
        ]
    )
    rule = f"meta skuid != 1337 ip protocol tcp redirect to :{PORT}"
    w.in_pod(
        marker, "nft", "-f", "-", text=f"table ip mesh {{\nchain c {{ type nat hook output priority 0; {rule}; }}\n}}\n"
    )


def _start_controller(w: World, service, status):
    found = w.get("Service", service, THERE)
    address = {"socket_address": {"address": found["spec"]["clusterIP"] if found else "127.0.0.1", "port_value": 80}}
    targets = {"cluster_name": "next", "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address}}]}]}
    w.client(hostAliases=[{"ip": w.nodes[THERE].address, "hostnames": [HOST]}])
    return w.balancer(PORT, app=w.pod(at=THERE, containers=[_envoy("main", {"load_assignment": targets}, status)]))[1]


def ingress(w: World, service, status=0, path="/"):
    """Put an Ingress in front of a Service in the second cluster, and return the arguments that trace it."""
    port = _start_controller(w, service, status)
    paths = [{"path": path, "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": 80}}}}]
    name = w.create(
        "networking.k8s.io/v1", "Ingress", at=THERE, spec={"rules": [{"host": HOST, "http": {"paths": paths}}]}
    )
    published = {"status": {"loadBalancer": {"ingress": [{"ip": w.nodes[THERE].address}]}}}
    w.kube[THERE].patch(Ref("Ingress", name, SPACE), published, subresource="status")
    return f"http://{HOST}:{port}", "--context", THERE


def gateway(w: World, service, *, is_accepted):
    """Like ``ingress``, with a Gateway and an HTTPRoute."""
    port = _start_controller(w, service, 0 if is_accepted else 404)
    for kind in ("Gateway", "HTTPRoute"):
        w.define(GATEWAY_API, "v1", kind, f"{kind.lower()}s", THERE)
    spec, status = (
        {"listeners": [{"port": port, "protocol": "HTTP"}]},
        {"addresses": [{"value": w.nodes[THERE].address}]},
    )
    parent = {"name": w.create(f"{GATEWAY_API}/v1", "Gateway", at=THERE, spec=spec, status=status)}
    spec = {
        "parentRefs": [parent],
        "hostnames": ["*.example.test"],
        "rules": [{"backendRefs": [{"name": service, "port": 80}]}],
    }
    status = {"parents": [{"parentRef": parent, "conditions": [{"type": "Accepted", "status": str(is_accepted)}]}]}
    w.create(f"{GATEWAY_API}/v1", "HTTPRoute", at=THERE, spec=spec, status=status)
    return f"http://{HOST}:{port}", "--context", THERE
