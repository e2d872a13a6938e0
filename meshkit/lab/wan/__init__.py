"""Emulate a WAN between lab clusters. Each direction of a link has its own delay, jitter, loss, MTU and rate.

A process forwards packets between tun devices, one in each cluster's network namespace. This also works with Linux
kernels that lack netem.
"""

from meshkit.lab.wan.wan_control import cut, get_name, heal, is_running, links, set_link, start, stop
from meshkit.lab.wan.wan_links import Link, LinkChange, parse_delay, parse_loss, parse_mtu, parse_rate

__all__ = [
    "Link",
    "LinkChange",
    "cut",
    "get_name",
    "heal",
    "is_running",
    "links",
    "parse_delay",
    "parse_loss",
    "parse_mtu",
    "parse_rate",
    "set_link",
    "start",
    "stop",
]
