"""Create filter chains, and keep each exactly as long as connections use it.

A chain's name contains a digest of its filters, so a changed chain is a new one. A listener's matcher gives new
connections to its current chain.

Envoy keeps a replaced listener for a fixed time, and then closes the connections of its removed chains. Here, that time
is zero. Instead, a replaced chain stays in its listener, where no matcher selects it, until its last connection ends.
So a change of the configuration ends no connection, unless the relay needs the listener's port.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from meshkit.services.expose.pod.envoy_parts import UNLIMITED, create_extension, encode
from meshkit.services.expose.pod.proxy_view import Json

GAUGE = "connection_limit.{}.active_connections"
PATTERN = r"^connection_limit\."

CLOSED: Json = {"name": "closed"}
"""A chain without filters, which closes its connections."""


def create_chain(owner: str, filters: Sequence[Json], **more: Any) -> Json:
    """Return a chain that counts its connections. Its name is ``OWNER.DIGEST``, so a changed chain is a new one."""
    digest = hashlib.sha256(encode([filters, more]).encode()).hexdigest()[:12]
    name = f"{owner}.{digest}"
    kind = "filters.network.connection_limit.v3.ConnectionLimit"
    counter = create_extension("count", kind, stat_prefix=name, max_connections=UNLIMITED)
    return {"name": name, "filters": [counter, *filters], **more}


def select(chain: Json) -> Json:
    """Return the part of a listener that gives all new connections to a chain."""
    name = {"@type": "type.googleapis.com/google.protobuf.StringValue", "value": chain["name"]}
    action = {"action": {"name": "chain", "typed_config": name}}
    return {"filter_chains": [chain], "filter_chain_matcher": {"on_no_match": action}}


class ChainKeeper:
    """Adds the replaced chains that may have connections to new listeners. ``written`` are those that Envoy has."""

    def __init__(self, written: Iterable[Json]) -> None:
        self._written = {each["name"]: each for each in written}
        self.replaced: frozenset[str] = frozenset()
        self._idle_once: frozenset[str] = frozenset()
        self.unused: frozenset[str] = frozenset()
        """The replaced chains that the next listeners will lack."""

    def add_replaced(self, wanted: Iterable[Json], removed: Collection[str]) -> list[Json]:
        """Return the listeners to write. Leave out those named in ``removed``, although they have connections."""
        listeners = {each["name"]: each for each in wanted}
        replaced: set[str] = set()
        for name, old in self._written.items():
            new = listeners.get(name) or old | select(CLOSED)
            skipped = {CLOSED["name"], *self.unused, *(each["name"] for each in new["filter_chains"])}
            kept = [each for each in old["filter_chains"] if each["name"] not in skipped]
            if kept and name not in removed:
                listeners[name] = new | {"filter_chains": [*new["filter_chains"], *kept]}
                replaced.update(each["name"] for each in kept)
        self._written = listeners
        self.replaced = frozenset(replaced)
        self._idle_once &= replaced
        self.unused = frozenset()
        return list(listeners.values())

    def add_reading(self, gauges: Mapping[str, int]) -> None:
        """Find the unused chains. That takes two readings, because Envoy's workers apply listeners after a delay."""
        idle = frozenset(name for name in self.replaced if not gauges.get(GAUGE.format(name)))
        self.unused = idle & self._idle_once
        self._idle_once = idle
