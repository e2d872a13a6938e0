"""Install the application of scripts/bench-nodes, find its pods' nodes, and send requests on all its routes."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from bench import exposure, plain_app, sidecars
from bench.exposure import NAMESPACE, Bench
from bench.plain_app import CLIENT, PORT, SERVER
from bench.pooled_traffic import Request, Route
from bench.traffic import Pod
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.lab import cluster_registry
from meshkit.lab.topology import Node

HTTP = "bench"
TCP = "bench-tcp"
EVERYWHERE = "bench-both"
"""The only exposure with a second datacenter. In the others, failover would hide the loss of a node."""

LEAD_S = 1.0
"""The time before an event, so that the requests in flight count."""

Traffic = dict[str, list[Request]]
"""The requests of each route."""


@dataclass(frozen=True)
class App:
    """Clients and servers on all nodes of two clusters. ``balancers`` has each datacenter's plain load balancer."""

    bench: Bench
    balancers: dict[str, str]

    def find_nodes(self, dc: Datacenter, selector: str, namespace: str = NAMESPACE) -> list[Node]:
        """Return the nodes that run pods with a label."""
        pods = json.loads(self.bench.kubectl(dc, "get", "pods", "-n", namespace, "-l", selector, "-o", "json"))["items"]
        names = {pod["spec"].get("nodeName") for pod in pods if not pod["metadata"].get("deletionTimestamp")}
        return [node for node in list_nodes(dc) if node.name in names]

    @contextmanager
    def send(self, affected: Datacenter, lost: Collection[Node] = ()) -> Iterator[Traffic]:
        """Send requests on all routes until the context exits. The plain ones go to the ``affected`` cluster."""
        bench = self.bench
        caller = _choose_client(bench.here, lost)
        outsider = _choose_client(bench.there if affected == bench.here else bench.here, lost)
        plain = f"{self.balancers[affected.name]}:{PORT}"
        routes = {
            "expose, kept": Route(caller, f"{HTTP}:{PORT}"),
            "plain, kept": Route(outsider, plain),
            "expose, new": Route(caller, f"{TCP}:{PORT}", keeps_connections=False),
            "plain, new": Route(outsider, plain, keeps_connections=False),
        }
        with ExitStack() as stack, ThreadPoolExecutor(len(routes)) as pool:
            senders = [route.send(bench.rate, "*") for route in routes.values()]
            traffic = dict(zip(routes, pool.map(stack.enter_context, senders), strict=True))
            time.sleep(LEAD_S)
            yield traffic


def list_nodes(dc: Datacenter) -> tuple[Node, ...]:
    """Return the nodes of a datacenter's lab cluster."""
    return cluster_registry.find(dc.context).nodes


@contextmanager
def install(bench: Bench) -> Iterator[App]:
    """Run and expose the application until the context exits."""
    both = (bench.here, bench.there)
    with bench.connect() as (caller, context):
        exposure.delete_exposures(caller, context)  # of a killed run
        for dc in both:
            sidecars.create_namespace(context, NAMESPACE, dc)
    try:
        with bench.connect() as (_, context):
            balancers = {dc.name: _apply(context.kube[dc.name], dc) for dc in both}
        for dc in both:
            bench.kubectl(
                dc, "wait", "deploy", "--all", "--for=condition=Available", f"--timeout={exposure.TIMEOUT_S}s"
            )
        local, remote = bench.get_sources(SERVER)
        for name, sources in ((HTTP, [remote]), (TCP, [f"{remote}-tcp"]), (EVERYWHERE, [local, remote])):
            bench.meshkit("expose", *sources, "--to", bench.here.name, "--as", name)
        yield App(bench, balancers)
    finally:
        with bench.connect() as (caller, context):
            exposure.delete_exposures(caller, context)
            for dc in both:
                sidecars.delete_namespace(context, NAMESPACE, dc)


def _apply(kube: Kube, dc: Datacenter) -> str:
    """Create a cluster's objects, and return the address of its plain load balancer."""
    nodes = list_nodes(dc)
    for node in nodes:
        client = plain_app.create_client() | {"name": f"{CLIENT}-{node.number}"}
        deployment = plain_app.create_deployment(NAMESPACE, client, nodeName=node.name)
        deployment["spec"]["template"]["metadata"]["labels"]["role"] = CLIENT
        kube.apply(deployment)
    kube.apply(_create_servers(dc, len(nodes)))
    spec = {"maxUnavailable": 1, "selector": {"matchLabels": {"app": SERVER}}}
    metadata = {"name": SERVER, "namespace": NAMESPACE}
    kube.apply({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec})
    kube.apply(plain_app.create_service(NAMESPACE, SERVER))
    exposure.create_address(kube, f"{SERVER}-tcp", SERVER, [{"port": PORT, "appProtocol": "tcp"}])
    return exposure.create_address(kube, "direct", SERVER, [{"port": PORT}], "LoadBalancer")


def _create_servers(dc: Datacenter, replicas: int) -> Manifest:
    """Return a server for each node. Before it ends, it leaves its Services and asks its clients to reconnect."""
    container = plain_app.create_server(dc.name, max_connection_s=2)
    container["lifecycle"] = {"preStop": {"sleep": {"seconds": 8}}}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "labelSelector": {"matchLabels": {"app": SERVER}},
    }
    found = plain_app.create_deployment(
        NAMESPACE, container, topologySpreadConstraints=[spread], terminationGracePeriodSeconds=10
    )
    found["spec"]["replicas"] = replicas
    return found


def _choose_client(dc: Datacenter, lost: Collection[Node]) -> Pod:
    name = next(f"{CLIENT}-{node.number}" for node in list_nodes(dc) if node not in lost)
    return Pod(dc, NAMESPACE, name, name)
