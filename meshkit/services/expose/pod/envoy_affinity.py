"""Create the settings that keep each client of an HTTP port with one pod.

A request carries the client's address in a header, and serving proxies agree on the pod through a consistent hash.
"""

from __future__ import annotations

from meshkit.services.expose.pod.envoy_parts import TYPES, create_extension, create_state
from meshkit.services.expose.pod.proxy_view import Json

CLIENT = "meshkit.client"
HASH_POLICY = {"hash_policy": [{"filter_state": {"key": CLIENT}}]}

HASHABLE_ADDRESS = "envoy.network.transport_socket.original_dst_address"
"""The only kind of filter state that Envoy 1.36 can hash."""

HASH_HEADER = "x-meshkit-client"
HTTP_RECEIVER = create_extension(
    "affinity",
    "filters.http.set_filter_state.v3.Config",
    on_request_headers=[create_state(CLIENT, f"%REQ({HASH_HEADER})%:1", factory_key=HASHABLE_ADDRESS)],
) | {"disabled": True}
USE_HTTP_RECEIVER = {"affinity": {"@type": f"{TYPES}config.route.v3.FilterConfig", "config": {}}}
"""A filter that stores the header's value, and a route's settings that enable it. Routes remove the header early."""

POINTS_PER_POD = 128
"""With a fixed number of points on the ring, a pod that comes or goes moves only its own clients."""


def create_ring(pods: int) -> Json:
    """Return the settings of the application's cluster."""
    return {"lb_policy": "RING_HASH", "ring_hash_lb_config": {"minimum_ring_size": POINTS_PER_POD * max(pods, 1)}}
