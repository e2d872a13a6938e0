"""Inject a fault of the grid into its part. Readiness probes, admin ports and the API servers stay undisturbed."""

import json
import os
import time
from contextlib import ExitStack, contextmanager
from dataclasses import asdict

from partial.packets import Traffic, disturbed
from partial.programs import shop
from partial.scoring import Replicas

from meshkit.base.kubernetes import load_balancer_address
from meshkit.lab import cluster_registry, lab_network
from meshkit.lab.wan.tun_devices import DEVICE
from meshkit.services.expose.pod.proxy_names import IMPORT_PORTS, MESH_PORT, TUNNEL_PORT

GATEWAY_PORT = 8443
PROXY_PORTS = f"{{ {TUNNEL_PORT}, {MESH_PORT}, {IMPORT_PORTS.start}-{IMPORT_PORTS.start + 999} }}"


@contextmanager
def injected(scene, fault):
    """Yield the part's faulty and healthy replicas while the fault acts."""
    pods = scene.list_pods(fault.side, fault.where)
    faulty = [pods[fault.replica % len(pods)]] if pods and fault.how_much == "replica" else pods
    traffic = _find_traffic(scene, fault)
    with ExitStack() as undo:
        if fault.where in ("link", "balancer"):
            cluster = cluster_registry.find(scene.get_cluster(fault.side))
            undo.enter_context(disturbed(lab_network.NAMESPACES / cluster.namespace, traffic, fault))
        else:
            assert pods, f"{fault.cell} has no pods"
        for pod in faulty:
            if _is_behavior(fault):
                undo.enter_context(_misbehaving(pod, fault))
            else:
                # The open file still leads to the pod's namespace after a restart of the container.
                namespace = undo.enter_context((pod.process / "ns/net").open("rb"))
                undo.enter_context(disturbed(f"/proc/{os.getpid()}/fd/{namespace.fileno()}", traffic, fault))
        yield Replicas([pod.name for pod in faulty], [pod.name for pod in pods if pod not in faulty])


def _is_behavior(fault):
    if fault.how_much == "direction":
        return False
    return fault.where == "caller" or (fault.where == "application" and fault.how != "refuses")


@contextmanager
def _misbehaving(pod, fault):
    draft = pod.get_file("draft")
    draft.write_text(json.dumps(asdict(fault) | {"since": time.time()}))
    draft.chmod(0o644)
    file = draft.rename(pod.get_file("fault"))
    try:
        yield
    finally:
        file.unlink()


def _find_traffic(scene, fault):
    if fault.where == "link":
        leaving = f"oifname {DEVICE}"
        arriving = f"iifname {DEVICE}"
        return Traffic(leaving, arriving) if fault.side == "source" else Traffic(arriving, leaving)
    if fault.where == "balancer":
        service = _read_gateway_service(scene, fault.side)
        address = load_balancer_address(service)
        port = service["spec"]["ports"][0]["port"]
        match = f"meta l4proto tcp ct original ip daddr {address} ct original proto-dst {port}"
        return Traffic(f"{match} ct direction original", f"{match} ct direction reply")
    if fault.where == "proxy":
        return _find_proxy_traffic(scene, fault)
    return Traffic.at_ports(GATEWAY_PORT if fault.where == "gateway" else shop.PORT)


def _find_proxy_traffic(scene, fault):
    if fault.how_much == "path":  # only the unencrypted side shows paths
        return Traffic.at_ports(PROXY_PORTS if fault.side == "source" else shop.PORT)
    if (fault.side, fault.how) == ("source", "errors"):  # its TLS fails, so Envoy itself answers with errors
        spec = _read_gateway_service(scene, fault.side)["spec"]
        gateways = f"{{ {spec['clusterIP']} . {spec['ports'][0]['port']}, 0.0.0.0/0 . {GATEWAY_PORT} }}"
        return Traffic(f"ip daddr . tcp dport {gateways}", f"ip saddr . tcp sport {gateways}")
    return Traffic.at_ports(PROXY_PORTS)


def _read_gateway_service(scene, side):
    return scene.lab.get(scene.get_cluster(side), "-n", "consul", "service/meshkit-mesh-gateway")
