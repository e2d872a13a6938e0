"""Define what commands, junctions and sites exchange.

A site can be offline for months, and its owner updates it. So all three ignore unknown keys, and a change that an
older site would misread needs a new ALPN name. Neither end of a link trusts the other one's messages.
"""

from __future__ import annotations

import re
from typing import Any, NamedTuple, TypedDict

from meshkit.services.expose.pod.relay.relay_contract import Tally

JUNCTION = "meshkit-proxy-junction"
"""The name of the junction's objects. It starts like that of the proxies, so that an observer may read its status."""

JUNCTION_LABELS = {"meshkit.dev/junction": "true"}
JUNCTION_SELECTOR = "meshkit.dev/junction=true"

ALPN = "mk-site/1"
LINK = "link"
CALL = "call"
"""The purposes of a site's connections. That of a callback is the junction's random ticket."""

ARRIVAL = re.compile(ALPN.encode() + rb"/([0-9a-f]{16})/(link|call|[0-9a-f]{32})")
NAME = re.compile(r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?")

ONLINE = "online"
OFFLINE = "offline"
UNTESTED = "not tested yet"
"""The failure of an offer until the site has connected to it."""

MAX_OFFERS = 100
MAX_TESTS = 4
MAX_TEXT = 120


def get_alpn(key_id: str, purpose: str) -> str:
    """Return the ALPN name by which the junction chooses its certificate. It is not encrypted, and grants nothing."""
    return f"{ALPN}/{key_id}/{purpose}"


def get_site_uri(key_id: str) -> str:
    """Return the name in a site's certificate."""
    return f"meshkit://site/{key_id}"


def get_junction_uri(key_id: str) -> str:
    """Return the name in the certificate that the junction shows to a site."""
    return f"meshkit://junction/{key_id}"


def get_site_key(site: str, key: str) -> str:
    """Return the junction's name for a port that one site calls."""
    return f"{site}/{key}"


class Offer(NamedTuple):
    """An address that a site's owner has named."""

    host: str
    port: int


class KnownSite(TypedDict):
    """A site in the junction's configuration. ``credentials`` are the junction's certificate and key for it."""

    name: str
    key_id: str
    certificate: str
    credentials: str


class SitePort(TypedDict):
    """A port that sites call or serve. ``listen`` is its port in the proxies, in the junction and on the sites."""

    key: str
    name: str
    """The name of the imported Service, or of the sites' offer."""
    port: int
    listen: int
    is_http: bool
    target: str
    """The name of the Service in denials."""
    outage_s: float
    sites: list[str]


class JunctionConfig(TypedDict):
    """The document in the junction's Secret. ``gateways`` are by datacenter, and the hub's is first."""

    version: str
    namespace: str
    gateways: list[tuple[str, str, int]]
    sites: list[KnownSite]
    called: list[SitePort]
    offered: list[SitePort]


class SiteSettings(TypedDict):
    """The junction's message with what one site calls and serves. The ports don't name the other sites."""

    version: str
    gateways: list[tuple[str, int]]
    called: list[SitePort]
    offered: list[SitePort]


class Outcome(TypedDict):
    """The port of an offer or the address of an import, and why it doesn't work."""

    address: str
    failure: str


class SiteReport(TypedDict):
    """A site's message with its state. It has no address of an offer, because the hub doesn't need those."""

    instance: str
    meshkit: str
    settings: str
    tests: list[str]
    """The last requests for tests that the site has finished."""
    offers: dict[str, Outcome]
    listeners: dict[str, Outcome]
    """The imports by key."""


class Usage(Tally):
    """The connections of one site on one port. ``used_at`` is a Unix time, or 0."""

    used_at: float


class SiteStatus(TypedDict):
    """A site as its junction sees it. ``since`` is the Unix time of its last change, or 0 if it has never connected."""

    state: str
    since: float
    is_current: bool
    report: SiteReport | None
    called: dict[str, Usage]
    offered: dict[str, Usage]


class JunctionStatus(TypedDict):
    """The junction's page. ``denials`` is None until it has read them, and it admits no call until then."""

    version: str
    started_at: float
    clock_s: float
    denials: list[tuple[str, str]] | None
    sites: dict[str, SiteStatus]


def parse_report(message: dict[str, Any]) -> SiteReport:
    """Return a report whose texts are short and safe to print. Raise KeyError, TypeError or AttributeError."""

    def parse_outcomes(name: str, limit: int) -> dict[str, Outcome]:
        entries = list(message[name].items())[:limit]
        return {clean(key): Outcome(address=clean(e["address"]), failure=clean(e["failure"])) for key, e in entries}

    return SiteReport(
        instance=clean(message["instance"]),
        meshkit=clean(message["meshkit"]),
        settings=clean(message["settings"]),
        tests=[clean(each) for each in message["tests"][-MAX_TESTS:]],
        offers=parse_outcomes("offers", MAX_OFFERS),
        listeners=parse_outcomes("listeners", len(message["listeners"])),
    )


def clean(text: str) -> str:
    """Return the start of a text from the other end of a link, in printable ASCII."""
    return re.sub(r"[^ -~]", "?", text[:MAX_TEXT])
