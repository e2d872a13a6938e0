"""Keys of ``Evidence.measurements``, which come from the probe agents in both clusters."""

from __future__ import annotations

FORWARD = "source cluster to destination gateway"
REVERSE = "destination cluster to source gateway"
BOTH_DIRECTIONS = (FORWARD, REVERSE)
ROUTERS = "routers to the destination gateway"
MTU = "path MTU to the destination gateway"

DNS = "DNS lookup of a .consul name"
CLUSTER_DNS = "DNS lookup of a cluster name"
SOURCE_GATEWAY = "source cluster to its gateway"
DESTINATION_GATEWAY = "destination cluster to its gateway"
POD_SUFFIX = " pod"
"""Suffix of the gateways' keys for connections to the pod instead of the Service."""

SIDECAR = "destination cluster to the sidecar"
OTHER_INSTANCE = "destination cluster to instance "
"""Prefix of keys that end with the instance's address."""

# Prefixes of keys that end with the pod's address. These keys exist only if a gateway has several ready pods.
SOURCE_POD = "TLS handshake at source gateway pod "
DESTINATION_POD = "TLS handshake at destination gateway pod "

END_TO_END = "TLS handshake from end to end"
AT_REMOTE_GATEWAY = "TLS handshake at the destination gateway from the source cluster"
AT_OWN_GATEWAY = "TLS handshake at the destination gateway from its own cluster"
AT_SIDECAR = "TLS handshake at the destination sidecar"
HANDSHAKES = (AT_SIDECAR, AT_OWN_GATEWAY, AT_REMOTE_GATEWAY, END_TO_END)

ORDER = (
    *BOTH_DIRECTIONS,
    ROUTERS,
    MTU,
    DNS,
    CLUSTER_DNS,
    SOURCE_GATEWAY,
    DESTINATION_GATEWAY,
    SIDECAR,
    END_TO_END,
    AT_REMOTE_GATEWAY,
    AT_OWN_GATEWAY,
    AT_SIDECAR,
)
