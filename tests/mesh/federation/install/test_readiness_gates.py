"""Test the namespace's label for the readiness gates of AWS."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from meshkit.base.kubernetes import MANAGED
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.steps import gateway_step
from meshkit.mesh.federation.steps.gateway_step import AUTO_MODE, CONTROLLER, GATE_LABELS, POD_WEBHOOK, WEBHOOKS

NAMESPACE = Ref("Namespace", "consul")


def enable(world: FakeFederation, balancer: str, policy: str, labels: dict[str, str]) -> dict[str, str]:
    """Enable readiness gates in a namespace with these labels, and return its labels."""
    cluster, datacenter = world.clusters["eks"], replace(world.federation.datacenters[1], load_balancer=balancer)
    cluster.put({"kind": NAMESPACE.kind, "metadata": {"name": NAMESPACE.name, "labels": labels}})
    if policy:
        webhooks = [{"name": POD_WEBHOOK, "failurePolicy": policy}]
        cluster.put({"kind": WEBHOOKS.kind, "metadata": {"name": WEBHOOKS.name}, "webhooks": webhooks})
    gateway_step.enable_readiness_gates(world.context(), datacenter)
    assert gateway_step.find_gate_change(world.context(), datacenter) is None
    return dict((cluster.find(NAMESPACE) or {})["metadata"]["labels"])


@pytest.mark.parametrize(
    ("balancer", "policy", "label"),
    [
        (CONTROLLER, "Ignore", "elbv2.k8s.aws/pod-readiness-gate-inject"),
        (AUTO_MODE, "", "eks.amazonaws.com/pod-readiness-gate-inject"),
    ],
)
def test_namespace_gets_label_of_its_controller(world: FakeFederation, balancer: str, policy: str, label: str) -> None:
    assert enable(world, balancer, policy, MANAGED) == MANAGED | {label: "enabled"}


@pytest.mark.parametrize(
    ("balancer", "policy", "labels"),
    [
        pytest.param(CONTROLLER, "Fail", MANAGED, id="webhook can block pods"),
        pytest.param(CONTROLLER, "", MANAGED, id="unknown webhook"),
        pytest.param(AUTO_MODE, "", {"team": "a"}, id="namespace of the user"),
        pytest.param(AUTO_MODE, "", MANAGED | {GATE_LABELS[AUTO_MODE]: "disabled"}, id="disabled by the user"),
        pytest.param("aws-cloud-provider", "Ignore", MANAGED, id="nodes as targets"),
    ],
)
def test_namespace_stays_unchanged(world: FakeFederation, balancer: str, policy: str, labels: dict[str, str]) -> None:
    assert enable(world, balancer, policy, labels) == labels
