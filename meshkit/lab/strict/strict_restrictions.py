"""Read the restrictions of the strict profile, and create their admission policies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import yaml

FILE = Path(__file__).with_name("restrictions.yaml")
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
def load() -> Mapping[str, Restriction]:
    """Return all restrictions by their names."""
    return {name: Restriction(**fields) for name, fields in yaml.safe_load(FILE.read_text()).items()}


def get_port_limit() -> int:
    """Return the number of ports and ranges that NetworkPolicies can allow between a pod and one peer."""
    return int(load()["policy-ports"].settings["limit"])


def get_nat() -> Nat:
    """Return the limits of the NAT between a node and other clusters."""
    return Nat(**load()["nat"].settings)


def get_cache_address() -> str:
    """Return the address that the DNS cache has on each node."""
    return str(load()["dns-cache"].settings["local_address"])


def create_admission_configuration() -> dict[str, Any]:
    """Return the API server's configuration, which sets the level of Pod Security for namespaces without a label."""
    plugin = {"name": "PodSecurity", "configuration": load()["pod-security"].settings}
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [plugin]}


def create_policies() -> Iterator[dict[str, Any]]:
    """Yield each admission policy, followed by its binding."""
    for name, restriction in load().items():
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
