"""Bring a cluster's imports and the conditions of its exports up to date. A refused object affects only its Service."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, find_difference, get_labels, get_name, get_value
from meshkit.base.pod.log import StatusError
from meshkit.services.exports.pod import import_objects
from meshkit.services.exports.pod.inventory import WATCHES, Inventory, get_full_name
from meshkit.services.exports.pod.merge import MergedService
from meshkit.services.exports.pod.writes import Writer
from meshkit.services.expose.planning.objects import is_own_service
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL

FOREIGN = "meshkit did not create the ServiceImport with this name; remove it, and any other controller of this API"
REPLACED = "Service {} was replaced or changed; delete it, so that the controller can re-create it"

MAX_WRITES = 40
"""The writes after which a namespace's imports, its conditions, or all deletions wait for the next pass."""

Key = tuple[str, str]
"""An object's kind and full name."""


@dataclass(frozen=True)
class Attempt:
    """The last try to write an import. ``verified`` has its objects if they needed no write."""

    merged: MergedService
    number: int
    failure: str
    verified: Mapping[Key, Manifest]


class Importer:
    """One pass. ``failures`` has the API server's refusals by full name, and ``deferred`` the names that must wait."""

    def __init__(self, writer: Writer, found: Inventory) -> None:
        self._writer = writer
        self._unused = {
            (WATCHES[watch].kind, get_full_name(each)): each
            for watch in ("imports", "import slices", "import services")  # names end before their addresses
            for each in found[watch]
            if IMPORT_LABEL in get_labels(each)
        }
        self._replaced = {key for key, each in self._unused.items() if key[0] == "Service" and not is_own_service(each)}
        for key in self._replaced:
            del self._unused[key]
        self.failures = {
            get_full_name(each): FOREIGN for each in found["imports"] if IMPORT_LABEL not in get_labels(each)
        }
        self.deferred: set[str] = set()

    def write_imports(self, imported: Sequence[MergedService], before: Mapping[str, Attempt]) -> dict[str, Attempt]:
        """Write changed imports first, and then those whose last attempt is oldest. Raise ProgramError."""
        by_name = {each.exposure.full_name: each for each in imported}
        attempts = {name: each for name, each in before.items() if each.merged is by_name.get(name)}
        writes = Counter[str]()
        for name in sorted(by_name, key=lambda each: attempts[each].number if each in attempts else -1):
            merged = by_name[name]
            last = attempts.get(name)
            if last and last.verified and last.verified.items() <= self._unused.items():
                self._claim(last.verified)
                continue
            keys = list(_list_keys(merged))
            existing = self._claim(keys)
            if replaced := self._replaced.intersection(keys):
                self.failures[name] = REPLACED.format(min(replaced)[1])
            if name in self.failures:
                continue
            if writes[merged.exposure.namespace] >= MAX_WRITES:
                self.deferred.add(name)
                self.failures |= {name: last.failure} if last and last.failure else {}
                continue
            start = self._writer.count
            with self._record_failure(name):
                self._write(merged, existing)
            count = self._writer.count - start
            writes[merged.exposure.namespace] += count
            failure = self.failures.get(name, "")
            attempts[name] = Attempt(merged, start, failure, verified={} if count or failure else existing)
        return attempts

    def write_statuses(self, statuses: Iterable[tuple[Manifest, Manifest]]) -> None:
        """Give each ServiceExport its status."""
        writes = Counter[str]()
        for export, status in statuses:
            name = get_full_name(export)
            is_pending = name in self.deferred and name not in self.failures
            if is_pending or not find_difference(status, export.get("status")):
                continue
            namespace = export["metadata"]["namespace"]
            if writes[namespace] >= MAX_WRITES:
                self.deferred.add(name)
                continue
            writes[namespace] += 1
            with self._record_failure(name):
                self._writer.set_status("ServiceExport", export, status)

    def delete_unused(self) -> None:
        """Delete the objects that belong to no import, except those that only wait for a finalizer."""
        deleted = 0
        for (kind, name), found in self._unused.items():
            if deleted >= MAX_WRITES:
                self.deferred.add(name)
            elif "deletionTimestamp" not in found["metadata"]:
                with self._record_failure(name):
                    self._writer.delete(kind, found)
                    deleted += 1

    @contextmanager
    def _record_failure(self, name: str) -> Iterator[None]:
        """Continue after a refusal of the API server, such as one of a quota or an admission policy."""
        try:
            yield
        except StatusError as error:
            self.failures[name] = str(error)

    def _claim(self, keys: Iterable[Key]) -> dict[Key, Manifest]:
        """Return those of the objects that exist, and keep them from deletion."""
        return {key: self._unused.pop(key) for key in keys if key in self._unused}

    def _write(self, merged: MergedService, existing: Mapping[Key, Manifest]) -> None:
        def apply(wanted: Manifest) -> Manifest:
            return self._writer.apply(wanted, existing.get((wanted["kind"], get_full_name(wanted))))

        services = map(apply, import_objects.create_services(merged.exposure))
        addresses = {get_name(each): each["spec"]["clusterIP"] for each in services}
        written = apply(import_objects.create_import(merged, addresses))
        for each in import_objects.create_slices(merged, addresses):
            apply(each)
        status = import_objects.create_import_status(merged)
        if status["clusters"] != get_value(written, "status.clusters"):  # the CRD of mcs-api 0.5.0 prunes the rest
            self._writer.set_status("ServiceImport", written, status)


def _list_keys(merged: MergedService) -> Iterator[Key]:
    services = list(import_objects.create_services(merged.exposure))
    addresses = dict.fromkeys(map(get_name, services), "")
    for each in (*services, *import_objects.create_slices(merged, addresses)):
        yield each["kind"], get_full_name(each)
    yield "ServiceImport", merged.exposure.full_name
