"""Create the objects from which a calling cluster's DNS server answers for the members of a headless Service."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import Exposure
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.services.expose.planning.objects import create_object, is_own, is_own_service
from meshkit.services.expose.planning.services import is_headless


def list_refs(dc: Datacenter, namespace: str, hostname: str) -> list[Ref]:
    """Return the objects for one headless Service. GKE's kube-dns reads only Endpoints (kubernetes/dns#504)."""
    endpoints = [Ref("Endpoints", hostname, namespace)] if dc.platform == "gke" else []
    return [Ref("EndpointSlice", f"meshkit-{hostname}", namespace), *endpoints]


def find_refs(dc: Datacenter, namespace: str, services: Mapping[str, Manifest]) -> list[Ref]:
    """Return the objects for the imported headless Services among these. Delete them before their Services."""
    imported = {name: each for name, each in services.items() if is_headless(each) and is_own(each)}
    return [
        ref
        for name, each in imported.items()
        for ref in list_refs(dc, namespace, name)
        if ref.name != name or is_own_service(each)  # a Service that the user has taken back needs its Endpoints
    ]


def get_addresses(exposure: Exposure, services: Mapping[str, Manifest]) -> dict[str, str]:
    """Return the cluster IP of each member whose Service exists."""
    found = {each.member: get_value(services.get(each.import_name), "spec.clusterIP") for each in exposure.split()}
    return {name: address for name, address in found.items() if address}


def read(kube: Kube, dc: Datacenter, namespace: str, exposure: Exposure) -> dict[str, str]:
    """Return the address that the EndpointSlice has for each member."""
    found = kube.get(list_refs(dc, namespace, exposure.hostname)[0]) or {}
    return {each.get("hostname", ""): each["addresses"][0] for each in found.get("endpoints") or ()}


def create(dc: Datacenter, namespace: str, exposure: Exposure, services: Mapping[str, Manifest]) -> Iterator[Manifest]:
    """Yield the objects that pair the members' hostnames with the cluster IPs of their Services.

    The headless Service owns them. Otherwise, they would add their addresses to a later Service with its name.
    """
    owner = get_value(services.get(exposure.hostname), "metadata.uid")
    addresses = get_addresses(exposure, services)
    ports = [{"name": port.name, "port": port.port} for port in exposure.ports]
    for ref in list_refs(dc, namespace, exposure.hostname):
        if ref.kind == "Endpoints":
            listed = [{"ip": address, "hostname": name} for name, address in addresses.items()]
            subsets = [{"addresses": listed, "ports": ports}] if listed else []
            found = create_object(ref.kind, ref.name, namespace, subsets=subsets)
            labels = {"endpointslice.kubernetes.io/skip-mirror": "true"}
        else:
            endpoints = [
                {"addresses": [address], "hostname": name, "conditions": {"ready": True}}
                for name, address in addresses.items()
            ]
            found = create_object(ref.kind, ref.name, namespace, addressType="IPv4", ports=ports, endpoints=endpoints)
            labels = {
                "kubernetes.io/service-name": exposure.hostname,
                "endpointslice.kubernetes.io/managed-by": "meshkit.dev",
            }
        found["metadata"]["labels"] |= labels
        if owner:
            reference = {"apiVersion": "v1", "kind": "Service", "name": exposure.hostname, "uid": owner}
            found["metadata"]["ownerReferences"] = [reference]
        yield found
