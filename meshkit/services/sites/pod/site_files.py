"""Define a site's file, and the options of its owner."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from meshkit.services.expose.pod.relay.event_loop import Address
from meshkit.services.sites.pod.site_contract import Offer

LOOPBACK = "127.0.0.1"


def format_address(address: Address) -> str:
    """Return ``HOST:PORT``, with brackets around an IPv6 address."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@dataclass(frozen=True)
class SiteFile:
    """All that a site needs to reach its junction. Only ``credentials``, its certificate with the key, is a secret."""

    name: str
    federation: str
    hub: str
    key_id: str
    server_name: str
    gateways: tuple[Address, ...]
    """The hub's gateway, and then the others."""
    junction: str = field(repr=False)
    """The junction's certificate for this site."""
    credentials: str = field(repr=False)

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> SiteFile:
        """Create the content from parsed JSON. Raise KeyError, TypeError or ValueError."""
        texts = {name: entry[name] for name in cls.__dataclass_fields__ if name != "gateways"}
        gateways = tuple((str(host), int(port)) for host, port in entry["gateways"])
        if not gateways or not all(isinstance(each, str) and each.isascii() for each in texts.values()):
            raise ValueError("expected texts and a gateway")
        return cls(**texts, gateways=gateways)

    def dump(self, version: int) -> str:
        """Return the file's text."""
        return json.dumps({"format": version, **asdict(self)}, indent=2) + "\n"


@dataclass(frozen=True)
class SiteOptions:
    """What a site's owner has decided. ``listeners`` are addresses by ``NAME`` or ``NAME:PORT`` of an import."""

    offers: Mapping[str, Offer] = field(default_factory=dict)
    listeners: Mapping[str, Address] = field(default_factory=dict)
    host: str = LOOPBACK
    """The address for all other imports."""
