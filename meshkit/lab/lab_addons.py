"""Install CoreDNS and a default StorageClass in a cluster."""

from __future__ import annotations

from http.client import HTTPException
from pathlib import Path
from string import Template

import yaml

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import has_condition
from meshkit.lab import component_configs, lab_api, lab_images, lab_network
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import Cluster

STORAGE_CLASS = "standard"
PODS = "/api/v1/namespaces/kube-system/pods"
MANIFESTS = Path(__file__).with_name("addons.yaml")
ONE_NODE = {"binding_mode": "Immediate", "dns_replicas": "1", "toleration": "{operator: Exists}"}
SEVERAL_NODES = {
    "binding_mode": "WaitForFirstConsumer",
    "dns_replicas": "2",
    "toleration": "{key: CriticalAddonsOnly, operator: Exists}",
}


def apply(cluster: Cluster) -> None:
    """Create or update CoreDNS and the default StorageClass."""
    variables = {
        "storage_class": STORAGE_CLASS,
        "dns_address": component_configs.dns_address(cluster),
        "image": lab_images.COREDNS,
    }
    variables |= SEVERAL_NODES if cluster.has_zones else ONE_NODE
    for manifest in yaml.safe_load_all(Template(MANIFESTS.read_text()).substitute(variables)):
        lab_api.apply(cluster, manifest)


def is_dns_ready(cluster: Cluster) -> bool:
    """Return whether a CoreDNS pod is ready and responds to requests."""
    try:
        pods = lab_api.request(cluster, "GET", f"{PODS}?labelSelector=k8s-app%3Dkube-dns")["items"]
    except (OSError, HTTPException, MeshkitError):
        return False
    # After a node restarts, Kubernetes still reports the old pod as ready for a moment.
    return any(_responds(cluster, pod["status"].get("podIP", "")) for pod in pods if has_condition(pod, "Ready"))


def _responds(cluster: Cluster, address: str) -> bool:
    """Return whether CoreDNS itself reports that it is ready. A firewall can block the API server's pod proxy."""
    curl = ("curl", "--disable", "--silent", "--noproxy", "*", "--max-time", f"{lab_api.TIMEOUT_S:g}")
    return (
        bool(address) and run(*lab_network.enter(cluster), *curl, f"http://{address}:8181/ready", check=False) == "OK"
    )
