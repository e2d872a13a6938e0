"""Give each imported port a port in the cluster's proxies, which the NetworkPolicy opens to its callers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from meshkit.base.model.exposure import SharedExposure
from meshkit.services.exports.pod.documents import Listeners
from meshkit.services.exports.pod.port_pool import Pool, get_namespace
from meshkit.services.expose.planning.caller_rules import Access, list_ranges
from meshkit.services.expose.planning.sites import create_digest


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
