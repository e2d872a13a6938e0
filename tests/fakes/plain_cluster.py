"""Put workloads, Services and NetworkPolicies into a fake cluster, for traces without a federation."""

from __future__ import annotations

from fakes.definitions import definition
from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import Manifest


def define(kube: FakeCluster, kind: str, plural: str, group: str) -> None:
    """Add an API group with one kind."""
    kube.groups.add(group)
    kube.put(definition(kind, plural, name=f"{plural}.{group}"))


def put_pod(
    kube: FakeCluster, name: str, address: str, labels: Manifest, namespace: str = "shop", **spec: object
) -> Manifest:
    """Add a ready pod with the port 8080."""
    kube.put({"kind": "Namespace", "metadata": {"name": namespace}})
    containers = [{"name": "main", "ports": [{"name": "web", "containerPort": 8080}]}]
    status = {
        "phase": "Running",
        "podIP": address,
        "podIPs": [{"ip": address}],
        "hostIP": "10.9.0.1",
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    metadata = {"name": name, "namespace": namespace, "labels": labels}
    spec = {"nodeName": "node", "dnsPolicy": "ClusterFirst", "containers": containers} | spec
    return kube.put({"kind": "Pod", "metadata": metadata, "spec": spec, "status": status})


def put_owner(kube: FakeCluster, pod: Manifest, kind: str, name: str, selector: Manifest) -> Manifest:
    """Make a workload the controller of a pod, and return the pod."""
    owned = pod
    for each in ("ReplicaSet", kind) if kind == "Deployment" else (kind,):
        metadata = {"name": name, "namespace": pod["metadata"]["namespace"]}
        template = {"metadata": {"labels": selector}, "spec": pod["spec"]}
        spec = {"selector": {"matchLabels": selector}, "template": template, "replicas": 0}  # the fake adds no pods
        owner = kube.put({"kind": each, "metadata": metadata, "spec": spec})
        version = "batch/v1" if each == "Job" else "apps/v1"
        reference = {"apiVersion": version, "kind": each, "name": name, "uid": owner["metadata"]["uid"]}
        owned["metadata"]["ownerReferences"] = [reference | {"controller": True}]
        kube.put(owned)
        owned = owner
    return pod


def put_service(kube: FakeCluster, name: str, pod: Manifest, selector: Manifest, **spec: object) -> Manifest:
    """Add a Service with a pod as its endpoint. By default, it forwards port 80 to port 8080."""
    define(kube, "EndpointSlice", "endpointslices", "discovery.k8s.io")
    ports = [{"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}]
    full: Manifest = {"type": "ClusterIP", "clusterIP": "10.96.0.5", "selector": selector, "ports": ports} | spec
    full["clusterIPs"] = [full["clusterIP"]]
    metadata = {"name": name, "namespace": pod["metadata"]["namespace"]}
    kube.put(
        {
            "kind": "EndpointSlice",
            "metadata": metadata | {"labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"name": each["name"], "port": each["targetPort"]} for each in full["ports"]],
            "endpoints": [{"addresses": [pod["status"]["podIP"]], "nodeName": "node"}],
        }
    )
    return kube.put({"kind": "Service", "metadata": metadata, "spec": full})


def put_policy(kube: FakeCluster, selector: Manifest | None = None, **rules: list[Manifest]) -> None:
    """Add a NetworkPolicy with ``ingress`` or ``egress`` rules to the namespace shop."""
    spec = {"podSelector": selector or {}, "policyTypes": [each.title() for each in rules], **rules}
    kube.put({"kind": "NetworkPolicy", "metadata": {"name": "-".join(rules), "namespace": "shop"}, "spec": spec})
