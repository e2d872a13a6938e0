"""Define denials, which keep a namespace from one Service in all clusters, and their stored form.

Consul's intentions know only the identities of proxies, which serve all Services of a namespace. So a denial is stored
as an intention to ``*``, whose source is no service but encodes the denial. Every proxy gets these intentions, also in
a cluster that joins later, and backups contain them.

Serving proxies refuse a denied identity. The callers of an export share one identity in each cluster, so there the
controller also removes a denied namespace from the NetworkPolicy. Likewise, a hub's junction refuses a denied site.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

IDENTITY_PREFIX = "meshkit-ns-"
PREFIX = "meshkit-denial."
ANY = "*"
STORED_ANY = "_._"
"""Consul allows no asterisk within a name."""

SITE_PREFIX = "_site/"
"""Takes the place of the datacenter if the caller is a site. No datacenter's name has an underscore."""

PAGE = "/denials"
"""The agent's page from which a controller or a junction reads the denials."""


def create_identity(place: str) -> str:
    """Return the Consul service of the proxies in ``CLUSTER/NAMESPACE``. The hash keeps a-b/c and a/b-c apart."""
    stem = f"{IDENTITY_PREFIX}{place.replace('/', '-')}"[:52]
    return f"{stem}-{hashlib.sha256(place.encode()).hexdigest()[:10]}"


def is_allowed(intentions: Iterable[tuple[str, str]], identity: str) -> bool:
    """Return whether the first intention that matches a caller allows it."""
    for source, action in intentions:
        if source in (identity, "*"):
            return action == "allow"
    return False


def get_site_caller(site: str) -> str:
    """Return a site's name as the caller of a denial."""
    return SITE_PREFIX + site


class Denial(NamedTuple):
    """A caller as ``CLUSTER/NAMESPACE``, and a Service as ``NAMESPACE/NAME``. Either can be ``ANY``."""

    caller: str
    service: str

    @property
    def source(self) -> str:
        """Return the source of the intention that stores the denial."""
        return PREFIX + ".".join(STORED_ANY if each == ANY else each.replace("/", ".") for each in self)

    @property
    def names(self) -> tuple[str, str]:
        """Return the arguments of ``meshkit deny``."""
        return self.caller.removeprefix(SITE_PREFIX), self.service

    def matches(self, caller: str, service: str) -> bool:
        """Return whether the denial keeps a namespace from a Service."""
        return self.caller in (ANY, caller) and self.service in (ANY, service)

    def matches_identity(self, identity: str, service: str) -> bool:
        """Return whether the denial keeps a namespace's proxies from a Service."""
        return self.service in (ANY, service) and (self.caller == ANY or create_identity(self.caller) == identity)


def parse_denial(source: str) -> Denial | None:
    """Return the denial that the source of an intention encodes, if any."""
    words = source.removeprefix(PREFIX).split(".")
    if not source.startswith(PREFIX) or len(words) != len(Denial._fields) * 2:
        return None
    pairs = (words[:2], words[2:])
    return Denial(*(ANY if ".".join(pair) == STORED_ANY else "/".join(pair) for pair in pairs))


def find_denials(intentions: Iterable[tuple[str, str]]) -> list[Denial]:
    """Return the denials among the sources and actions of intentions."""
    return [denial for source, action in intentions if action == "deny" and (denial := parse_denial(source))]
