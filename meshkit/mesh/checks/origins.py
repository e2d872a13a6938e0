"""Group the codes of checks for ``caused_by``. Within a group, the deepest cause comes first."""

NODE = ("node_not_responding",)
SERVER_HOST = ("server_volume_full", *NODE)
SERVERS = (*SERVER_HOST, "certificate_invalid", "server_not_ready", "server_not_responding", "leader_missing")
GATEWAYS = (*NODE, "gateway_address_missing", "gateway_not_ready", "gateway_address_outdated")
NETWORK = (*GATEWAYS, "scheduled_probes_failing", "api_server_unreachable")

LINK = (*NETWORK, "remote_server_unhealthy")
"""The failures that stop requests between two datacenters."""

QUERIES = (*SERVERS, *LINK)
"""The failures that keep the Consul servers of two datacenters from querying each other."""
