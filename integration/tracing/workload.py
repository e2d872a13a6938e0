"""Run a service with a sidecar that Consul's injector did not create.

An init container writes Envoy's bootstrap configuration. Then the pod runs the service (``service.py``) and Envoy.
Tests write the catalog entries themselves, so that they can also write wrong ones.
"""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lab_clusters import CONSUL_IMAGE, CONSUL_VERSION, ENVOY_VERSION_CHECK, Lab

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.federation.context import Context

NAMESPACE = "consul"
PORT, SIDECAR_PORT = 8080, 20000
TOKEN_SECRET = "trace-token"
PYTHON_IMAGE, ENVOY_IMAGE = "docker.io/library/python:3.13-slim", "docker.io/envoyproxy/envoy:v1.36.13"
STARTED_S = 60.0

ANY_ENVOY = "" if ENVOY_VERSION_CHECK.is_missing_in(CONSUL_VERSION) else "-ignore-envoy-compatibility"
BOOTSTRAP = f"""
until consul connect envoy -proxy-id="$PROXY_ID" -node-name="$NODE" -grpc-addr="$CONSUL_GRPC" \\
  -grpc-ca-file="$CONSUL_CACERT" -envoy-ready-bind-address="$POD_IP" -envoy-ready-bind-port=20200 \\
  {ANY_ENVOY} -bootstrap > /envoy/bootstrap.json
do sleep 0.2
done
"""


@dataclass(frozen=True)
class Upstream:
    """A service that the sidecar connects to, and the local port."""

    service: str
    datacenter: str
    port: int = 9000

    def document(self) -> Manifest:
        """Return the upstream for a sidecar's registration."""
        gateway = {"Mode": "local"}
        named = {"DestinationName": self.service, "Datacenter": self.datacenter, "MeshGateway": gateway}
        return named | {"LocalBindAddress": "127.0.0.1", "LocalBindPort": self.port}


@dataclass(frozen=True)
class Workload:
    """A pod with a service and a sidecar. ``address`` is empty until the pod runs."""

    datacenter: str
    name: str
    upstreams: Sequence[Upstream] = ()
    address: str = ""
    proxy: Mapping[str, Any] = field(default_factory=dict)
    token: str = field(default_factory=lambda: str(uuid.uuid4()), repr=False)

    @property
    def node(self) -> str:
        """Return the name of the Consul node that the catalog entries belong to."""
        return f"{self.name}-node"

    def service(self, **more: Any) -> Manifest:
        """Return the service's catalog entry. ``more`` contains changed fields of the service."""
        body = {"ID": self.name, "Service": self.name, "Address": self.address, "Port": PORT}
        return {"Node": self.node, "Address": self.address, "Service": body | more}

    def sidecar(self, **more: Any) -> Manifest:
        """Return the sidecar's catalog entry. ``more`` contains changed fields of the proxy's settings."""
        name = f"{self.name}-sidecar-proxy"
        proxy = {
            "DestinationServiceName": self.name,
            "DestinationServiceID": self.name,
            "LocalServiceAddress": "127.0.0.1",
            "LocalServicePort": PORT,
            "Upstreams": [upstream.document() for upstream in self.upstreams],
            "Config": {"xds_fetch_timeout_ms": 2000},
            **self.proxy,
            **more,
        }
        body = {"Kind": "connect-proxy", "ID": name, "Service": name, "Address": self.address, "Port": SIDECAR_PORT}
        return {"Node": self.node, "Address": self.address, "Service": body | {"Proxy": proxy}}

    def pod(self) -> Manifest:
        """Return the pod, which becomes ready when its entries are in the catalog."""
        ip = {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
        spec = {
            "terminationGracePeriodSeconds": 0,
            "enableServiceLinks": False,
            "automountServiceAccountToken": False,
            "initContainers": [self._bootstrap(ip)],
            "containers": [self._server(ip), _envoy()],
            "volumes": [
                {"name": "envoy", "emptyDir": {}},
                {"name": "ca", "secret": {"secretName": "meshkit-ca", "items": [{"key": "tls.crt", "path": "ca.crt"}]}},
                {"name": "token", "secret": {"secretName": TOKEN_SECRET}},
            ],
        }
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name, "labels": {"app": self.name}}} | {
            "spec": spec
        }

    def _bootstrap(self, ip: Manifest) -> Manifest:
        values = {
            "PROXY_ID": f"{self.name}-sidecar-proxy",
            "NODE": self.node,
            "CONSUL_HTTP_ADDR": "https://consul-server-api:8501",
            "CONSUL_GRPC": "https://consul-server-api:8503",
            "CONSUL_CACERT": "/ca/ca.crt",
            "CONSUL_TLS_SERVER_NAME": f"server.{self.datacenter}.consul",
            "CONSUL_HTTP_TOKEN_FILE": "/token/value",
        }
        mounts = [("envoy", "/envoy"), ("ca", "/ca"), ("token", "/token")]
        return {
            "name": "bootstrap",
            "image": CONSUL_IMAGE,
            "command": ["/bin/sh", "-c", BOOTSTRAP],
            "env": [ip, *({"name": name, "value": value} for name, value in values.items())],
            "volumeMounts": [{"name": name, "mountPath": path} for name, path in mounts],
        }

    def _server(self, ip: Manifest) -> Manifest:
        program = Path(__file__).with_name("service.py").read_text()
        values = [{"name": "PORT", "value": str(PORT)}, {"name": "NAME", "value": self.name}]
        return {
            "name": "service",
            "image": PYTHON_IMAGE,
            "command": ["python3", "-c", program],
            "env": [ip, *values],
            "ports": [{"containerPort": PORT}],
        }


def _envoy() -> Manifest:
    path = "/envoy/bootstrap.json"
    return {
        "name": "envoy",
        "image": ENVOY_IMAGE,
        "command": ["/usr/local/bin/envoy", "--config-path", path, "--concurrency", "1", "--log-level", "warning"],
        "args": ["--disable-hot-restart"],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": 20200}, "periodSeconds": 1},
        "volumeMounts": [{"name": "envoy", "mountPath": "/envoy"}],
    }


def register(context: Context, datacenter: str, entry: Manifest) -> None:
    """Write a catalog entry."""
    consul: Any = context.consul(datacenter)
    consul._request("put", "/v1/catalog/register", body=entry)


def deregister(context: Context, datacenter: str, node: str, service: str = "") -> None:
    """Remove a service from a node, or the whole node."""
    consul: Any = context.consul(datacenter)
    body = {"Node": node, "Datacenter": datacenter} | ({"ServiceID": service} if service else {})
    consul._request("put", "/v1/catalog/deregister", body=body)


def write_token(context: Context, workload: Workload, **body: Any) -> None:
    """Write the sidecar's token, by default with a service identity. Wait until all datacenters have a global token."""
    whole = {"Description": f"sidecar of {workload.name}"} | (
        body or {"ServiceIdentities": [{"ServiceName": workload.name}]}
    )
    writer = context.consul(workload.datacenter if body.get("Local") else context.federation.primary.name)
    writer.write_token(workload.token, str(uuid.uuid4()), whole)
    written = writer.token(workload.token)
    assert written

    def is_replicated() -> bool:
        copies = (context.consul(dc.name).token(workload.token) for dc in context.federation.datacenters)
        return all(copy and copy["Hash"] == written["Hash"] for copy in copies)

    wait_until(lambda: bool(body.get("Local")) or is_replicated(), STARTED_S, "a replicated token")


def delete_token(context: Context, workload: Workload) -> None:
    """Delete the sidecar's token, and wait until no datacenter has it."""
    consul = context.consul(workload.datacenter)
    if token := consul.token(workload.token):
        consul.delete_token(token["AccessorID"])
    servers = [context.consul(dc.name) for dc in context.federation.datacenters]
    wait_until(lambda: not any(each.token(workload.token) for each in servers), STARTED_S, "a deleted token")


def start(lab: Lab, context: Context, workload: Workload, **token_fields: Any) -> Workload:
    """Start the workload, wait until its sidecar is ready, and return it with its address."""
    write_token(context, workload, **token_fields)
    token = base64.b64encode(workload.token.encode()).decode()
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": TOKEN_SECRET}, "data": {"value": token}}
    where = ("-n", NAMESPACE)
    lab.kubectl(workload.datacenter, *where, "apply", "-f", "-", text=json.dumps(secret))
    lab.kubectl(workload.datacenter, *where, "apply", "-f", "-", text=json.dumps(workload.pod()))

    def address() -> str:
        return str(lab.get(workload.datacenter, *where, "pod", workload.name)["status"].get("podIP", ""))

    wait_until(lambda: bool(address()), STARTED_S, f"an address of pod {workload.name}")
    placed = replace(workload, address=address())
    register(context, placed.datacenter, placed.service())
    register(context, placed.datacenter, placed.sidecar())
    lab.kubectl(placed.datacenter, *where, "wait", f"pod/{placed.name}", "--for=condition=Ready", "--timeout=60s")
    return placed


def stop(lab: Lab, context: Context, workload: Workload) -> None:
    """Remove the pod, its token and its catalog entries."""
    things = (f"pod/{workload.name}", f"secret/{TOKEN_SECRET}")
    lab.kubectl(workload.datacenter, "-n", NAMESPACE, "delete", *things, "--ignore-not-found")
    deregister(context, workload.datacenter, workload.node)
    delete_token(context, workload)


def switch(lab: Lab, workload: Workload, mode: str) -> None:
    """Enable a fault of the service, or disable it with an empty string."""
    command = ("sh", "-c", f"printf %s '{mode}' > /tmp/mode")
    lab.kubectl(workload.datacenter, "-n", NAMESPACE, "exec", workload.name, "-c", "service", "--", *command)
