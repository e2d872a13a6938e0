"""Track which runs and schedules need an intention that meshkit created.

The intention's description lists its owners. When a run ends, it removes itself from the owners, and the last owner
deletes the intention. Runs expire as owners, so that later runs can delete the intentions of killed runs. Intentions
with any other description belong to users.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from meshkit.base.errors import MeshkitError
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import Entry, Intention

SCHEDULE = "probe schedule"
MAX_LENGTH = 512
"""Consul's maximum length of an intention's description.

https://github.com/hashicorp/consul/blob/v1.22.7/agent/structs/config_entry_intentions.go
"""

_TIME = "%Y-%m-%dT%H:%M:%SZ"
_OWNER = re.compile(r"meshkit ([a-z]+(?: [a-z0-9]+)?)(?: until (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ))?")
_SEPARATOR = ", "


@dataclass(frozen=True)
class Owner:
    """A run or schedule that needs an intention. ``until`` is a run's expiration time in UTC."""

    name: str
    until: datetime | None = None

    def __str__(self) -> str:
        """Return the owner as it is written in an intention's description."""
        return f"meshkit {self.name}" + (f" until {self.until.strftime(_TIME)}" if self.until else "")

    def has_expired(self, now: datetime) -> bool:
        """Return whether the owner is a run that has expired."""
        return self.until is not None and self.until <= now


def get_owners(source: Entry) -> tuple[Owner, ...]:
    """Return the owners of the intention for one source. Intentions that users created have no owners."""
    if source.get("Action") != "allow" or not config_entries.is_local(source, source["Name"]):
        return ()
    found = [_parse(part) for part in str(source.get("Description") or "").split(_SEPARATOR)]
    return tuple(owner for owner in found if owner) if all(found) else ()


def get_intention_owners(entry: Entry | None, source: str) -> tuple[Owner, ...]:
    """Return the owners of the intention from ``source`` in its destination's entry."""
    found = (s for s in (entry or {}).get("Sources") or () if config_entries.is_local(s, source))
    return next((get_owners(s) for s in found), ())


def has_schedule(owners: Iterable[Owner]) -> bool:
    """Return whether one of the owners is a schedule."""
    return any(owner.name == SCHEDULE for owner in owners)


def add_owner(entry: Entry | None, intention: Intention, owner: Owner, now: datetime) -> Entry | None:
    """Return the destination's entry with ``owner`` added to the intention. Don't change a user's intention."""
    exists = any(config_entries.is_local(s, intention.source) for s in (entry or {}).get("Sources") or ())
    before = get_intention_owners(entry, intention.source)
    if exists and (not before or owner in before):
        return entry
    return _set_owners(entry, intention, (*_get_others(before, owner.name, now), owner))


def remove_owner(entry: Entry, is_selected: Callable[[str], bool], owner: str, now: datetime) -> Entry | None:
    """Return the entry without expired owners, and without ``owner`` for the selected sources.

    Return None if no sources are left, and the same object if nothing changed.
    """
    kept: Entry | None = entry
    for source in entry.get("Sources") or ():
        before = get_owners(source)
        name = source["Name"]
        left = _get_others(before, owner if is_selected(name) else "", now)
        if kept is None or left == before:
            continue
        if left:
            kept = _set_owners(kept, Intention(name, entry["Name"], "allow"), left)
        else:
            kept = config_entries.without_intention(kept, name)
    return kept


def _get_others(owners: tuple[Owner, ...], name: str, now: datetime) -> tuple[Owner, ...]:
    return tuple(owner for owner in owners if owner.name != name and not owner.has_expired(now))


def _set_owners(entry: Entry | None, intention: Intention, owners: tuple[Owner, ...]) -> Entry:
    text = _SEPARATOR.join(map(str, owners))
    if len(text) > MAX_LENGTH:
        raise MeshkitError(
            f"too many runs ({len(owners)}) use the intention from {intention.source} to {intention.destination}",
            hint="wait until some runs have ended, then run the command again",
        )
    return config_entries.with_intention(entry, intention, text)


def _parse(text: str) -> Owner | None:
    found = _OWNER.fullmatch(text)
    if not found:
        return None
    name, until = found.groups()
    try:
        return Owner(name, datetime.strptime(until, _TIME).replace(tzinfo=UTC) if until else None)
    except ValueError:
        return None
