"""Give a lab cluster the restrictions of managed clusters, and remove them again.

restrictions.yaml lists each restriction with its source. Some become admission policies, and others are limits that
the cluster's nftables rules enforce, such as the ports of the NAT.

The profile needs an API server with more flags, admission policies, and a DNS cache on each node. The API server loads
policies with a delay, so ``install`` and ``remove`` wait until a test write shows the change.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from string import Template
from typing import Any

import yaml

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import has_condition
from meshkit.lab import component_configs, lab_addons, lab_api, lab_images, lab_node, lab_processes
from meshkit.lab.topology import Cluster

RESTRICTIONS_FILE = Path(__file__).with_name("restrictions.yaml")
VALIDATING_VERSION = "admissionregistration.k8s.io/v1"
MUTATING_VERSION = "admissionregistration.k8s.io/v1beta1"


@dataclass(frozen=True)
class Restriction:
    """An entry of restrictions.yaml, which describes the fields. ``source`` is the URL of its documentation."""

    source: str
    validating: dict[str, Any] = field(default_factory=dict)
    mutating: dict[str, Any] = field(default_factory=dict)
    binding: dict[str, Any] = field(default_factory=dict)
    settings: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Nat:
    """A node's ports for one destination, and how long an unanswered and a closed connection hold theirs."""

    ports: int
    opening_s: int
    hold_s: int


@cache
def load_restrictions() -> Mapping[str, Restriction]:
    """Return all restrictions by their names."""
    return {name: Restriction(**fields) for name, fields in yaml.safe_load(RESTRICTIONS_FILE.read_text()).items()}


def get_port_limit() -> int:
    """Return the number of ports and ranges that NetworkPolicies can allow between a pod and one peer."""
    return int(load_restrictions()["policy-ports"].settings["limit"])


def get_nat() -> Nat:
    """Return the limits of the NAT between a node and other clusters."""
    return Nat(**load_restrictions()["nat"].settings)


def get_cache_address() -> str:
    """Return the address that the DNS cache has on each node."""
    return str(load_restrictions()["dns-cache"].settings["local_address"])


def _create_admission_configuration() -> dict[str, Any]:
    """Return the API server's configuration, which sets the level of Pod Security for namespaces without a label."""
    plugin = {"name": "PodSecurity", "configuration": load_restrictions()["pod-security"].settings}
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [plugin]}


def _create_policies() -> Iterator[dict[str, Any]]:
    """Yield each admission policy, followed by its binding."""
    for name, restriction in load_restrictions().items():
        policy_name = f"lab-{name}"
        metadata = {"name": policy_name, "annotations": {"meshkit.dev/source": restriction.source}}
        binding = {"policyName": policy_name, **restriction.binding}
        if restriction.validating:
            header = {"apiVersion": VALIDATING_VERSION, "metadata": metadata}
            denying = {**binding, "validationActions": ["Deny"]}
            yield {**header, "kind": "ValidatingAdmissionPolicy", "spec": restriction.validating}
            yield {**header, "kind": "ValidatingAdmissionPolicyBinding", "spec": denying}
        if restriction.mutating:
            header = {"apiVersion": MUTATING_VERSION, "metadata": metadata}
            yield {**header, "kind": "MutatingAdmissionPolicy", "spec": restriction.mutating}
            yield {**header, "kind": "MutatingAdmissionPolicyBinding", "spec": binding}


FEATURE_FLAG = "--feature-gates=MutatingAdmissionPolicy=true"
"""Kubernetes 1.34 has these policies as a beta feature, which is off by default."""

TEST_WRITE = "/api/v1/namespaces/kube-system/configmaps/coredns?dryRun=All"


def prepare_api_server(cluster: Cluster) -> list[str]:
    """Write the configuration of a strict API server, and return its additional flags."""
    file = cluster.folder / "admission.json"
    file.write_text(json.dumps(_create_admission_configuration(), indent=1))
    return [
        f"--admission-control-config-file={file}",
        f"--runtime-config={MUTATING_VERSION}=true",
        FEATURE_FLAG,
    ]


def has_strict_api_server(cluster: Cluster) -> bool:
    """Return whether a cluster's API server is running with the flags of ``prepare_api_server``."""
    pid = lab_processes.find_running(cluster).get("kube-apiserver")
    return pid is not None and FEATURE_FLAG in Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8")


def install(cluster: Cluster) -> None:
    """Create the admission policies and the DNS cache, and wait until the policies are in effect."""
    for manifest in (*_create_policies(), *create_cache_objects(cluster)):
        lab_api.apply(cluster, manifest)
    lab_processes.wait_for_programs(cluster, lambda: _is_protected(cluster), "the protection of kube-system", {})


def remove(cluster: Cluster) -> None:
    """Delete the admission policies and the DNS cache."""
    for manifest in _create_policies():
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
        local_address=get_cache_address(),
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
