"""Create the objects through which pods find an imported Service."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from meshkit.base.kubernetes import MANAGED, Manifest
from meshkit.base.model.exposure import SHARED_NAMESPACE, SharedExposure
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.services.exports.pod.documents import Entry, Port
from meshkit.services.exports.pod.merge import MergedService, match_ports
from meshkit.services.expose.planning import objects
from meshkit.services.expose.planning.sites import create_digest
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL

OWN = {IMPORT_LABEL: "true"}
DIGEST = "meshkit.dev/digest"
"""An annotation that reveals removed fields, because a comparison ignores fields that only the stored object has."""

Addresses = Mapping[str, str]
"""The cluster IPs of the Services that select the proxies, by name."""


def create_services(exposure: SharedExposure) -> Iterator[Manifest]:
    """Yield the Service that selects the proxies, or one for each member. The proxies listen only on IPv4."""
    for each in exposure.split() if exposure.headless else (exposure,):
        service = objects.create_import(each, SHARED_NAMESPACE)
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


def create_import_status(merged: MergedService) -> Manifest:
    """Return the status of the ServiceImport."""
    return {"clusters": [{"cluster": name} for name in merged.exposure.datacenters], "endpointSliceObjects": "Present"}


def create_slices(merged: MergedService, addresses: Addresses) -> Iterator[Manifest]:
    """Yield an EndpointSlice for each serving cluster. It lacks the label with which local Services would use it."""
    exposure = merged.exposure
    for entry in (each for each in merged.entries if each.cluster in exposure.datacenters):
        labels = {
            "multicluster.kubernetes.io/service-name": entry.name,
            "multicluster.kubernetes.io/source-cluster": entry.cluster,
            "endpointslice.kubernetes.io/managed-by": "meshkit.dev",
        }
        carried = match_ports(entry, merged.ports)
        found = _create(
            "EndpointSlice",
            f"meshkit.{entry.name}.{entry.cluster}",
            entry.namespace,
            labels,
            addressType="IPv4",
            ports=[
                _describe_port(port, own.target or own.port) for port, own in carried.items() if port.protocol == "TCP"
            ],
            endpoints=list(_list_endpoints(exposure, entry, addresses)),
        )
        found["metadata"]["annotations"] = {DIGEST: create_digest(found)}
        yield found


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
