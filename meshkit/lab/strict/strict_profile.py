"""Turn the strict profile of a lab cluster on and off.

The profile needs an API server with more flags, admission policies, and a DNS cache on each node. The API server loads
policies with a delay, so ``install`` and ``remove`` wait until a test write shows the change.
"""

from __future__ import annotations

import json
from pathlib import Path
from string import Template
from typing import Any

import yaml

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import has_condition
from meshkit.lab import component_configs, lab_addons, lab_api, lab_images, lab_node, lab_processes
from meshkit.lab.strict import strict_restrictions
from meshkit.lab.topology import Cluster

FEATURE_FLAG = "--feature-gates=MutatingAdmissionPolicy=true"
"""Kubernetes 1.34 has these policies as a beta feature, which is off by default."""

TEST_WRITE = "/api/v1/namespaces/kube-system/configmaps/coredns?dryRun=All"


def prepare_api_server(cluster: Cluster) -> list[str]:
    """Write the configuration of a strict API server, and return its additional flags."""
    file = cluster.folder / "admission.json"
    file.write_text(json.dumps(strict_restrictions.create_admission_configuration(), indent=1))
    return [
        f"--admission-control-config-file={file}",
        f"--runtime-config={strict_restrictions.MUTATING_VERSION}=true",
        FEATURE_FLAG,
    ]


def has_strict_api_server(cluster: Cluster) -> bool:
    """Return whether a cluster's API server is running with the flags of ``prepare_api_server``."""
    pid = lab_processes.find_running(cluster).get("kube-apiserver")
    return pid is not None and FEATURE_FLAG in Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8")


def install(cluster: Cluster) -> None:
    """Create the admission policies and the DNS cache, and wait until the policies are in effect."""
    for manifest in (*strict_restrictions.create_policies(), *create_cache_objects(cluster)):
        lab_api.apply(cluster, manifest)
    lab_processes.wait_for_programs(cluster, lambda: _is_protected(cluster), "the protection of kube-system", {})


def remove(cluster: Cluster) -> None:
    """Delete the admission policies and the DNS cache."""
    for manifest in strict_restrictions.create_policies():
        lab_api.delete(cluster, manifest)
    lab_processes.wait_for_programs(cluster, lambda: not _is_protected(cluster), "write access to kube-system", {})
    for manifest in create_cache_objects(cluster):
        lab_api.delete(cluster, manifest)


def _is_protected(cluster: Cluster) -> bool:
    """Return whether the lab's policy refuses a write. The API server loads changed policies once a second."""
    try:
        lab_api.request(cluster, "PATCH", TEST_WRITE, {})
    except MeshkitError as error:
        return "lab-kube-system" in error.detail
    return False


CACHE_MANIFESTS = Path(__file__).with_name("dns_cache.yaml")
UPSTREAM_HOST = "0.11"
"""Last two octets of the address at which the cache reaches CoreDNS."""


def create_cache_objects(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the cache's Kubernetes objects."""
    text = Template(CACHE_MANIFESTS.read_text()).substitute(
        local_address=strict_restrictions.get_cache_address(),
        dns_address=component_configs.dns_address(cluster),
        upstream_address=f"{cluster.service_prefix}.{UPSTREAM_HOST}",
        image=lab_images.COREDNS,
        shell_image=lab_images.PAUSE,
    )
    return list(yaml.safe_load_all(text))


def is_cache_ready(cluster: Cluster) -> bool:
    """Return whether the cache is ready on all nodes except the stopped ones."""
    pods = lab_api.request(cluster, "GET", f"{lab_addons.PODS}?labelSelector=k8s-app%3Dnode-local-dns")["items"]
    staying = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
    served = {pod["spec"]["nodeName"] for pod in staying if has_condition(pod, "Ready")}
    return all(each.name in served or lab_node.is_stopped(each) for each in cluster.nodes)
