"""Write a cluster's imports and the conditions of its exports. Nothing is written that is already up to date.

Pods find an imported Service through a Service that selects the proxies, a ServiceImport, and an EndpointSlice for each
serving cluster. Members whose pods have other port numbers get further slices.

No team may delay the others. So a refused object affects only its Service, a namespace gets a limited number of writes
in each pass, and a namespace whose writes time out is left alone for a while.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from meshkit.base.kubernetes import MANAGED, Manifest, find_difference, get_labels, get_name, get_value
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE, SharedExposure
from meshkit.base.pod.log import StatusError, log_event
from meshkit.base.pod.pod_kubernetes import APPLY, ApiClient, ignore_absence
from meshkit.clusters.backends.kube_paths import KINDS, build_path
from meshkit.services.exports.pod.export_documents import Entry, Port
from meshkit.services.exports.pod.export_entries import MergedService, match_ports
from meshkit.services.exports.pod.watched_objects import WATCHES, Inventory, get_full_name
from meshkit.services.expose.planning import exposure_objects
from meshkit.services.expose.planning.exposure_objects import is_current, is_own_service
from meshkit.services.expose.planning.site_configs import create_digest
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL

OPTIONS = f"fieldManager={CONTROLLER}&timeout=4s"
"""With this timeout, the API server reports a hanging webhook before the client gives up."""

STALL_S = 15.0
"""The time without writes to a team's namespace after a server error, so that its timeouts don't delay other teams."""


class Writer:
    """The controller's requests. Each one may raise ProgramError."""

    def __init__(self, api: ApiClient) -> None:
        self.count = 0
        """The number of writes that were sent."""
        self._api = api
        self._stalled: dict[str, tuple[float, str]] = {}

    def read(self, kind: str, name: str) -> Manifest | None:
        """Return an object of the controller's namespace, if it exists."""
        return self._api.find(build_path(kind, SHARED_NAMESPACE, name))

    def apply(self, wanted: Manifest, found: Manifest | None) -> Manifest:
        """Return the up-to-date object. If ``found`` has a resourceVersion, fail if the object has changed since."""
        if found and is_current(wanted, found):
            return found
        if found and (version := found["metadata"].get("resourceVersion")):
            wanted = wanted | {"metadata": wanted["metadata"] | {"resourceVersion": version}}
        path = _get_path(wanted["kind"], wanted)
        with self._pause_after_errors(wanted):
            written = self._api.request("PATCH", f"{path}?{OPTIONS}&force=true", wanted, patch=APPLY)
        log_event("updated" if found else "created", path=path)
        return written

    def set_status(self, kind: str, found: Manifest, status: Manifest) -> None:
        """Replace the status of an object, unless it was deleted."""
        if find_difference(status, found.get("status")):
            with ignore_absence(), self._pause_after_errors(found):
                self._api.request("PATCH", f"{_get_path(kind, found)}/status?{OPTIONS}", {"status": status})

    def delete(self, kind: str, found: Manifest) -> None:
        """Delete an object, if it still exists."""
        path = _get_path(kind, found)
        with ignore_absence(), self._pause_after_errors(found):
            self._api.request("DELETE", f"{path}?{OPTIONS}")
            log_event("deleted", path=path)

    @contextmanager
    def _pause_after_errors(self, written: Manifest) -> Iterator[None]:
        namespace = written["metadata"]["namespace"]
        until, text = self._stalled.get(namespace, (0.0, ""))
        if time.monotonic() < until:
            raise StatusError(text, HTTPStatus.SERVICE_UNAVAILABLE)
        self.count += 1
        try:
            yield
        except StatusError as error:
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR and namespace != SHARED_NAMESPACE:
                self._stalled[namespace] = (time.monotonic() + STALL_S, str(error))
            raise


def _get_path(kind: str, found: Manifest) -> str:
    return build_path(kind, found["metadata"]["namespace"], found["metadata"]["name"])


OWN = {IMPORT_LABEL: "true"}
DIGEST = "meshkit.dev/digest"
"""An annotation that reveals removed fields, because a comparison ignores fields that only the stored object has."""

Addresses = Mapping[str, str]
"""The cluster IPs of the Services that select the proxies, by name."""


def create_services(exposure: SharedExposure) -> Iterator[Manifest]:
    """Yield the Service that selects the proxies, or one for each member. The proxies listen only on IPv4."""
    for each in exposure.split() if exposure.headless else (exposure,):
        service = exposure_objects.create_import(each, SHARED_NAMESPACE)
        service["metadata"]["labels"] |= OWN
        service["spec"]["ipFamilies"] = ["IPv4"]
        yield service


def create_import(merged: MergedService, addresses: Addresses) -> Manifest:
    """Return the ServiceImport."""
    oldest = merged.entries[0]
    spec = {
        "type": oldest.type,
        "ports": [_describe_port(port, port.port) for port in merged.ports],
        "ips": [] if merged.exposure.headless else [addresses[merged.exposure.import_name]],
        "ipFamilies": ["IPv4"],
        **oldest.properties,
    }
    found = _create("ServiceImport", oldest.name, oldest.namespace, oldest.labels, spec=spec)
    found["metadata"]["annotations"] = {**oldest.annotations, DIGEST: create_digest([found, oldest.annotations])}
    return found


def _create_import_status(merged: MergedService) -> Manifest:
    """Return the status of the ServiceImport."""
    return {"clusters": [{"cluster": name} for name in merged.exposure.datacenters], "endpointSliceObjects": "Present"}


def _create_slices(merged: MergedService, addresses: Addresses) -> Iterator[Manifest]:
    """Yield each serving cluster's EndpointSlices. They lack the label with which local Services would use them."""
    exposure = merged.exposure
    for entry in (each for each in merged.entries if each.cluster in exposure.datacenters):
        labels = {
            "multicluster.kubernetes.io/service-name": entry.name,
            "multicluster.kubernetes.io/source-cluster": entry.cluster,
            "endpointslice.kubernetes.io/managed-by": "meshkit.dev",
        }
        carried = {port: own for port, own in match_ports(entry, merged.ports).items() if port.protocol == "TCP"}
        for name, endpoints in _group_endpoints(entry, _list_endpoints(exposure, entry, addresses)).items():
            hostname = endpoints[0].get("hostname", "") if endpoints else ""
            ports = [_describe_port(port, entry.get_target(hostname, own) or own.port) for port, own in carried.items()]
            found = _create(
                "EndpointSlice", name, entry.namespace, labels, addressType="IPv4", ports=ports, endpoints=endpoints
            )
            found["metadata"]["annotations"] = {DIGEST: create_digest(found)}
            yield found


def _group_endpoints(entry: Entry, endpoints: Iterable[Manifest]) -> dict[str, list[Manifest]]:
    """Return the endpoints by the names of their slices, because all endpoints of a slice have the same ports.

    The usual slice comes last, so that a running member joins another one before it leaves, and stays in DNS.
    """
    usual = f"meshkit.{entry.name}.{entry.cluster}"
    groups: dict[str, list[Manifest]] = {}
    for each in endpoints:
        numbers = entry.member_ports.get(each.get("hostname", ""))
        groups.setdefault(f"{usual}.{create_digest(numbers)}" if numbers else usual, []).append(each)
    return {name: groups[name] for name in sorted(groups, reverse=True)} or {usual: []}


def _list_endpoints(exposure: SharedExposure, entry: Entry, addresses: Addresses) -> Iterator[Manifest]:
    if not exposure.headless:
        yield {"addresses": [addresses[exposure.import_name]], "conditions": {"ready": True}}
        return
    for member in (each for each in exposure.split() if entry.cluster in each.datacenters):
        yield {
            "addresses": [addresses[member.import_name]],
            "hostname": member.pod_hostname,
            "conditions": {"ready": entry.members[member.pod_hostname]},
        }


def _describe_port(port: Port, number: int) -> Manifest:
    optional = {"appProtocol": port.app_protocol} if port.app_protocol else {}
    return {"name": port.name, "port": number, "protocol": port.protocol, **optional}


def _create(kind: str, name: str, namespace: str, labels: Mapping[str, str], **body: Any) -> Manifest:
    metadata = {"name": name, "namespace": namespace, "labels": {**labels, **MANAGED, **OWN}}
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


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

        services = map(apply, create_services(merged.exposure))
        addresses = {get_name(each): each["spec"]["clusterIP"] for each in services}
        written = apply(create_import(merged, addresses))
        for each in _create_slices(merged, addresses):
            apply(each)
        status = _create_import_status(merged)
        if status["clusters"] != get_value(written, "status.clusters"):  # the CRD of mcs-api 0.5.0 prunes the rest
            self._writer.set_status("ServiceImport", written, status)


def _list_keys(merged: MergedService) -> Iterator[Key]:
    services = list(create_services(merged.exposure))
    addresses = dict.fromkeys(map(get_name, services), "")
    for each in (*services, *_create_slices(merged, addresses)):
        yield each["kind"], get_full_name(each)
    yield "ServiceImport", merged.exposure.full_name
