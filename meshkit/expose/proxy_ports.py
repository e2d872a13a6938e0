"""Give each exposed port, and each port of a member, its own port in the proxies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import count

from meshkit.errors import UsageError
from meshkit.expose.pod.names import FIRST_IMPORT_PORT
from meshkit.model.exposure import ExposedPort, Exposure, Member, split_all

MAX_PORTS = 1000
"""A limit that keeps the desired state below the size limit of its Secret."""


def assign(known: Sequence[Exposure], old: Exposure, ports: Sequence[ExposedPort]) -> tuple[ExposedPort, ...]:
    """Keep the proxies' ports of existing ports, and give new ports free ones."""
    kept = {port.port: port.proxy_port for port in old.ports}
    free = _list_free(known, len(ports) - len(kept), "select fewer ports with --port")
    return tuple(replace(port, proxy_port=kept.get(port.port) or next(free)) for port in ports)


def assign_to_members(known: Sequence[Exposure], new: Exposure) -> Exposure:
    """Return the exposure of a headless Service, whose members keep the ports that they have in ``known``."""
    before = next((each.split() for each in known if each.name == new.name), ())
    kept = {(each.member, port.port): port.proxy_port for each in before for port in each.ports}
    hint = f"each of the {len(new.members)} members needs {len(new.ports)} of them; select fewer ports with --port"
    free = _list_free(known, len(new.members) * len(new.ports) - len(kept), hint)
    members = []
    for name in new.hostnames:
        proxy_ports = tuple(kept.get((name, port.port)) or next(free) for port in new.ports)
        members.append(Member(name, proxy_ports))
    return replace(new, members=tuple(members))


def _list_free(known: Sequence[Exposure], added: int, hint: str) -> Iterator[int]:
    used = {port.proxy_port for each in split_all(known) for port in each.ports}
    if len(used) + added > MAX_PORTS:
        raise UsageError(f"a federation can expose at most {MAX_PORTS} ports", hint)
    return (number for number in count(FIRST_IMPORT_PORT) if number not in used)
