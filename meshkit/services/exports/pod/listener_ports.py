"""Give each imported port a port in the shared proxies, which the NetworkPolicy opens to its callers.

The ports are divided into blocks, so that each caller needs few ranges in the policy. A namespace owns blocks. It lends
parts of them to the owners ``NAMESPACE/DIGEST``: its exports with further callers. Each new block doubles an owner's
ports, which limits the number of blocks.

The policy may open an owner's unused ports to its callers, so an unused port gets other callers only after a rest.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise

from meshkit.base.model.exposure import SharedExposure
from meshkit.services.exports.pod.export_documents import Listeners
from meshkit.services.expose.planning.exposure_objects import Access, list_ranges
from meshkit.services.expose.planning.site_configs import create_digest
from meshkit.services.expose.pod.proxy_names import IMPORT_PORTS


def assign(
    before: Listeners, exposures: Sequence[SharedExposure], mentioned: Collection[int], opened: Access, now: float
) -> tuple[Listeners, Access]:
    """Return the ports of these imports, as far as ports are free, and all ports that each caller may reach.

    ``mentioned`` are the ports in existing Services and listeners, and ``opened`` are those in the existing policy.
    """
    keys = defaultdict[str, list[str]](list)
    guests = {}
    for each in exposures:
        others = sorted({*each.allowed, *each.allowed_ranges} - {each.namespace})
        owner = f"{each.namespace}/{create_digest(others)}" if others else each.namespace
        keys[owner] += each.list_keys()
        guests[owner] = others
    by_key = {key: before.by_key[key] for listed in keys.values() for key in listed if key in before.by_key}

    pool = Pool(before.blocks, before.closed, now)
    used_before = set(before.by_key.values())
    for owner, owned in pool.owned.items():
        if owner not in keys and owner != get_namespace(owner) and owned & used_before:
            pool.close(owned)  # the further callers have just lost their last import
    for owner, listed in keys.items():
        pool.keep(owner, {by_key[key] for key in listed if key in by_key})
    pool.close({*mentioned, *used_before} - pool.used)
    reserved = _list_reserved(pool, guests)
    for caller, ports in opened.items():
        pool.close(set(ports).difference(reserved.get(caller, ())))
    pool.release(keys)
    for owner, listed in keys.items():
        if new := [key for key in listed if key not in by_key]:
            by_key.update(zip(new, pool.take(owner, len(new)), strict=False))
    pool.tidy()

    closed = {str(port): at for port, at in pool.closed.items()}
    blocks = {owner: [[each[0], each[-1]] for each in list_ranges(own)] for owner, own in pool.owned.items() if own}
    return Listeners(by_key, closed, blocks=blocks), _list_reserved(pool, guests)


def _list_reserved(pool: Pool, guests: Mapping[str, Sequence[str]]) -> Access:
    """Return the ports by caller. ``guests`` are each active owner's callers, except its namespace."""
    by_owner = pool.list_open()
    reserved = defaultdict[str, set[int]](set)
    for namespace in set(map(get_namespace, guests)):
        reserved[namespace] |= by_owner[namespace]
    for owner, callers in guests.items():
        for caller in callers:
            reserved[caller] |= by_owner[owner]
    return reserved


REST_S = 600
"""The time in which network plugins, kube-proxy and the proxies have certainly dropped a closed port."""

OWN_REST_S = 60
"""The time until a port can serve the same callers again."""

MIN_BLOCK = 8
SHARE = 2048
SMALL_SHARE = 512
"""The most ports of a namespace: usually, and while fewer than SHARE are free. Its exports can't use more at once."""

MAX_BLOCKS = 9
"""The blocks from MIN_BLOCK to SHARE. Only changed callers and a state without blocks give an owner more."""

RETIRED = "/retired"
"""The suffix of the owner of a namespace's ports that rest before they become free. They are open to no caller."""


class Pool:
    """The ports by owner. ``closed`` has the Unix time at which each resting port was last in use or open."""

    def __init__(self, blocks: Mapping[str, Sequence[Sequence[int]]], closed: Mapping[str, int], now: float) -> None:
        self.owned = defaultdict[str, set[int]](set)
        for owner, listed in blocks.items():
            self.owned[owner] = {port for first, last in listed for port in range(first, last + 1)}
        self.closed = {int(port): at for port, at in closed.items() if now - at < REST_S}
        self.used: set[int] = set()
        self._now = now

    def keep(self, owner: str, ports: set[int]) -> None:
        """Mark ports as used. Moving an import would fail calls, so its ports follow it to a new owner."""
        self.used |= ports
        if moved := ports - self.owned[owner]:
            self.close(moved, extra_s=REST_S - OWN_REST_S)  # their earlier callers may still get through
            self._give(owner, moved)

    def close(self, ports: Iterable[int], extra_s: int = 0) -> None:
        """Start the rest of ports. Rounding up avoids a write in each pass while an old object can't be deleted."""
        at = (int(self._now) // 60 + 1) * 60 + extra_s
        self.closed |= {port: max(at, self.closed.get(port, 0)) for port in ports if port in IMPORT_PORTS}

    def take(self, owner: str, count: int) -> list[int]:
        """Return this many unused ports, or fewer if the namespace has its share."""
        spare = self._list_spare(owner, MAX_BLOCKS)  # scattered ports fall out of use
        while len(spare) < count and self._grow(owner, count - len(spare)):
            spare = self._list_spare(owner, MAX_BLOCKS)
        if len(spare) < count:
            spare = self._list_spare(owner, None)
        ports = spare[:count]
        self.used.update(ports)
        return ports

    def release(self, active: Collection[str]) -> None:
        """Free the retired ports that have rested, and return those of inactive owners to their namespaces."""
        for owner, ports in list(self.owned.items()):
            if owner.endswith(RETIRED):
                ports.intersection_update(self.closed)
            elif "/" in owner and owner not in active and self.closed.keys().isdisjoint(ports):
                self._give(get_namespace(owner), set(ports))

    def tidy(self) -> None:
        """Retire idle blocks, and join scattered ones. While ports are scarce, also retire the idle ends of blocks."""
        is_scarce = self._is_scarce()
        needed = self.used | self.closed.keys()
        for owner, ports in self.list_open().items():
            blocks = list_ranges(ports)
            if len(blocks) > MAX_BLOCKS and not is_scarce:
                self._join(owner, blocks)
        for namespace, ports in self.list_open().items():
            if "/" in namespace:
                continue
            for block in list_ranges(ports):
                busy = needed.intersection(block)
                if not busy:
                    self._retire(namespace, set(block))
                elif is_scarce:
                    self._retire(namespace, set(block).difference(range(min(busy), max(busy) + 1)))

    def list_open(self) -> dict[str, set[int]]:
        """Return the ports that may be open to each owner's callers. A namespace also has those that it has lent."""
        found = defaultdict[str, set[int]](set)
        for owner, ports in self.owned.items():
            if not owner.endswith(RETIRED):
                found[owner] |= ports
                found[get_namespace(owner)] |= ports
        return found

    def _list_spare(self, owner: str, max_blocks: int | None) -> list[int]:
        """Return the usable ports in an owner's largest blocks, starting with those that have rested longest."""
        blocks = sorted(list_ranges(self.list_open()[owner]), key=len, reverse=True)[:max_blocks]
        unused = self.owned[owner] - self.used
        times = ((self.closed.get(port, -OWN_REST_S), port) for block in blocks for port in block if port in unused)
        return [port for at, port in sorted(times) if self._now - at >= OWN_REST_S]

    def _grow(self, owner: str, missing: int) -> bool:
        """Add one block, and return whether that was possible."""
        size = missing if self._is_scarce() else max(missing, len(self.list_open()[owner]), MIN_BLOCK)
        if "/" not in owner:
            size = min(size, self._count_room(owner))
        elif len(self._find_block(owner, size)) < size:
            self._grow(get_namespace(owner), size)
        block = self._find_block(owner, size)
        self._give(owner, set(block))
        return bool(block)

    def _find_block(self, owner: str, size: int) -> range:
        """Return the first available range of this size, or else the largest one."""
        return max((each[:size] for each in list_ranges(self._list_available(owner))), key=len, default=range(0))

    def _list_available(self, owner: str) -> set[int]:
        if "/" in owner:
            return self.owned[get_namespace(owner)].difference(self.used, self.closed)
        return set(IMPORT_PORTS).difference(self.closed, *self.owned.values())

    def _join(self, owner: str, blocks: Sequence[range]) -> None:
        available = self._list_available(owner)
        gaps = (range(left.stop, right.start) for left, right in pairwise(blocks))
        for gap in sorted(filter(available.issuperset, gaps), key=len)[: len(blocks) - MAX_BLOCKS]:
            if "/" in owner or len(gap) <= self._count_room(owner):
                self._give(owner, set(gap))

    def _retire(self, namespace: str, ports: set[int]) -> None:
        if ports:
            self.close(ports)
            self._give(namespace + RETIRED, ports)

    def _give(self, owner: str, ports: set[int]) -> None:
        for each in self.owned.values():
            each.difference_update(ports)
        self.owned[owner] |= ports

    def _count_room(self, namespace: str) -> int:
        held = sum(len(ports) for owner, ports in self.owned.items() if get_namespace(owner) == namespace)
        return max((SMALL_SHARE if self._is_scarce() else SHARE) - held, 0)

    def _is_scarce(self) -> bool:
        return len(IMPORT_PORTS) - sum(map(len, self.owned.values())) < SHARE


def get_namespace(owner: str) -> str:
    """Return the namespace whose share an owner uses."""
    return owner.partition("/")[0]
