"""Create the objects of a server and a client that have no connection to Consul or meshkit."""

from __future__ import annotations

import hashlib
import json
from random import Random
from typing import Any

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.mesh.consul import mesh_images

SERVER = "server"
CLIENT = "client"
PORT = 8081
LARGE = "/large"
FAILING = "/failing"
LARGE_BYTES = 100_000
SMALL_PROXIES = {"cpu": "10m", "agentCpu": "5m"}
"""Requests with which the proxies of ten namespaces fit on one node with two cores."""

TYPES = "type.googleapis.com/envoy.extensions.filters"


def create_server(datacenter: str, max_connection_s: int = 0) -> Manifest:
    """Return a container that answers with little CPU time, and names its datacenter in the header x-cluster.

    With ``max_connection_s``, it asks clients to replace their connections after that time.
    """
    routes = [_create_route(LARGE, LARGE_BYTES), _create_route(FAILING, 100, status=500), _create_route("/", 100)]
    http: Manifest = {
        "@type": f"{TYPES}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": SERVER,
        "http_filters": [{"name": "router", "typed_config": {"@type": f"{TYPES}.http.router.v3.Router"}}],
        "route_config": {
            "max_direct_response_body_size_bytes": LARGE_BYTES,
            "response_headers_to_add": [{"header": {"key": "x-cluster", "value": datacenter}}],
            "virtual_hosts": [{"name": SERVER, "domains": ["*"], "routes": routes}],
        },
    }
    if max_connection_s:
        http["common_http_protocol_options"] = {"max_connection_duration": f"{max_connection_s}s"}
        http["http1_safe_max_connection_duration"] = True
    listener = {
        "address": {"socket_address": {"address": "0.0.0.0", "port_value": PORT}},  # noqa: S104 - in a pod
        "filter_chains": [{"filters": [{"name": "http", "typed_config": http}]}],
    }
    return {
        "name": SERVER,
        "image": f"{mesh_images.DEFAULT}/{mesh_images.ENVOY}",
        "command": ["/usr/local/bin/envoy", "--disable-hot-restart", "--concurrency", "1", "--log-level", "error"],
        "args": ["--config-yaml", json.dumps({"static_resources": {"listeners": [listener]}})],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
    }


def _create_route(path: str, size: int, status: int = 200) -> Manifest:
    """Return a route with a body that doesn't repeat itself, and with its digest in the header x-sha256."""
    body = Random(size).randbytes(size // 2).hex()  # noqa: S311 - no secret
    digest = {"key": "x-sha256", "value": hashlib.sha256(body.encode()).hexdigest()}
    return {
        "match": {"prefix": path},
        "direct_response": {"status": status, "body": {"inline_string": body}},
        "response_headers_to_add": [{"header": digest}],
    }


def create_client() -> Manifest:
    """Return an idle container with Python."""
    command = ["python3", "-c", "import signal; signal.pause()"]
    return {"name": CLIENT, "image": DEFAULT_IMAGE, "command": command}


def create_deployment(namespace: str, container: Manifest, **spec: Any) -> Manifest:
    """Return a Deployment with one pod and the container's name. ``spec`` has further fields of the pod."""
    labels = {"app": container["name"]}
    pod = {"containers": [container], "terminationGracePeriodSeconds": 1, **spec}
    template = {"metadata": {"labels": labels}, "spec": pod}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": container["name"], "namespace": namespace},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template},
    }


def create_service(namespace: str, name: str) -> Manifest:
    """Return a Service for the server."""
    spec = {"selector": {"app": SERVER}, "ports": [{"port": PORT, "appProtocol": "http"}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace}, "spec": spec}
