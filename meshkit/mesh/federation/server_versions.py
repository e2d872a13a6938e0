"""Find out which version of Consul the servers run. Their image's tag can differ."""

from __future__ import annotations

import re
from collections.abc import Iterable

from meshkit.clusters.backends.client_protocols import Member


def find_oldest_version(members: Iterable[Member], datacenter: str) -> str:
    """Return the oldest version among a datacenter's living servers, or an empty string."""
    versions = (each.version for each in members if each.datacenter == datacenter and each.status == "alive")
    return min(versions, key=lambda version: [int(part) for part in re.findall(r"\d+", version)], default="")
