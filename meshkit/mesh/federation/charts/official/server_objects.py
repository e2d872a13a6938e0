"""Create the objects that the official chart lacks for its servers."""

from __future__ import annotations

import json

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.manifests import create_object

SERF_WAN_PORT = 8302
ACL_BOOTSTRAP = "/v1/acl/bootstrap"


def create_server_service(datacenter: Datacenter) -> Manifest:
    """Create a Service for the servers' API, because the official chart has only a headless Service.

    The mesh probe needs an address that doesn't change when pods restart. A datacenter with a single server also
    advertises this address for WAN gossip.
    """
    ports = [("https", 8501, consul_names.HTTPS_PORT), ("grpc-tls", 8503, consul_names.OFFICIAL_GRPC_PORT)]
    spec = {
        "type": "ClusterIP",
        "selector": {"app": "consul", "component": "server"},
        "ports": [
            *({"name": name, "protocol": "TCP", "port": port, "targetPort": target} for name, port, target in ports),
            {"name": "serfwan-udp", "protocol": "UDP", "port": SERF_WAN_PORT, "targetPort": SERF_WAN_PORT},
        ],
    }
    return create_object("Service", consul_names.SERVER_API, datacenter) | {"spec": spec}


def create_server_settings(datacenter: Datacenter, service: Manifest | None) -> Manifest:
    """Create the ConfigMap with server settings that override those of the official chart.

    - ``leave_on_terminate``: a primary that left the WAN pool can't rejoin after a restart (consul#12658).
    - ``advertise_addr_wan``: other datacenters reject a server's new pod address for a minute or two. A single server
      advertises the address of its ``service`` instead, which never changes.
    - ``block_endpoints``: the first caller of the ACL bootstrap gets a management token. The chart's Job doesn't need
      the bootstrap, because its Secret has a token. Consul adds this list to the one in the user's settings.
    """
    config: dict[str, object] = {"leave_on_terminate": False, "http_config": {"block_endpoints": [ACL_BOOTSTRAP]}}
    address = service["spec"].get("clusterIP") if service and datacenter.servers == 1 else None
    if address:
        config["advertise_addr_wan"] = address
    return create_object("ConfigMap", consul_names.SERVER_SETTINGS, datacenter) | {
        "data": {"meshkit.json": json.dumps(config)}
    }
