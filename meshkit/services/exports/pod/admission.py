"""Decide which of a cluster's ServiceExports the other clusters get, and which of theirs it stores.

All exports must fit into one ConfigMap. Published entries keep their room, so a new or growing export fails alone.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from meshkit.base.pod.log import log_bug
from meshkit.services.exports.pod.documents import Entries, Entry
from meshkit.services.exports.pod.entries import RefusedError, create_entry, find_pods, refresh
from meshkit.services.exports.pod.inventory import Inventory, get_full_name
from meshkit.services.exports.pod.memo import Memo
from meshkit.services.expose.planning.sites import ControllerSettings

MAX_BYTES = 950_000
"""Less than the 1 MiB of a ConfigMap, which also has the controllers' own ports and the problems."""

NAMESPACE_BYTES = MAX_BYTES // 3

PORT_BYTES = 520
CLUSTER_BYTES = 50
SWITCH_BYTES = 56
NAME_COPIES = 8
"""What a port takes in the proxies' configuration: keys and numbers, each cluster's identity, and its names."""

CALLER_BYTES = 80
"""What a further caller takes in the NetworkPolicy, without its name. The API server limits that object too."""


@dataclass(frozen=True)
class Admission:
    """A cluster's entries, and the refusals by full name. A refused export may still have its last valid entry."""

    entries: Sequence[Entry]
    refusals: Mapping[str, RefusedError]


def admit(settings: ControllerSettings, found: Inventory, known: Entries, memo: Memo) -> Admission:
    """Return the entries to publish. ``known`` has the published entries of all clusters."""
    here = settings.site.datacenter
    by_age = sorted(found["exports"], key=lambda each: (each["metadata"]["creationTimestamp"], get_full_name(each)))
    exports = {get_full_name(each): each for each in by_age}
    services = {get_full_name(each): each for each in found["services"]}
    entries = {each.full_name: each for each in known.get(here, ()) if each.full_name in exports}
    others = [each for cluster, listed in known.items() if cluster != here for each in listed]
    room = _Room(settings.clusters, [*entries.values(), *others], memo)
    refusals = {}
    for name, export in exports.items():
        try:
            service = services.get(name)
            entry = memo.call(name, create_entry, settings, export, service, *find_pods(service, found))
            room.take(entry, before=entries.get(name))
            entries[name] = entry
        except RefusedError as error:
            refusals[name] = error
            if error.ends_export:
                entries.pop(name, None)
            elif name in entries:
                entries[name] = refresh(settings, entries[name], export, services[name], found)
        except Exception as error:  # noqa: BLE001 - one export must not stop the others
            log_bug("export", error)
            refusals[name] = RefusedError("Failed", "meshkit has a bug; ask the operator for the controller's log")
    return Admission([entries[name] for name in sorted(entries)], refusals)


def fit(clusters: Sequence[str], stored: Entries, wanted: Entries, memo: Memo) -> tuple[Entries, list[Entry]]:
    """Return the entries to store, and those that must wait for room. These keep their stored version, if any.

    During a partition, each cluster admits exports without knowing those of the others. Together, they may not fit.
    """
    if wanted == stored:
        return wanted, []
    new = _index(wanted)
    kept = {key: each for key, each in _index(stored).items() if key in new}
    sizes = {key: _recall_bytes(each, clusters, memo) for key, each in kept.items()}
    growths = {key: _recall_bytes(each, clusters, memo) - sizes.get(key, 0) for key, each in new.items()}
    free = MAX_BYTES - sum(sizes.values())
    waiting = []
    for key in sorted(new, key=lambda each: growths[each]):
        if growths[key] <= max(free, 0):
            free -= growths[key]
            kept[key] = new[key]
            continue
        waiting.append(new[key])
        if key in kept:
            kept[key] = replace(
                kept[key],
                allowed=[each for each in kept[key].allowed if each in new[key].allowed],
                allowed_ranges=[each for each in kept[key].allowed_ranges if each in new[key].allowed_ranges],
            )
    entries = [kept[key] for key in new if key in kept]
    return {name: [each for each in entries if each.cluster == name] for name in wanted}, waiting


def _index(entries: Entries) -> dict[tuple[str, str], Entry]:
    return {(each.cluster, each.full_name): each for listed in entries.values() for each in listed}


def estimate_bytes(entry: Entry, clusters: Sequence[str]) -> int:
    """Return at least the size that an entry adds to any object. The readiness of members doesn't change it."""
    identities = sum(CLUSTER_BYTES + 2 * len(name) for name in (*clusters, entry.cluster))
    members = [f"{name}.{entry.cluster}." for name in entry.members] or [""]
    for_port = sum(PORT_BYTES + identities + NAME_COPIES * len(each + entry.full_name) for each in members)
    switches = int(entry.keeps_failing_pods) + int(entry.properties.get("sessionAffinity") == "ClientIP")
    for_port += SWITCH_BYTES * switches * len(members)
    routed = for_port * sum(port.protocol == "TCP" for port in entry.ports)
    stored = len(json.dumps(vars(entry) | {"members": {}}, default=vars)) + routed // 3
    admitted = sum(CALLER_BYTES + len(each) for each in (*entry.allowed, *entry.allowed_ranges))
    return max(routed, stored, admitted)


def _recall_bytes(entry: Entry, clusters: Sequence[str], memo: Memo) -> int:
    return memo.call(f"{entry.cluster}/{entry.full_name}", estimate_bytes, entry, clusters)


class _Room:
    def __init__(self, clusters: Sequence[str], entries: Sequence[Entry], memo: Memo) -> None:
        self._clusters = clusters
        self._used = Counter[str]()
        for each in entries:
            self._used[each.namespace] += _recall_bytes(each, clusters, memo)

    def take(self, entry: Entry, before: Entry | None) -> None:
        """Count the growth of an entry, or raise RefusedError."""
        if entry == before:
            return
        growth = estimate_bytes(entry, self._clusters) - (estimate_bytes(before, self._clusters) if before else 0)
        hint = "export fewer ports or pods, or ask the operator for meshkit expose"
        if growth > 0 and self._used[entry.namespace] + growth > NAMESPACE_BYTES:
            text = f"namespace {entry.namespace} would use over a third of the shared proxies' configuration; {hint}"
            raise RefusedError("TooLarge", text)
        if growth > 0 and self._used.total() + growth > MAX_BYTES:
            raise RefusedError("TooLarge", f"the shared proxies' configuration is full; {hint}")
        self._used[entry.namespace] += growth
