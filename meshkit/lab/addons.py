"""Install CoreDNS and a default StorageClass in a cluster."""

from __future__ import annotations

from http.client import HTTPException
from pathlib import Path
from string import Template

import yaml

from meshkit.errors import MeshkitError
from meshkit.kubernetes import has_condition
from meshkit.lab import api, configs, images, network
from meshkit.lab.command import run
from meshkit.lab.topology import Node

STORAGE_CLASS = "standard"
PODS = "/api/v1/namespaces/kube-system/pods"
MANIFESTS = Path(__file__).with_name("addons.yaml")


def apply(node: Node) -> None:
    """Create or update CoreDNS and the default StorageClass."""
    variables = {"storage_class": STORAGE_CLASS, "dns_address": configs.dns_address(node), "image": images.COREDNS}
    for manifest in yaml.safe_load_all(Template(MANIFESTS.read_text()).substitute(variables)):
        api.apply(node, manifest)


def is_dns_ready(node: Node) -> bool:
    """Return whether a CoreDNS pod is ready and responds to requests."""
    try:
        pods = api.request(node, "GET", f"{PODS}?labelSelector=k8s-app%3Dkube-dns")["items"]
    except (OSError, HTTPException, MeshkitError):
        return False
    # After a node restarts, Kubernetes still reports the old pod as ready for a moment.
    return any(_responds(node, pod["status"].get("podIP", "")) for pod in pods if has_condition(pod, "Ready"))


def _responds(node: Node, address: str) -> bool:
    """Return whether CoreDNS reports to the node that it is ready. A firewall can block the API server's pod proxy."""
    curl = ("curl", "--disable", "--silent", "--noproxy", "*", "--max-time", f"{api.TIMEOUT_S:g}")
    return bool(address) and run(*network.enter(node), *curl, f"http://{address}:8181/ready", check=False) == "OK"
