"""Keep a bounded number of entries. The latest ones of each port are complete, and older ones become a sample."""

from __future__ import annotations

import json
import math
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.services.expose.pod.record_entries import Entry

MAX_ENTRIES = 6000
MAX_GROUP_ENTRIES = 2000
MAX_AGE_S = 3600.0
DEFAULTS = Entry._field_defaults


class Stored(NamedTuple):
    """An entry as JSON, which takes half the memory. It is in each sample whose weight is below ``1 / rank``."""

    ended_at: float
    rank: float
    weight: float
    text: str


class GroupName(NamedTuple):
    """The entries that compete for space. Good requests never replace notable ones."""

    key: str
    side: str
    is_notable: bool


@dataclass
class Group:
    """Entries, oldest first. None that has ended after ``thinned_until`` was dropped."""

    entries: list[Stored] = field(default_factory=list)
    thinned_until: float = -math.inf

    def thin(self) -> None:
        """Keep the newer half, and at most half of the rest with higher weights (priority sampling)."""
        middle = (len(self.entries) + 1) // 2
        older = self.entries[:middle]
        cutoff = sorted(each.rank for each in older)[middle // 2]
        self.thinned_until = max(self.thinned_until, older[-1].ended_at)
        kept = (each for each in older if each.rank < cutoff)
        self.entries[:middle] = [each._replace(weight=max(each.weight, 1 / cutoff)) for each in kept]


class Store:
    """The entries of all ports. If space runs out, the largest group shrinks."""

    def __init__(self) -> None:
        self._groups: dict[GroupName, Group] = {}
        self._size = 0

    def add(self, entry: Entry, rank: float, now: float, *, is_notable: bool) -> None:
        """Store an entry. ``rank`` is random, below ``1 / entry.weight``, and the same in both proxies."""
        fields = {name: value for name, value in entry._asdict().items() if value != DEFAULTS.get(name)}
        group = self._groups.setdefault(GroupName(entry.key, entry.side, is_notable), Group())
        group.entries.append(Stored(now, rank, entry.weight, json.dumps(fields)))
        self._size += 1
        if self._size > MAX_ENTRIES or len(group.entries) > MAX_GROUP_ENTRIES:
            largest = max(self._groups.values(), key=lambda each: len(each.entries))
            self._size -= len(largest.entries)
            largest.thin()
            self._size += len(largest.entries)

    def expire(self, keys: Collection[str], now: float) -> None:
        """Drop old entries, and those of ports that no longer exist."""
        self._groups = {name: group for name, group in self._groups.items() if name.key in keys}
        for group in self._groups.values():
            while group.entries and now - group.entries[0].ended_at > MAX_AGE_S:
                del group.entries[0]
        self._size = sum(len(group.entries) for group in self._groups.values())

    def select(self, keys: Collection[str], side: str, since: float) -> tuple[list[Stored], float]:
        """Return entries, and the time since which no notable one is missing. An empty ``side`` selects both."""
        groups = {name: each for name, each in self._groups.items() if name.key in keys and side in ("", name.side)}
        found = [each for group in groups.values() for each in group.entries if each.ended_at >= since]
        return found, max([since, *(group.thinned_until for name, group in groups.items() if name.is_notable)])
