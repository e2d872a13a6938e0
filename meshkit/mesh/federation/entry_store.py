"""Change config entries without losing concurrent changes by other programs.

Several programs can write to one entry, such as all intentions for a destination. If an entry has changed since it was
read, the write fails and is repeated with the new entry.

With the light chart, meshkit writes entries through Consul's API. With the official chart, its ``ResourceStore``
writes custom resources, because the chart's controller reverts changes through the API or stops syncing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.mesh.consul.config_entries import INTENTIONS, describe

ATTEMPTS = 10
"""The maximum number of attempts to write an entry."""

Change = Callable[[str, Manifest | None], Manifest | None]
"""A function that gets a name and its entry, or None, and returns the new entry.

To keep the entry, the function returns the same object. To delete the entry, it returns None.
"""


def rewrite(
    entries: ConfigEntryStore, change: Change, names: Iterable[str] | None = None, *, kind: str = INTENTIONS
) -> bool:
    """Change the entries with the given names, or all entries of a kind. Wait until the changes apply in the primary.

    Return whether anything was written.
    """
    pending = None if names is None else tuple(names)
    changed = False
    for _ in range(ATTEMPTS):
        conflicts, written = _attempt(entries, kind, change, pending)
        changed = changed or written
        if not conflicts:
            entries.wait_until_applied()
            return changed
        pending = conflicts
    raise MeshkitError(
        f"can't write to Consul: another program keeps changing {describe(kind, ', '.join(pending or ()))}",
        hint="stop that program, then run the command again",
    )


def would_rewrite(entries: ConfigEntryStore, change: Change, name: str, *, kind: str = INTENTIONS) -> bool:
    """Return whether ``rewrite`` would change an entry now. Write nothing."""
    held = entries.read(kind).get(name)
    before = held.entry if held else None
    return change(name, before) is not before


def _attempt(
    entries: ConfigEntryStore, kind: str, change: Change, pending: tuple[str, ...] | None
) -> tuple[tuple[str, ...], bool]:
    """Read and change the entries once. Return the names of entries with conflicts, and whether any was written."""
    found = entries.read(kind)
    conflicts = []
    written = False
    names = tuple(found) if pending is None else pending
    for name in names:
        held = found.get(name)
        before = held.entry if held else None
        after = change(name, before)
        if after is before:
            continue
        if _store(entries, held, after):
            written = True
        else:
            conflicts.append(name)
    return tuple(conflicts), written


def _store(entries: ConfigEntryStore, held: StoredEntry | None, after: Manifest | None) -> bool:
    """Write an entry, or delete it if ``after`` is None. Return False after a conflict."""
    if after is not None:
        return entries.write(held, after)
    return held is None or entries.delete(held)


@dataclass(frozen=True)
class StoredEntry:
    """A config entry as it was read, with its custom resource if there is one."""

    entry: Manifest
    resource: Manifest | None = None


class ConfigEntryStore:
    """Reads and writes config entries in the primary datacenter through Consul's API."""

    def __init__(self, consul: Consul) -> None:
        self._consul = consul

    def read(self, kind: str) -> Mapping[str, StoredEntry]:
        """Return the entries of a kind by name."""
        return {entry["Name"]: StoredEntry(entry) for entry in self._consul.config_entries(kind)}

    def write(self, before: StoredEntry | None, after: Manifest) -> bool:
        """Create or replace an entry. ``before`` is the entry as it was read, or None.

        Return False if the entry has changed since, so that it must be read again.
        """
        return self._consul.write_config_entry(after, cas=before.entry["ModifyIndex"] if before else 0)

    def delete(self, before: StoredEntry) -> bool:
        """Delete an entry. Return False if the entry was changed or deleted since it was read."""
        entry = before.entry
        return self._consul.delete_config_entry(entry["Kind"], entry["Name"], cas=entry["ModifyIndex"])

    def wait_until_applied(self) -> None:
        """Wait until Consul has applied all writes. Raise MeshkitError if a write can't be applied."""
        # Consul applies writes through its API at once.
