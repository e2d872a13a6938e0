"""Simulate the clusters of a healthy federation with one HTTP server for all API servers and Consul servers.

``create`` writes the state directory and all objects. ``python -m bench.simulation FOLDER`` serves them in its own
process, so that benchmarks can measure meshkit's memory and CPU time.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import formatdate
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import yaml
from websocket import ABNF

from bench import api_objects, large_cluster
from meshkit.base.events import ignore
from meshkit.base.kubernetes import create_release_labels
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.kube_paths import build_path
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.consul.consul_names import GATEWAY, KEEPER, PROBE, SERVERS, probe_service
from meshkit.mesh.federation import mesh_manifests, server_certificates, server_policy
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import trust_step
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_RELEASE
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.sample import Series

LATENCY_S = 0.05
DAY_S = 86_400
ROLL_UP_S = 900
GZIP_FROM_BYTES = 128 * 1024  # as in real API servers
NEW_CLUSTERS = ("new-0", "new-1")
"""Large clusters that belong to no federation."""

WEBSOCKET = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455, 1.3

LEAF = "/v1/agent/connect/ca/leaf/"
PROTECTED = (LEAF, "/v1/acl/tokens", "/v1/snapshot")
"""The paths of Consul's API that ``meshkit check`` reads without a token."""


class _Empty:
    """A cluster that returns no objects, and records the applied ones."""

    def __init__(self, context: str) -> None:
        self.context = context
        self.applied: list[Manifest] = []

    def apply(self, manifest: Manifest) -> None:
        self.applied.append(manifest)

    def get(self, _: object) -> None:
        return None

    def clock(self) -> datetime:
        return datetime.now(UTC)


def create(folder: Path, count: int, *, large: bool = False) -> list[str]:
    """Write a federation of ``count`` datacenters, and return the clusters' names. MESHKIT_STATE_DIR must be set.

    ``large`` adds NEW_CLUSTERS, and fills all clusters with the objects of ``large_cluster``.
    """
    names = [f"cluster-{number:03}" for number in range(count)]
    federation = from_arguments(names, chart="light", servers=1, gateways=1)
    state = State(federation.name)
    clock = SystemClock()
    kube: Any = {name: _Empty(name) for name in names}
    context = Context(
        federation=federation,
        state=state,
        kube=kube,
        helm=kube.get,
        consul=kube.get,
        server=kube.get,
        clock=clock,
        observe=ignore,
        timeout_s=1.0,
        resolve=lambda name: (name,),
    )
    trust_step.create_credentials(context)
    addresses = {name: f"198.51.100.{number % 250 + 1}" for number, name in enumerate(names)}
    clusters = {dc.name: _create_cluster(context, dc, kube[dc.name], addresses) for dc in federation.datacenters}
    certificate, key = state.server_certificate(names[0]) or ("", None)
    pem = f"{certificate}{key.reveal() if key else ''}"
    clusters |= {name: _create_new_cluster(name) for name in NEW_CLUSTERS if large}
    world = {
        "clusters": clusters,
        "addresses": addresses,
        "certificate": pem,
        "ca": state.ca_certificate(),
        "large": large,
    }
    (folder / "world.json").write_text(json.dumps(world))
    return list(clusters)


def write_kubeconfig(path: Path, names: list[str], port: int) -> None:
    """Write a context for each cluster."""
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": n, "cluster": {"server": f"http://127.0.0.1:{port}/{n}"}} for n in names],
        "contexts": [{"name": n, "context": {"cluster": n, "user": "user"}} for n in names],
        "users": [{"name": "user", "user": {"token": "simulated"}}],
    }
    path.write_text(yaml.safe_dump(content))


def _create_cluster(context: Context, dc: Datacenter, kube: _Empty, addresses: dict[str, str]) -> dict[str, Manifest]:
    """Return the objects of a cluster by path, as after ``meshkit federate``."""
    service = mesh_manifests.create_gateway_service(dc, None)
    service["status"] = {"loadBalancer": {"ingress": [{"ip": addresses[dc.name]}]}}
    workloads = [
        *map(_create_deployment, (GATEWAY, KEEPER, PROBE)),
        _create_pod(f"{SERVERS}-0", {"app": "consul", "component": "server"}, mesh_images.CONSUL),
        _create_pod(f"{PROBE_RELEASE}-0", {"app": "mesh-probe", "release": "mesh-probe"}, "python:3.13-slim"),
    ]
    specs = mesh_releases.create_consul_spec(context, dc, addresses), mesh_releases.create_probe_spec(context, dc)
    helm = [_create_release(spec.name, spec.mark) for spec in specs]
    server_certificates.replace_future(context, dc, context.clock.now())
    policies = filter(None, [server_policy.create_manifest(context.federation, dc)])
    found = {}
    for manifest in (*trust_step.create_manifests(context, dc), *kube.applied, service, *policies, *workloads, *helm):
        metadata = manifest["metadata"]
        metadata.setdefault("resourceVersion", "1")
        if manifest["kind"] != "Namespace":
            metadata["namespace"] = dc.namespace
        found[build_path(manifest["kind"], metadata.get("namespace", ""), metadata["name"])] = manifest
    return found


def _create_new_cluster(name: str) -> dict[str, Manifest]:
    """Return the objects that preflight requires, by path."""
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    server = {"addresses": [{"ip": "198.51.100.251"}], "ports": [{"port": 443}]}  # only for the chart's values
    return api_objects.index(
        [
            {"kind": "Namespace", "metadata": {"name": "kube-system", "uid": name}},
            {"kind": "StorageClass", "metadata": {"name": "standard", "annotations": default}},
            {"kind": "Endpoints", "metadata": {"name": "kubernetes", "namespace": "default"}, "subsets": [server]},
        ]
    )


def _create_deployment(name: str) -> Manifest:
    return {"kind": "Deployment", "metadata": {"name": name}, "spec": {"replicas": 1}, "status": {"readyReplicas": 1}}


def _create_pod(name: str, labels: dict[str, str], image: str) -> Manifest:
    status = {
        "phase": "Running",
        "podIP": "10.0.0.1",
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [{"name": "agent", "ready": True}],
    }
    spec = {"containers": [{"name": "consul", "image": image}]}
    return {"kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}


def _create_release(name: str, mark: str) -> Manifest:
    """Return the Secret in which Helm stores a release, without the release's content."""
    labels = {"owner": "helm", "name": name, "status": "deployed", "version": "1", **create_release_labels(1, mark)}
    return {"kind": "Secret", "metadata": {"name": f"sh.helm.release.v1.{name}.v1", "labels": labels}}


def create_window(series: Series, begin: float) -> Manifest:
    """Return the results of 15 minutes."""
    window = Summary(series, begin, ROLL_UP_S, {"ok": 90})
    for number in range(10):
        window.rtt.add(0.07 + number / 1000)
    return window.as_json()


class Clusters(ThreadingHTTPServer):
    """An HTTP server for all clusters. The first part of a path is the cluster's name.

    ``calls`` counts the requests to each cluster.
    """

    daemon_threads = True
    request_queue_size = 1024

    def __init__(self, world: dict[str, Any], certificate: Path) -> None:
        super().__init__(("127.0.0.1", 0), ApiServer)
        self.world = world
        self.calls = dict.fromkeys(world["clusters"], 0)
        self.lock = threading.Lock()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate)

    def count(self, cluster: str) -> None:
        """Count a request, and wait for the simulated latency."""
        with self.lock:
            self.calls[cluster] += 1
        time.sleep(LATENCY_S)


class JsonHandler(BaseHTTPRequestHandler):
    """Request handler that sends JSON over connections that stay open."""

    server: Clusters
    protocol_version = "HTTP/1.1"
    cluster = ""

    def send_json(self, value: Any) -> None:
        """Send a response, with status 404 for None."""
        body = json.dumps({"message": "not found"} if value is None else value).encode()
        self.send_response(200 if value is not None else 404)
        self.send_header("Content-Type", "application/json")
        if len(body) > GZIP_FROM_BYTES and "gzip" in self.headers.get("Accept-Encoding", ""):
            body = gzip.compress(body, 1)
            self.send_header("Content-Encoding", "gzip")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Consul-Index", "1")
        self.end_headers()
        self.wfile.write(body)

    def date_time_string(self, timestamp: float | None = None) -> str:
        """Return the time for the header Date."""
        return formatdate(timestamp, usegmt=True)

    def log_message(self, *_: Any) -> None:
        """Disable the request log."""


class ApiServer(JsonHandler):
    """A Kubernetes API server with objects that don't change."""

    disable_nagle_algorithm = True  # it would add 40 ms

    def do_GET(self) -> None:
        """Return an object or a list, or forward to a pod."""
        if self.path == "/calls":
            self.send_json(self.server.calls)
            return
        url = urlsplit(self.path)
        _, self.cluster, *rest = url.path.split("/")
        path = "/" + "/".join(rest)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        self.server.count(self.cluster)
        if path.endswith("/portforward"):
            self._forward(int(query["ports"]))
        else:
            objects = self.server.world["clusters"][self.cluster]
            self.send_json(api_objects.read(objects, path, query, self.headers.get("Accept", "")))

    def do_POST(self) -> None:
        """Allow each access review, and accept each dry run."""
        self.server.count(self.path.split("/")[1])
        manifest = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_review = manifest["kind"] == "SelfSubjectAccessReview"
        self.send_json({"status": {"allowed": True}} if is_review else manifest if "dryRun=All" in self.path else None)

    def _forward(self, port: int) -> None:
        """Connect the WebSocket to an agent or a Consul server in this process."""
        accept = base64.b64encode(hashlib.sha1((self.headers["Sec-WebSocket-Key"] + WEBSOCKET).encode()).digest())  # noqa: S324
        self.send_response(101)
        protocol = self.headers["Sec-WebSocket-Protocol"]
        headers = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Protocol": protocol}
        for name, value in (headers | {"Sec-WebSocket-Accept": accept.decode()}).items():
            self.send_header(name, value)
        self.end_headers()
        for channel in (0, 1):
            self._send(bytes((channel, 0x35, 0x21)))
        ours, theirs = socket.socketpair()
        threading.Thread(target=self._serve_pod, args=(theirs, port), daemon=True).start()
        threading.Thread(target=self._copy_answers, args=(ours,), daemon=True).start()
        with suppress(OSError):
            for payload in self._receive():
                ours.sendall(payload[1:])
        ours.close()
        self.close_connection = True

    def _serve_pod(self, connection: socket.socket, port: int) -> None:
        with suppress(OSError):
            if port != AGENT_PORT:
                connection = self.server.tls.wrap_socket(connection, server_side=True)
            handler = Agent if port == AGENT_PORT else ConsulServer
            with connection:
                type("Pod", (handler,), {"cluster": self.cluster})(connection, ("", 0), self.server)

    def _copy_answers(self, connection: socket.socket) -> None:
        with suppress(OSError):
            while data := connection.recv(1 << 16):
                self._send(b"\0" + data)

    def _send(self, payload: bytes) -> None:
        self.wfile.write(ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, payload).format())

    def _receive(self) -> Iterator[bytes]:
        """Yield the payloads of masked frames until a frame closes the connection."""
        while len(head := self.rfile.read(2)) == 2 and head[0] & 0x0F != ABNF.OPCODE_CLOSE:  # noqa: PLR2004, RFC 6455
            length = head[1] & 0x7F
            extended = {126: 2, 127: 8}.get(length, 0)
            length = int.from_bytes(self.rfile.read(extended), "big") if extended else length
            mask = self.rfile.read(4)
            yield bytes(ABNF.mask(mask, self.rfile.read(length)))


class Agent(JsonHandler):
    """The agent of a mesh probe."""

    def do_GET(self) -> None:
        """Return a page of the agent."""
        time.sleep(LATENCY_S)  # the port forward counts as the call
        url = urlsplit(self.path)
        self.send_json(self._answer(url.path, {name: values[0] for name, values in parse_qs(url.query).items()}))

    def _answer(self, path: str, query: dict[str, str]) -> Any:
        """Return the response of the cluster's mesh probe: the last results, no outages, or the results of a day."""
        others = [name for name in self.server.world["addresses"] if name != self.cluster]
        now = time.time()
        head = {"source": self.cluster, "now": now, "unhealthy": ""}
        if path.endswith("/recent"):
            rows = [
                (name, probe_service(name), layer, now, 60, 0, 0, 0.0, "", 0.07) for name in others for layer in LAYERS
            ]
            return head | {"columns": COLUMNS, "rows": rows}
        if path.endswith("/outages"):
            return head | {
                "recorded_since": 0.0,
                "records": [],
                "unreadable": {},
                "unread_namespaces": {},
                "unread_proxies": {},
                "webhook": {},
                "storage_error": "",
            }
        layer = query["probe"]
        begins = range(int(now - DAY_S), int(now), ROLL_UP_S)
        series = [Series(self.cluster, name, probe_service(name), layer) for name in others]
        return head | {"windows": [create_window(each, begin) for each in series for begin in begins]}


class ConsulServer(JsonHandler):
    """The Consul server of a healthy datacenter."""

    def do_GET(self) -> None:
        """Return the response of Consul's API for a path."""
        if self.path.startswith(PROTECTED) and "X-Consul-Token" not in self.headers:
            self._refuse()
            return
        self.server.count(self.cluster)
        url = urlsplit(self.path)
        datacenter = parse_qs(url.query).get("dc", [self.cluster])[0]
        addresses: dict[str, str] = self.server.world["addresses"]
        deny = {"Name": "*", "Action": "deny", "Type": "consul"}
        answers: dict[str, Any] = {
            "/v1/status/leader": "10.0.0.1:8300",
            "/v1/config/service-intentions": [{"Kind": "service-intentions", "Name": "*", "Sources": [deny]}],
            "/v1/config/proxy-defaults": [{"Name": "global", "MeshGateway": {"Mode": "local"}}],
            "/v1/config/service-resolver": [],
            "/v1/config/service-defaults": [],
            "/v1/connect/ca/roots": {"Roots": [{"Active": True, "RootCert": self.server.world["ca"]}]},
            "/v1/acl/token/self": {"Description": "management"},
            "/v1/acl/replication": {"Enabled": True, "Running": True, "ReplicatedTokenIndex": 9},
            "/v1/catalog/services": {"consul": [], probe_service(datacenter): []},
        }
        if url.path == "/v1/agent/members":
            self.send_json(
                [
                    {"Name": f"{SERVERS}-0.{name}", "Tags": {"dc": name}, "Status": 1, "Addr": "10.0.0.1"}
                    for name in addresses
                ]
            )
        elif url.path == "/v1/internal/federation-states/mesh-gateways":
            wan = {name: {"Address": address, "Port": 443} for name, address in addresses.items()}
            self.send_json({name: [{"Service": {"TaggedAddresses": {"wan": wan[name]}}}] for name in addresses})
        elif url.path.startswith(LEAF):
            self.send_json({})
        else:
            self.send_json(answers.get(url.path))

    def do_PUT(self) -> None:
        """Refuse a write, which only the tests without a token send."""
        self._refuse()

    def do_DELETE(self) -> None:
        """Refuse a deletion, like a write."""
        self._refuse()

    def _refuse(self) -> None:
        self.server.count(self.cluster)
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(HTTPStatus.FORBIDDEN)
        self.send_header("Content-Length", "0")
        self.end_headers()


def main() -> None:
    """Serve the clusters that ``create`` wrote, and print the port."""
    folder = Path(sys.argv[1])
    world = json.loads((folder / "world.json").read_text())
    certificate = folder / "server.pem"
    certificate.write_text(world.pop("certificate"))
    for objects in world["clusters"].values() if world["large"] else ():
        objects.update(api_objects.index(large_cluster.create_objects()))
    server = Clusters(world, certificate)
    print(server.server_address[1], flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
