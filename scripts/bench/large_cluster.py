"""Create the objects of a large cluster, with the fields and sizes that real ones have.

As JSON, the pods have 46 MB, the nodes 8 MB and the CRDs 62 MB. Objects share their large parts, so the
simulation needs little memory.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cache
from hashlib import sha256

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.kube_paths import KINDS

PODS = 5000
NODES = 500
CRDS = 300
SERVICES = 1000
NAMESPACES = 100
IMAGES = 50
"""Number of images in a node's status, which is the kubelet's default limit."""

SCHEMA_FIELDS = (30, 60, 100, 150, 250, 400, 700, 2500)
"""Numbers of fields in the schemas of CRDs. The largest has about 700 kB, like the CRDs of Prometheus."""

MAX_ANNOTATION_BYTES = 262_144
TIME = "2026-01-01T00:00:00Z"


@cache
def create_objects() -> tuple[Manifest, ...]:
    """Return the nodes, pods, Services and CRDs."""
    creators = ((_create_node, NODES), (_create_pod, PODS), (_create_service, SERVICES), (_create_crd, CRDS))
    return tuple(create(number) for create, count in creators for number in range(count))


def _create(kind: str, name: str, labels: dict[str, str], managed: int, **metadata: object) -> Manifest:
    """Return an object without spec and status. ``managed`` is the number of its managed fields."""
    common = {"name": name, "uid": _digest(name)[:36], "resourceVersion": "1", "creationTimestamp": TIME}
    metadata = common | {"labels": labels, "managedFields": _create_managed_fields(managed)} | metadata
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata}


def _create_node(number: int) -> Manifest:
    name = f"node-{number:03}"
    labels = {f"pool.example.com/property-{each}": f"value-{each}" for each in range(20)}
    labels |= {"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "kubernetes.io/hostname": name}
    resources = {"cpu": "16", "memory": "64Gi", "pods": "110", "ephemeral-storage": "100Gi"}
    status = {
        "allocatable": resources,
        "capacity": resources,
        "addresses": [{"type": "InternalIP", "address": f"10.1.{number // 250}.{number % 250 + 1}"}],
        "conditions": list(_create_conditions("Ready", "NetworkAvailable", "KubeletHealthy", "RuntimeHealthy")),
        "images": [_create_image((number + each) % 200) for each in range(IMAGES)],
    }
    return _create("Node", name, labels, 100) | {"spec": {"providerID": f"example://{name}"}, "status": status}


def _create_pod(number: int) -> Manifest:
    app = number % SERVICES
    labels = {"app": f"app-{app}", "pod-template-hash": _digest(app)[:10]}
    containers = [_create_container("app"), _create_container("logs")]
    running = {"ready": True, "restartCount": 0, "state": {"running": {"startedAt": TIME}}}
    status = {
        "phase": "Running",
        "podIP": f"10.2.{number // 250}.{number % 250 + 1}",
        "conditions": list(_create_conditions("Initialized", "Ready", "ContainersReady", "PodScheduled")),
        "containerStatuses": [running | {"name": c["name"], "containerID": _digest(number)} for c in containers],
    }
    pod = _create("Pod", f"app-{app}-{number}", labels, 150, namespace=f"team-{app % NAMESPACES}")
    return pod | {"spec": {"nodeName": f"node-{number % NODES:03}", "containers": containers}, "status": status}


def _create_service(number: int) -> Manifest:
    labels = {"app": f"app-{number}"}
    ports = [{"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}]
    service = _create("Service", f"app-{number}", labels, 30, namespace=f"team-{number % NAMESPACES}")
    return service | {"spec": {"type": "ClusterIP", "selector": labels, "ports": ports}, "status": {"loadBalancer": {}}}


def _create_crd(number: int) -> Manifest:
    """Return a CRD. As after ``kubectl apply``, an annotation repeats the schema if the schema fits."""
    group = f"operator{number // 10}.example.com"
    plural = f"kind{number}s"
    schema, text = _create_schema(SCHEMA_FIELDS[number % len(SCHEMA_FIELDS)])
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": text} if len(text) < MAX_ANNOTATION_BYTES else {}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": f"Kind{number}", "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
    }
    return _create("CustomResourceDefinition", f"{plural}.{group}", {}, 30, annotations=annotations) | {"spec": spec}


@cache
def _create_schema(count: int) -> tuple[Manifest, str]:
    """Return a schema with this number of fields, and the schema as JSON."""
    fields = {
        f"field{each}": {"type": "array", "items": {"type": "string"}, "description": _digest(each) * 3 + " is a list."}
        for each in range(count)
    }
    schema = {"type": "object", "properties": fields}
    return schema, json.dumps(schema)


@cache
def _create_managed_fields(count: int) -> list[Manifest]:
    fields: Manifest = {f"f:field{each}": {".": {}, "f:name": {}} for each in range(count // 2)}
    entry = {"operation": "Update", "apiVersion": "v1", "time": TIME, "fieldsType": "FieldsV1", "fieldsV1": fields}
    return [entry | {"manager": manager} for manager in ("kube-controller-manager", "kubelet")]


@cache
def _create_image(number: int) -> Manifest:
    name = f"registry.example.com/platform/team-{number}/app"
    return {"names": [f"{name}@sha256:{_digest(number)}", f"{name}:v1.{number}.0"], "sizeBytes": 100_000_000 + number}


@cache
def _create_container(name: str) -> Manifest:
    return {
        "name": name,
        "image": _create_image(0)["names"][1],
        "env": [{"name": f"SETTING_{each}", "value": _digest(each)[:24]} for each in range(20)],
        "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}},
        "volumeMounts": [{"name": f"volume-{each}", "mountPath": f"/var/run/{each}"} for each in range(4)],
    }


def _create_conditions(*kinds: str) -> Iterator[Manifest]:
    return ({"type": kind, "status": "True", "lastTransitionTime": TIME} for kind in kinds)


def _digest(value: object) -> str:
    return sha256(str(value).encode()).hexdigest()
