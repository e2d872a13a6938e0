"""Create the Helm values that both Consul charts have in common."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.model.federation import Datacenter, Federation, host_port
from meshkit.mesh.consul.names import CA, CONSUL_RELEASE, GOSSIP, SERVER_CERT, TOKENS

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
