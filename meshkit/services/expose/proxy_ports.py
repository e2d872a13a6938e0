"""Give each exposed port, and each port of a member, its own port in the proxies.

A port is stored with its exposure, and is the same in all calling namespaces. Exposures with the same callers share
blocks, so that a NetworkPolicy needs few ranges. The operator owns all these exposures, so the free ports follow from
the stored ones alone. ``listener_ports`` serves teams that don't trust each other, and so needs shares, rests and a
state of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import ExposedPort, Exposure, Member, split_all
from meshkit.services.expose.pod.proxy_names import IMPORT_PORTS

MAX_PORTS = 1000
"""A limit that keeps the desired state below the size limit of its Secret."""

BLOCK_SIZE = 64
"""MAX_PORTS take 16 ranges in a NetworkPolicy."""


def assign(
    known: Sequence[Exposure], old: Exposure, ports: Sequence[ExposedPort], new: Exposure | None = None
) -> tuple[ExposedPort, ...]:
    """Keep the proxies' ports of existing ports, and give new ports free ones. ``new`` has changed callers."""
    kept = {port.port: port.proxy_port for port in old.ports}
    free = _list_free(known, new or old, len(ports) - len(kept), "select fewer ports with --port")
    return tuple(replace(port, proxy_port=kept.get(port.port) or next(free)) for port in ports)


def assign_to_members(known: Sequence[Exposure], new: Exposure) -> Exposure:
    """Return the exposure of a headless Service, whose members keep the ports that they have in ``known``."""
    before = next((each.split() for each in known if each.name == new.name), ())
    kept = {(each.member, port.port): port.proxy_port for each in before for port in each.ports}
    hint = f"each of the {len(new.members)} members needs {len(new.ports)} of them; select fewer ports with --port"
    free = _list_free(known, new, len(new.members) * len(new.ports) - len(kept), hint)
    members = []
    for name in new.hostnames:
        proxy_ports = tuple(kept.get((name, port.port)) or next(free) for port in new.ports)
        members.append(Member(name, proxy_ports))
    return replace(new, members=tuple(members))


def _list_free(known: Sequence[Exposure], new: Exposure, added: int, hint: str) -> Iterator[int]:
    """Return the free ports: first in the blocks of exposures with the same callers, then in empty blocks."""
    used = {port.proxy_port for each in split_all(known) for port in each.ports}
    if len(used) + added > MAX_PORTS:
        raise UsageError(f"a federation can expose at most {MAX_PORTS} ports", hint)
    alike = [each for each in known if each.name == new.name or _get_callers(each) == _get_callers(new)]
    own = {port.proxy_port for each in split_all(alike) for port in each.ports}
    others = used - own
    blocks = [range(start, start + BLOCK_SIZE) for start in IMPORT_PORTS[:-BLOCK_SIZE:BLOCK_SIZE]]
    blocks.sort(key=lambda block: (not others.isdisjoint(block), own.isdisjoint(block)))
    return (number for block in blocks for number in block if number not in used)


def _get_callers(exposure: Exposure) -> set[object]:
    """Return what decides the rules for an exposure's ports. The proxies' own namespace needs no rule."""
    admitted = {*exposure.allowed, *exposure.allowed_ranges}
    return {*admitted, *exposure.callers} if admitted else set()
