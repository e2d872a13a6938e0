"""Keep each filter chain exactly as long as connections use it.

Envoy keeps a replaced listener for a fixed time, and then closes the connections of its removed chains. Here, that time
is zero. Instead, a replaced chain stays in its listener, where no matcher selects it, until its last connection ends.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from meshkit.services.expose.pod.envoy_parts import UNLIMITED, create_extension, encode
from meshkit.services.expose.pod.view import Json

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
    """Return the action with which a matcher gives a connection to a chain."""
    name = {"@type": "type.googleapis.com/google.protobuf.StringValue", "value": chain["name"]}
    return {"action": {"name": "chain", "typed_config": name}}


class ChainKeeper:
    """Adds the replaced chains that may have connections to new listeners. ``written`` are those that Envoy has."""

    def __init__(self, written: Iterable[Json]) -> None:
        self._written = {each["name"]: each for each in written}
        self.replaced: frozenset[str] = frozenset()
        self._idle_once: frozenset[str] = frozenset()
        self.unused: frozenset[str] = frozenset()
        """The replaced chains that the next listeners will lack."""

    def add_replaced(self, wanted: Iterable[Json], lost_owners: Collection[str]) -> list[Json]:
        """Return the listeners to write. Leave out the replaced chains of ``lost_owners``, to end their connections."""
        listeners = {each["name"]: each for each in wanted}
        replaced: set[str] = set()
        for name, old in self._written.items():
            new = listeners.get(name) or _close(old)
            skipped = {CLOSED["name"], *(each["name"] for each in new["filter_chains"])}
            kept = [
                each
                for each in old["filter_chains"]
                if each["name"] not in skipped and self._is_needed(each["name"], lost_owners)
            ]
            if kept:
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

    def _is_needed(self, name: str, lost_owners: Collection[str]) -> bool:
        return name not in self.unused and name.rpartition(".")[0] not in lost_owners


def _close(listener: Json) -> Json:
    """Return a listener that closes all new connections."""
    return listener | {"filter_chains": [CLOSED], "filter_chain_matcher": {"on_no_match": select(CLOSED)}}
