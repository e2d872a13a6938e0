"""Create the Helm values that follow from ``global.metrics``, which both Consul charts have."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter


def enable(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's values with the metrics of gateways and servers enabled, unless these values disable them."""
    switches = {"enabled": True, "enableAgentMetrics": True}
    # With the hostname in their names, the gauges of each server would be different metrics. But the official chart
    # refuses this key without the other two.
    if all(get_value(values, f"global.metrics.{key}") is not False for key in switches):
        switches["disableAgentHostName"] = True
    return merge_values({"global": {"metrics": switches}}, values)


def create_probe_values(datacenter: Datacenter, *, server_token: str) -> dict[str, Any]:
    """Return the values that select the mesh probe chart's PodMonitors and alerts for gateways and servers.

    ``server_token`` is the Secret with Prometheus' token for the servers, or empty.
    """
    if not is_set(datacenter, "enabled"):
        return {}
    consul: dict[str, Any] = {
        "gateways": is_set(datacenter, "enableGatewayMetrics", default=True),
        "servers": is_set(datacenter, "enableAgentMetrics"),
    }
    if server_token:
        consul["serverToken"] = {"secretName": server_token}
    return {"monitoring": {"consul": consul}}


def is_set(datacenter: Datacenter, key: str, *, default: bool = False) -> bool:
    """Return whether the user has turned on a value below ``global.metrics``."""
    value = get_value(datacenter.values, f"global.metrics.{key}")
    return default if value is None else bool(value)
