"""Compare the endpoints of a Service. Causes at several hops depend on the results."""

from __future__ import annotations

from meshkit.trace.plain.evidence import PlainEvidence
from meshkit.trace.plain.path import Backend, Endpoint
from meshkit.trace.plain.pod.messages import (
    REFUSED,
)
from meshkit.trace.sockets import Sockets


def find_empty(e: PlainEvidence) -> Backend | None:
    """Return the Service if it has the port but no ready endpoint, and the requests fail accordingly."""
    backend = e.backend
    is_empty = backend and backend.is_empty and not backend.lacks_port
    return backend if is_empty and e.may_not_connect else None


def find_deaf(e: PlainEvidence) -> dict[Endpoint, Sockets]:
    """Return the endpoints without a listener, if that explains the failure. They would refuse, not time out."""
    is_refused = e.failure and e.may_not_connect and (e.failure.stage != "connect" or e.failure.error == REFUSED)
    if not is_refused and e.transport != "UDP":
        return {}
    tables = {each: inside.after for each, inside in e.inside.items() if inside.after}
    deaf = {each: table for each, table in tables.items() if not table.is_listening(each.address, each.port)}
    return deaf if e.works or len(deaf) == len(tables) else {}


def find_failing(e: PlainEvidence) -> dict[Endpoint, str]:
    """Return the endpoints that always fail with their results, if all other endpoints always work."""
    odd = set() if e.failures else e.odd_statuses
    if e.direct:
        passed = {each: [a.ok and a.status not in odd for a in found] for each, found in e.direct.items()}
        sure = {each: found for each, found in passed.items() if found[1:] or e.risk}
        failing = {each: str(e.direct[each][0]) for each, found in sure.items() if not any(found)}
        others = [all(found) for each, found in passed.items() if each not in failing]
    else:
        bad = {each.status for each in e.failures} | odd
        good = {each.status for each in e.attempts if each.ok} - odd
        statuses = {each: inside.statuses for each, inside in e.inside.items() if inside.statuses}
        failing = {each: f"HTTP status {min(found)}" for each, found in statuses.items() if found <= bad}
        others = [found <= good for each, found in statuses.items() if each not in failing]
    return failing if others and all(others) else {}


def has_overflow(e: PlainEvidence) -> bool:
    """Return whether a destination pod dropped connections because of a full accept queue."""
    return any(each.count("ListenOverflows") for each in e.inside.values())
