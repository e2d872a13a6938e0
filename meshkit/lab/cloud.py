"""Assign addresses to LoadBalancer Services and create volumes, as a cloud provider does.

Each cluster has its own process that runs this module. The process stores no state, so it can restart at any time.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from meshkit.base.kubernetes import ZONE_LABEL, Manifest, load_balancer_address
from meshkit.lab import cluster_registry, isolation, lab_addons, lab_api
from meshkit.lab.topology import Cluster

NODE_PORTS = frozenset({("TCP", lab_api.PORT), ("TCP", 10250)})
"""Ports of the API server and the kubelet. LoadBalancer Services with one of these ports get no address."""

SELECTED_NODE = "volume.kubernetes.io/selected-node"

log = logging.getLogger("cloud")


def main(arguments: Sequence[str]) -> None:
    """Run the controllers for Services and volumes. ``arguments`` contains the cluster's name."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", stream=sys.stdout)
    cluster = cluster_registry.find(arguments[0])
    controllers = (
        ("/api/v1/services", assign_addresses),
        ("/api/v1/persistentvolumeclaims", create_volumes),
        ("/api/v1/persistentvolumes", delete_released_volumes),
    )
    for path, work in controllers:
        threading.Thread(target=lab_api.follow, args=(cluster, path, partial(work, cluster))).start()


def assign_addresses(cluster: Cluster, services: Sequence[Manifest]) -> None:
    """Assign the cluster's address to LoadBalancer Services. Skip Services whose ports another Service uses."""
    used = set(NODE_PORTS)
    balancers = [s for s in services if s["spec"].get("type") == "LoadBalancer"]
    for service in sorted(balancers, key=lambda s: (not load_balancer_address(s), s["metadata"]["creationTimestamp"])):
        name = service["metadata"]["name"]
        namespace = service["metadata"]["namespace"]
        ports = {(p.get("protocol", "TCP"), p["port"]) for p in service["spec"]["ports"]}
        if ports & used:
            log.info("Service %s/%s gets no address, because one of its ports is in use", namespace, name)
            continue
        used |= ports
        if not load_balancer_address(service):
            status = {"status": {"loadBalancer": {"ingress": [{"ip": cluster.address}]}}}
            lab_api.request(cluster, "PATCH", f"/api/v1/namespaces/{namespace}/services/{name}/status", status)
            log.info("Service %s/%s got the address %s", namespace, name, cluster.address)


def create_volumes(cluster: Cluster, claims: Sequence[Manifest]) -> None:
    """Create a volume for each PersistentVolumeClaim without a volume, in the zone of its first pod."""
    for claim in _active(claims):
        node = claim["metadata"].get("annotations", {}).get(SELECTED_NODE)
        if not claim["spec"].get("volumeName") and (node or not cluster.has_zones):
            name = f"pvc-{claim['metadata']['uid']}"
            folder = _volumes(cluster) / name
            folder.mkdir(parents=True, exist_ok=True)
            # All users can write, because hostPath volumes ignore fsGroup and Consul runs as user 100.
            folder.chmod(0o777)
            volume = _volume(name, folder, claim)
            if cluster.has_zones:
                volume["spec"]["nodeAffinity"] = _create_zone_affinity(cluster, node)
            lab_api.apply(cluster, volume)
            log.info("created volume %s", name)


def delete_released_volumes(cluster: Cluster, volumes: Sequence[Manifest]) -> None:
    """Delete each volume and its data after the volume's PersistentVolumeClaim was deleted."""
    for volume in _active(volumes):
        if volume.get("status", {}).get("phase") == "Released":
            name = volume["metadata"]["name"]
            isolation.delete_folder(_volumes(cluster) / name)
            lab_api.request(cluster, "DELETE", f"/api/v1/persistentvolumes/{name}")
            log.info("deleted volume %s", name)


def _active(items: Sequence[Manifest]) -> Iterator[Manifest]:
    """Yield the volumes or claims of the lab's storage class that are not being deleted."""
    for item in items:
        if (
            item["spec"].get("storageClassName") == lab_addons.STORAGE_CLASS
            and "deletionTimestamp" not in item["metadata"]
        ):
            yield item


def _volume(name: str, folder: Path, claim: Manifest) -> Manifest:
    meta = claim["metadata"]
    reference = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "namespace": meta["namespace"],
        "name": meta["name"],
        "uid": meta["uid"],
    }
    spec = {
        "capacity": {"storage": claim["spec"]["resources"]["requests"]["storage"]},
        "accessModes": claim["spec"]["accessModes"],
        "storageClassName": lab_addons.STORAGE_CLASS,
        # The controller manager can only delete host paths in /tmp. delete_released_volumes() deletes these.
        "persistentVolumeReclaimPolicy": "Retain",
        "hostPath": {"path": str(folder)},
        "claimRef": reference,
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


def _create_zone_affinity(cluster: Cluster, node: str) -> Manifest:
    zone = lab_api.request(cluster, "GET", f"/api/v1/nodes/{node}")["metadata"]["labels"].get(ZONE_LABEL, "")
    expression = {"key": ZONE_LABEL, "operator": "In", "values": [zone]}
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}


def _volumes(cluster: Cluster) -> Path:
    return cluster.folder / "volumes"


if __name__ == "__main__":
    main(sys.argv[1:])
