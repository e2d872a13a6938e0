"""Change the CoreDNS of a cluster."""

from __future__ import annotations

import json

from tracing.world import World


def read_corefile(world: World, datacenter: str) -> str:
    """Return a cluster's Corefile."""
    return str(world.lab.get(datacenter, "-n", "kube-system", "configmap", "coredns")["data"]["Corefile"])


def write_corefile(world: World, datacenter: str, corefile: str) -> None:
    """Write the Corefile and restart CoreDNS, because the kubelet updates files only each minute."""
    where = (datacenter, "-n", "kube-system")
    body = json.dumps({"data": {"Corefile": corefile}})
    world.lab.kubectl(*where, "patch", "configmap", "coredns", "--type=merge", "-p", body)
    scale(world, datacenter, 0)
    scale(world, datacenter, 1)


def scale(world: World, datacenter: str, replicas: int) -> None:
    """Scale CoreDNS and wait until its pods are deleted or ready."""
    where = (datacenter, "-n", "kube-system")
    world.lab.kubectl(*where, "scale", "deployment", "coredns", f"--replicas={replicas}")
    if replicas:
        world.lab.kubectl(*where, "rollout", "status", "deployment", "coredns", "--timeout=60s")
    else:
        world.wait_for(lambda: not world.pods(datacenter, "k8s-app=kube-dns", "kube-system"), "no CoreDNS")
