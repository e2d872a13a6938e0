"""Create the settings that keep each client with one pod. Serving proxies agree on it through a consistent hash.

A request carries the client's address in a header. A TCP connection appends a character for the address to its first
ALPN name. Envoy's filters can't read ALPN, but the fingerprint JA4 contains the last character of that name.
"""

from __future__ import annotations

import string
import zlib
from collections.abc import Sequence
from ipaddress import IPv4Address

from meshkit.services.expose.pod.envoy_parts import ALPN_STATE, TYPES, create_extension, create_state
from meshkit.services.expose.pod.proxy_view import Json, View

CHARACTERS = string.digits + string.ascii_letters
SET_STATE = "filters.network.set_filter_state.v3.Config"
CLIENT = "meshkit.client"
HASH_POLICY = {"hash_policy": [{"filter_state": {"key": CLIENT}}]}

HASHABLE_ADDRESS = "envoy.network.transport_socket.original_dst_address"
HASHABLE_STRING = "envoy.hashable_string"
"""The kinds of filter state that Envoy can hash. Envoy 1.36 lacks the second one."""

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


def create_sender(alpn: Sequence[str]) -> Json:
    """Return the calling proxy's filter. Serving proxies compare only the start of the first ALPN name."""
    last_byte = r"int(re.extract(source.address, r'(\d+)\D\d+$', r'\1'))"
    # A percent sign would end the expression, so compute the remainder without it.
    index = f"{last_byte} - {last_byte} / {len(CHARACTERS)} * {len(CHARACTERS)}"
    first = f"{alpn[0]}/%CEL({list(CHARACTERS)}[{index}])%"
    state = create_state(ALPN_STATE, ",".join((first, *alpn[1:])))
    return create_extension("affinity", SET_STATE, on_new_connection=[state])


def create_receiver(view: View, datacenter: str) -> Json:
    """Return the serving proxy's filter for TCP. With Envoy 1.36, all clients of a datacenter count as one."""
    if view.can_hash_strings:
        state = create_state(CLIENT, f"{datacenter} %TLS_JA4_FINGERPRINT%", factory_key=HASHABLE_STRING)
    else:
        state = create_state(CLIENT, f"{IPv4Address(zlib.crc32(datacenter.encode()))}:1", factory_key=HASHABLE_ADDRESS)
    return create_extension("affinity", SET_STATE, on_new_connection=[state])


def create_ring(pods: int) -> Json:
    """Return the settings of the application's cluster."""
    return {"lb_policy": "RING_HASH", "ring_hash_lb_config": {"minimum_ring_size": POINTS_PER_POD * max(pods, 1)}}
