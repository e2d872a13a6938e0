"""Test helpers for Kubernetes objects."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from meshkit.base import kubernetes


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        pytest.param({"conditions": [{"type": "Ready", "status": "True"}]}, True, id="ready"),
        pytest.param({"conditions": [{"type": "Ready", "status": "False"}]}, False, id="not ready"),
        pytest.param({"conditions": [{"type": "Initialized", "status": "True"}]}, False, id="another condition"),
        pytest.param({}, False, id="no conditions yet"),
    ],
)
def test_is_ready_uses_condition(status: dict[str, Any], *, expected: bool) -> None:
    assert kubernetes.is_ready({"status": status}) is expected


def test_is_ready_is_false_without_status() -> None:
    assert kubernetes.is_ready({}) is False


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        pytest.param({"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}, "203.0.113.1", id="an IP address"),
        pytest.param(
            {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}, "lb.example.com", id="a host name"
        ),
        pytest.param({"loadBalancer": {"ingress": [{"ip": "1.2.3.4", "hostname": "x"}]}}, "1.2.3.4", id="both"),
        pytest.param({"loadBalancer": {"ingress": [{}]}}, "", id="an entry with neither"),
        pytest.param({"loadBalancer": {"ingress": None}}, "", id="null"),
        pytest.param({"loadBalancer": None}, "", id="no load balancer"),
        pytest.param({}, "", id="no status"),
    ],
)
def test_load_balancer_address_is_ip_or_host_name(status: dict[str, Any], expected: str) -> None:
    assert kubernetes.load_balancer_address({"status": status}) == expected


@pytest.mark.parametrize(
    ("states", "ready"),
    [
        pytest.param({"sidecar": True, "agent": False}, True, id="only the one aside is not ready"),
        pytest.param({"sidecar": False, "agent": False}, False, id="another one is not ready either"),
        pytest.param({"sidecar": True}, False, id="the pod is not ready for a reason of its own"),
        pytest.param({"agent": False}, False, id="there is nothing but the one aside"),
        pytest.param({}, False, id="nothing is known yet"),
    ],
)
def test_is_ready_without_ignores_container(states: dict[str, bool], *, ready: bool) -> None:
    pod = {"status": {"containerStatuses": [{"name": name, "ready": well} for name, well in states.items()]}}
    assert kubernetes.is_ready_without(pod, "agent") is ready


def test_is_ready_without_accepts_ready_pod() -> None:
    assert kubernetes.is_ready_without({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}, "agent")


@pytest.mark.parametrize(
    ("context", "namespace", "expected"),
    [
        pytest.param("aks", "", "kubectl --context aks", id="a plain name"),
        pytest.param("admin@eu west", "mesh", "kubectl --context 'admin@eu west' -n mesh", id="one with a space"),
    ],
)
def test_kubectl_quotes_context(context: str, namespace: str, expected: str) -> None:
    assert kubernetes.kubectl(context, namespace) == expected


def test_get_condition_is_empty_without_status() -> None:
    condition = {"type": "Synced", "status": "False", "reason": "ConsulAgentError", "message": "m"}
    assert kubernetes.get_condition({"status": {"conditions": [{"type": "Other"}, condition]}}, "Synced") == condition
    assert kubernetes.get_condition({"status": {}}, "Synced") == {}
    assert kubernetes.get_condition({}, "Synced") == {}


@pytest.mark.parametrize(
    ("containers", "expected"),
    [
        pytest.param([], None, id="no containers"),
        pytest.param([{"name": "consul"}], None, id="no state"),
        pytest.param([{"state": {"waiting": {}}}], None, id="waiting"),
        pytest.param(
            [{"state": {"running": {"startedAt": f"2026-01-0{day}T00:00:00Z"}}} for day in (2, 1)],
            datetime(2026, 1, 2, tzinfo=UTC),
            id="two running",
        ),
    ],
)
def test_get_latest_start_uses_running_containers(containers: list[dict[str, Any]], expected: datetime | None) -> None:
    assert kubernetes.get_latest_start({"status": {"containerStatuses": containers}}) == expected
