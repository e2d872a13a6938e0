"""Test the default numbers of servers and gateways, and their placement, with nodes that have no kubelet."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from lab_clusters import Lab

from meshkit.base.events import Event, Note
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, SERVER_SELECTOR
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.state_directory import State

pytestmark = pytest.mark.lab

ZONES = {"a-1": "a", "a-2": "a", "a-3": "a", "a-4": "a", "b-1": "b", "c-1": "c"}
LABEL, TIMEOUT_S = "test/without-kubelet", 120.0
ONLY_THERE = {"nodeSelector": f'{LABEL}: "yes"', "tolerations": "- operator: Exists"}


@pytest.fixture
def kube(lab: Lab, cleanup: list[tuple[str, ...]]) -> KubeClient:
    """Add nodes to the first cluster, and return its client."""
    client = KubeClient(lab.names[0], str(lab.kubeconfig))
    cleanup.append((client.context, "nodes", *ZONES))
    for name, zone in ZONES.items():
        labels = {LABEL: "yes", "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        status = {
            "capacity": {"cpu": "4", "memory": "8Gi", "pods": "9"},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        client.create(
            {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status}
        )
    return client


def create_pods(context: Context, datacenter: Datacenter) -> None:
    """Create the chart's workloads without volume claims, because the lab has volumes only on its own node."""
    wanted = mesh_releases.create_consul_spec(context, datacenter, {datacenter.name: "203.0.113.1"})
    rendered = context.helm(datacenter.name).template(wanted.name, datacenter.namespace, wanted.chart, wanted.values)
    for manifest in rendered:
        if manifest["kind"] == "StatefulSet":
            (claim,) = manifest["spec"].pop("volumeClaimTemplates")
            manifest["spec"]["template"]["spec"]["volumes"].append({"name": claim["metadata"]["name"], "emptyDir": {}})
        if manifest["kind"] in ("ServiceAccount", "StatefulSet", "Deployment"):
            context.kube[datacenter.name].create(manifest)


def find_zones(kube: KubeClient, namespace: str, selector: str, count: int) -> set[str]:
    """Wait until this number of pods is scheduled, and return their zones."""

    def list_scheduled() -> list[Manifest]:
        return [pod for pod in kube.list("Pod", namespace, selector=selector) if pod["spec"].get("nodeName")]

    wait_until(lambda: len(list_scheduled()) == count, TIMEOUT_S, f"{count} scheduled pods with {selector}")
    return {ZONES[pod["spec"]["nodeName"]] for pod in list_scheduled()}


def test_servers_and_gateways_are_spread_over_zones_by_default(
    lab: Lab, kube: KubeClient, namespace: Callable[[str], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBECONFIG", str(lab.kubeconfig))
    name, events = kube.context, list[Event]()
    datacenter = Datacenter(name, name, primary=True, namespace=namespace(name), servers=0, gateways=0)
    datacenter = replace(datacenter, values={"server": ONLY_THERE, "meshGateway": ONLY_THERE})
    wait_until(lambda: not any(node["spec"].get("taints") for node in kube.list("Node")), TIMEOUT_S, "ready nodes")

    with consul_connections.connect(
        Federation("placed", (datacenter,), "light"), State("placed"), events.append, 1
    ) as opened:
        context = default_settings.resolve_defaults(opened)
        create_pods(context, context.federation.primary)

    (note,) = (event.text for event in events if isinstance(event, Note) and "servers" in event.text)
    assert note.startswith("3 Consul servers and 2 mesh gateways, because the cluster has 6 nodes")
    assert len(find_zones(kube, datacenter.namespace, SERVER_SELECTOR, 3)) == 3
    assert len(find_zones(kube, datacenter.namespace, GATEWAY_SELECTOR, 2)) == 2
    lab.kubectl(name, "-n", datacenter.namespace, "delete", "statefulsets,deployments,pods", "--all", "--force")
