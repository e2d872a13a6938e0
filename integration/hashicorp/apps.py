"""Run two applications with injected sidecars, a client in the primary and a web server in the secondary."""

from __future__ import annotations

import json
from typing import Any

from hashicorp.pair import PRIMARY, SECONDARY, Official, wait_for

from meshkit.mesh.consul.mesh_images import PYTHON

NAMESPACE = "shop"
CLIENT, WEB = "client", "web"
PORT, UPSTREAM_PORT = 8080, 9090
INJECT = "consul.hashicorp.com/connect-inject"
UPSTREAMS = "consul.hashicorp.com/connect-service-upstreams"
SERVICE_PORT = "consul.hashicorp.com/connect-service-port"
REQUEST = f"import urllib.request as r; print(r.urlopen('http://127.0.0.1:{UPSTREAM_PORT}/', timeout=5).status)"


def start(official: Official) -> None:
    """Start both applications and wait until their pods are ready."""
    upstream = {UPSTREAMS: f"{WEB}:{UPSTREAM_PORT}:{SECONDARY}"}
    _apply(official, PRIMARY, CLIENT, upstream, "import time; time.sleep(86400)")
    _apply(official, SECONDARY, WEB, {SERVICE_PORT: str(PORT)}, _server())
    for datacenter, name in ((PRIMARY, CLIENT), (SECONDARY, WEB)):
        ready = ("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=180s")
        official.kubectl(official.contexts[datacenter], "-n", NAMESPACE, *ready)


def stop(official: Official) -> None:
    """Remove both applications.

    The chart's webhook must still run, because the webhook removes the applications from the catalog.
    """
    for context in official.names:
        official.kubectl(context, "delete", "namespace", NAMESPACE, "--ignore-not-found")


def reaches(official: Official) -> bool:
    """Return whether the client gets a response from the web server."""
    where = ("-n", NAMESPACE, "exec", CLIENT, "-c", CLIENT, "--")
    said = official.kubectl(official.contexts[PRIMARY], *where, "python3", "-c", REQUEST, check=False)
    return said.strip() == "200"


def sidecars(official: Official) -> dict[str, list[str]]:
    """Return the names of the containers in each application's pod."""
    found = {}
    for datacenter, name in ((PRIMARY, CLIENT), (SECONDARY, WEB)):
        pod = official.get(official.contexts[datacenter], "-n", NAMESPACE, "pod", name)
        found[name] = [container["name"] for container in pod["spec"]["containers"]]
    return found


def _apply(official: Official, datacenter: str, name: str, annotations: dict[str, str], program: str) -> None:
    context = official.contexts[datacenter]
    official.kubectl(context, "create", "namespace", NAMESPACE)
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"selector": {"app": name}, "ports": [{"port": PORT, "targetPort": PORT}]},
    }
    official.apply(context, NAMESPACE, account, service)
    metadata = {"name": name, "labels": {"app": name}, "annotations": {INJECT: "true", **annotations}}
    container = {"name": name, "image": official.own_image(PYTHON), "command": ["python3", "-u", "-c", program]}
    # With ACLs, the service account must have the name of the service.
    spec = {"serviceAccountName": name, "containers": [container], "terminationGracePeriodSeconds": 0}
    pod: dict[str, Any] = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    # After a server's restart, the injector denies pods until it has reconnected.
    wait_for(lambda: _is_admitted(official, context, pod), f"the injector to admit pod {name}")
    official.kubectl(context, "-n", NAMESPACE, "apply", "-f", "-", text=json.dumps(pod))


def _is_admitted(official: Official, context: str, pod: dict[str, Any]) -> bool:
    dry_run = ("-n", NAMESPACE, "create", "--dry-run=server", "-f", "-")
    return bool(official.kubectl(context, *dry_run, text=json.dumps(pod), check=False))


def _server() -> str:
    return f"import http.server as h; h.test(h.SimpleHTTPRequestHandler, port={PORT}, bind='127.0.0.1')"
