"""Create the Helm values that both Consul charts have in common.

The light chart uses the official chart's keys. So one set of values names a datacenter's Secrets, its gateway's
address and its primary for both. The user's ``global.metrics`` also decides what the mesh probe's chart monitors.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter, Federation, host_port
from meshkit.mesh.consul.consul_names import CA, CONSUL_RELEASE, GOSSIP, SERVER_CERT, TOKENS

PLACEHOLDER_ADDRESS = "192.0.2.1"
"""An address from RFC 5737 for mesh gateways that have no address yet. The chart doesn't check addresses."""

FIRST_UPSTREAM_PORT = 9101
Values = dict[str, Any]


def create_common_values(federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
    """Return the values that both charts need. ``addresses`` are the gateways' public addresses by datacenter."""
    primary = federation.primary
    values: Values = {
        "global": {
            "name": CONSUL_RELEASE,
            "datacenter": datacenter.name,
            "tls": {"enabled": True, "httpsOnly": True, "caCert": {"secretName": CA, "secretKey": "tls.crt"}},
            "gossipEncryption": {"secretName": GOSSIP, "secretKey": "key"},
            "acls": {"manageSystemACLs": True},
            "federation": {"enabled": True},
        },
        "server": {"replicas": datacenter.servers, "serverCert": {"secretName": SERVER_CERT}},
        "meshGateway": {
            "enabled": True,
            "replicas": datacenter.gateways,
            "wanAddress": {
                "source": "Static",
                "static": addresses[datacenter.name],
                "port": datacenter.gateway_port,
            },
        },
    }
    if datacenter.primary:
        values["global"]["acls"]["bootstrapToken"] = refer_to_token("bootstrap")
    else:
        values["global"]["acls"]["replicationToken"] = refer_to_token("replication")
        values["global"]["federation"] |= {
            "primaryDatacenter": primary.name,
            "primaryGateways": [host_port(addresses[primary.name], primary.gateway_port)],
        }
    return values


def upstream_ports(federation: Federation, datacenter: Datacenter) -> dict[Datacenter, int]:
    """Return the local ports through which a datacenter's probe connects to the probes in other datacenters."""
    return {
        other: FIRST_UPSTREAM_PORT + place
        for place, other in enumerate(federation.datacenters)
        if other.name != datacenter.name
    }


def refer_to_token(name: str) -> dict[str, str]:
    """Return the value with which a chart finds an ACL token in its Secret."""
    return {"secretName": TOKENS[name], "secretKey": "token"}


def nest_values(flat: Mapping[str, Any]) -> Values:
    """Return nested values for dotted paths."""
    values: Values = {}
    for path, value in flat.items():
        *parents, key = path.split(".")
        inner = values
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[key] = value
    return values


def enable_metrics(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's values with the metrics of gateways and servers enabled, unless these values disable them."""
    switches = {"enabled": True, "enableAgentMetrics": True}
    # With the hostname in their names, the gauges of each server would be different metrics. But the official chart
    # refuses this key without the other two.
    if all(get_value(values, f"global.metrics.{key}") is not False for key in switches):
        switches["disableAgentHostName"] = True
    return merge_values({"global": {"metrics": switches}}, values)


def create_monitoring_values(datacenter: Datacenter, *, server_token: str) -> dict[str, Any]:
    """Return the values that select the mesh probe chart's PodMonitors and alerts for gateways and servers.

    ``server_token`` is the Secret with Prometheus' token for the servers, or empty.
    """
    if not has_metrics_value(datacenter, "enabled"):
        return {}
    consul: dict[str, Any] = {
        "gateways": has_metrics_value(datacenter, "enableGatewayMetrics", default=True),
        "servers": has_metrics_value(datacenter, "enableAgentMetrics"),
    }
    if server_token:
        consul["serverToken"] = {"secretName": server_token}
    return {"monitoring": {"consul": consul}}


def has_metrics_value(datacenter: Datacenter, key: str, *, default: bool = False) -> bool:
    """Return whether the user has turned on a value below ``global.metrics``."""
    value = get_value(datacenter.values, f"global.metrics.{key}")
    return default if value is None else bool(value)
