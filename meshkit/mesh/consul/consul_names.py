"""Define the names, labels and ports that meshkit shares with the charts."""

from __future__ import annotations

import re

SERVICE_NAME = re.compile(r"[a-zA-Z0-9]([-a-zA-Z0-9]{0,62}[a-zA-Z0-9])?")
"""The format of service names. They must be DNS labels as defined in RFC 1123."""

RESERVED_SERVICES = "^(meshkit-|mesh-probe-|mesh-gateway$)"
"""A pattern for the services of the exposures' proxies, the mesh probes and the mesh gateways."""

CA = "meshkit-ca"
SERVER_CERT = "meshkit-server-cert"
FUTURE_CERTS = "meshkit-future-certs"
GOSSIP = "meshkit-gossip"
TOKENS = {
    "bootstrap": "meshkit-bootstrap-token",
    "replication": "meshkit-replication-token",
    "agent": "meshkit-agent-token",
    "dns": "meshkit-dns-token",
    "mesh-gateway": "meshkit-mesh-gateway-token",
    "probe": "meshkit-probe-token",
}
"""The name of the Secret for each ACL token. The Secrets contain the token in the key ``token``."""

DOMAIN = "consul"
"""Consul's DNS domain. The servers' certificates contain names in this domain."""

CONSUL_CHART = "consul"
CONSUL_RELEASE = "consul"
SERVERS = "consul-server"
GATEWAY = "consul-mesh-gateway"
PROBE = "mesh-probe"
KEEPER = "mesh-keeper"
GATEWAY_PODS = "consul-mesh-gateway-pods"
SERVER_API = "consul-server-api"
"""The Service for the servers' HTTPS and gRPC ports."""

# The ports of Consul's servers for HTTPS, and for gRPC with the official chart. The light chart uses 8503 for gRPC.
HTTPS_PORT = 8501
OFFICIAL_GRPC_PORT = 8502

SERVER_CONTAINER = "consul"

SERVER_SELECTOR = "app=consul,component=server"
GATEWAY_SELECTOR = "app=consul,component=mesh-gateway"
INJECTOR_SELECTOR = "app=consul,component=connect-injector"
MESH_SELECTOR = "app in (consul, mesh-probe)"
"""Label selectors for the pods of each component. ``MESH_SELECTOR`` matches the pods of Consul and the probe."""

SERVER_SETTINGS = "meshkit-server-settings"
"""The ConfigMap with Consul server settings that override those of the official chart."""

# The names of the official chart's controller and of the Lease for its leader election. The controller's Deployment,
# Service and webhook configurations have the same name. Uninstalling the chart does not delete the Lease.
INJECTOR = "consul-connect-injector"
CONTROLLER_LOCK = "consul-controller-lock"

INJECTOR_PORT = 8080
"""The pod port on which API servers call the injector's webhooks. The chart has no value for it."""

WEBHOOK_KINDS = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")

NETWORK_TEST = "meshkit-network-test"
"""The name of the webhook configuration with which preflight tests ``INJECTOR_PORT``."""

CONSUL_OBJECTS = "app=consul,release=consul"
"""Label selector for all pods and Jobs of the Consul release."""

ENDPOINTS_CONTROLLER = "consul-k8s-endpoints-controller"
"""The name with which the official chart's controller marks its pods and catalog entries."""

LOCAL_AUTH_METHOD = "consul-k8s-component-auth-method"
"""The auth method with which the official chart's pods log in to their own datacenter."""

GATEWAY_SERVICE = "meshkit-mesh-gateway"
"""The public Service of the mesh gateway, which meshkit creates."""

# The Service that gets DNS queries for names under .consul, and the DNS port of Consul's servers.
DNS_SERVICE = "meshkit-dns"
DNS_PORT = 8600

GATEWAY_CONTAINER_PORT = 8443
"""The gateway's port in its pod, with either chart."""


def probe_service(datacenter: str) -> str:
    """Return a probe's service name. It contains the datacenter, so that intentions can allow a single direction."""
    return f"mesh-probe-{datacenter}"


def auth_method(datacenter: str) -> str:
    """Return the name of the auth method in the primary with which pods of a secondary's official chart log in."""
    return f"{LOCAL_AUTH_METHOD}-{datacenter}"


def service_sni(service: str, datacenter: str, trust_domain: str = "") -> str:
    """Return the TLS server name (SNI) that mesh gateways use to route connections to a service.

    https://github.com/hashicorp/consul/blob/v1.22.7/agent/connect/sni.go
    """
    return f"{service}.default.{datacenter}.internal.{trust_domain}"
