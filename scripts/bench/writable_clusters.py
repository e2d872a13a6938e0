"""Simulate API servers in which the real helm can install the chart of ``helm create``. Pods are ready at once.

``python -m bench.writable_clusters`` prints its port. The first part of a path is the name of a cluster.
"""

from __future__ import annotations

import base64
import io
import json
import time
import uuid
from collections import defaultdict
from http.server import ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from bench import api_objects
from bench.simulation import LATENCY_S, JsonHandler
from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.client_protocols import Manifest

CLUSTERS = defaultdict[str, dict[str, Manifest]](dict)
PROTOBUF = b"k8s\0"


class ApiServer(JsonHandler):
    """A Kubernetes API server that allows everything. Patches replace lists."""

    disable_nagle_algorithm = True

    def answer(self) -> None:
        """Handle a request with any method."""
        time.sleep(LATENCY_S)
        url = urlsplit(self.path)
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _, cluster, rest = url.path.split("/", 2)
        path = f"/{rest}"
        objects = CLUSTERS[cluster].copy() if "dryRun" in url.query else CLUSTERS[cluster]
        if self.command == "GET":
            found = api_objects.read(objects.copy(), path, dict(parse_qsl(url.query)), self.headers.get("Accept", ""))
        elif self.command == "DELETE":
            found = objects.pop(path, None)
        elif path.endswith("/selfsubjectaccessreviews"):
            found = {"status": {"allowed": True}}
        else:
            body = _decode_secret(content) if content.startswith(PROTOBUF) else json.loads(content)
            found = _store(objects, f"{path}/{body['metadata']['name']}" if self.command == "POST" else path, body)
        self.send_json(found)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = answer  # noqa: N815 - the library's names


def _store(objects: dict[str, Manifest], path: str, body: Manifest) -> Manifest:
    namespace = path.partition("/namespaces/")[2].partition("/")[0]
    new = {"metadata": {"uid": str(uuid.uuid4()), "resourceVersion": "1", "generation": 1, "namespace": namespace}}
    found = objects[path] = merge_values(objects.get(path, new), body)
    if found["kind"] == "Service":
        found["spec"]["clusterIP"] = "10.0.0.1"
    if found["kind"] == "Deployment":
        found["status"] = {"observedGeneration": 1} | dict.fromkeys(
            ("replicas", "readyReplicas", "updatedReplicas", "availableReplicas"), found["spec"]["replicas"]
        )
        owner = {"uid": found["metadata"]["uid"], "controller": True}
        objects[path.replace("/deployments/", "/replicasets/")] = merge_values(
            found, {"kind": "ReplicaSet", "metadata": {"ownerReferences": [owner]}}
        )
    return found


def _decode_secret(content: bytes) -> Manifest:
    """Decode the Secret of a revision. The numbers are those in Kubernetes' generated.proto files."""
    secret = _read_fields(_read_fields(content.removeprefix(PROTOBUF))[2][0])
    metadata = _read_fields(secret[1][0])
    labels = {each[1][0].decode(): each[2][0].decode() for each in map(_read_fields, metadata[11])}
    data = {each[1][0].decode(): base64.b64encode(each[2][0]).decode() for each in map(_read_fields, secret[2])}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": metadata[1][0].decode(), "labels": labels},
        "data": data,
    }


def _read_fields(message: bytes) -> dict[int, list[bytes]]:
    stream = io.BytesIO(message)
    found = defaultdict(list)

    def read_number() -> int:
        byte = stream.read(1)[0]
        return byte & 0x7F | (read_number() << 7 if byte & 0x80 else 0)

    while stream.tell() < len(message):
        tag = read_number()
        value = read_number()
        if tag & 2:
            found[tag >> 3].append(stream.read(value))
    return found


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 1024
    with ThreadingHTTPServer(("127.0.0.1", 0), ApiServer) as server:
        print(server.server_address[1], flush=True)
        server.serve_forever()
