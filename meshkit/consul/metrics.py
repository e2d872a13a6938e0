"""Create the Helm values that follow from ``global.metrics``, which both Consul charts have."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.config.helm_values import merge
from meshkit.kubernetes import get_value
from meshkit.model.federation import Datacenter

TOKEN_SECRET = "consul-metrics-token"  # noqa: S105 - the name of a Secret
"""The Secret in which the user stores Prometheus' token for the official chart's servers."""


def enable(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's values with the metrics of gateways and servers enabled, unless these values disable them."""
    switches = {"enabled": True, "enableAgentMetrics": True}
    # With the hostname in their names, the gauges of each server would be different metrics. But the official chart
    # refuses this key without the other two.
    if all(get_value(values, f"global.metrics.{key}") is not False for key in switches):
        switches["disableAgentHostName"] = True
    return merge({"global": {"metrics": switches}}, values)


def create_light_values(datacenter: Datacenter) -> dict[str, Any]:
    """Return the values that admit the same namespaces to the light chart's metrics as to the mesh probe's."""
    namespaces = get_value(datacenter.probe, "monitoring.namespaces")
    if namespaces is None or not _is_set(datacenter, "enabled"):
        return {}
    return {"networkPolicies": {"monitoringNamespaces": namespaces}}


def create_probe_values(datacenter: Datacenter, *, official: bool) -> dict[str, Any]:
    """Return the values that select the mesh probe chart's PodMonitors and alerts for gateways and servers."""
    if not _is_set(datacenter, "enabled"):
        return {}
    consul: dict[str, Any] = {
        "gateways": _is_set(datacenter, "enableGatewayMetrics", default=True),
        "servers": _is_set(datacenter, "enableAgentMetrics"),
    }
    if official:
        consul["serverToken"] = {"secretName": TOKEN_SECRET}
    return {"monitoring": {"consul": consul}}


def _is_set(datacenter: Datacenter, key: str, *, default: bool = False) -> bool:
    value = get_value(datacenter.values, f"global.metrics.{key}")
    return default if value is None else bool(value)
