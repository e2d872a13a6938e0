"""Bring the objects of a cluster's imports up to date. A refused object affects only its import."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from meshkit.exports.controller import import_objects
from meshkit.exports.controller.inventory import WATCHES, Inventory, get_full_name
from meshkit.exports.controller.merge import MergedService
from meshkit.exports.controller.writes import Writer
from meshkit.expose.pod.names import IMPORT_LABEL
from meshkit.kubernetes import Manifest, get_labels, get_name
from meshkit.pods.inside.errors import StatusError

FOREIGN = "meshkit did not create the ServiceImport with this name; remove it, and any other controller of this API"


class Importer:
    """One pass over the imports. ``failures`` has the API server's refusals by full name."""

    def __init__(self, writer: Writer, found: Inventory) -> None:
        self._writer = writer
        self._unused = {
            (WATCHES[watch].kind, get_full_name(each)): each
            for watch in ("imports", "import slices", "import services")  # names end before their addresses
            for each in found[watch]
            if IMPORT_LABEL in get_labels(each)
        }
        self.failures = {
            get_full_name(each): FOREIGN for each in found["imports"] if IMPORT_LABEL not in get_labels(each)
        }

    def run(self, imported: Sequence[MergedService]) -> None:
        """Write the objects of these imports, and delete all others. Raise ProgramError without an API server."""
        for merged in imported:
            name = merged.exposure.full_name
            if name not in self.failures:
                with self.record_failure(name):
                    self._write(merged)
            if name in self.failures:
                self._keep(merged)
        for (kind, name), found in self._unused.items():
            with self.record_failure(name):
                self._writer.delete(kind, found)

    @contextmanager
    def record_failure(self, name: str) -> Iterator[None]:
        """Continue after a refusal of the API server, such as one of a quota or an admission policy."""
        try:
            yield
        except StatusError as error:
            self.failures[name] = str(error)

    def _write(self, merged: MergedService) -> None:
        services = map(self._apply, import_objects.create_services(merged.exposure))
        addresses = {get_name(each): each["spec"]["clusterIP"] for each in services}
        written = self._apply(import_objects.create_import(merged, addresses))
        for each in import_objects.create_slices(merged, addresses):
            self._apply(each)
        self._writer.set_status("ServiceImport", written, import_objects.create_import_status(merged))

    def _keep(self, merged: MergedService) -> None:
        """Keep the objects of an import that could not be written completely."""
        services = list(import_objects.create_services(merged.exposure))
        addresses = dict.fromkeys(map(get_name, services), "")
        for each in (*services, *import_objects.create_slices(merged, addresses)):
            self._unused.pop((each["kind"], get_full_name(each)), None)
        self._unused.pop(("ServiceImport", merged.exposure.full_name), None)

    def _apply(self, wanted: Manifest) -> Manifest:
        return self._writer.apply(wanted, self._unused.pop((wanted["kind"], get_full_name(wanted)), None))
