"""Define the soak's events. Each function causes a fault, and returns when the environment has ended the fault.

No function runs a meshkit command, except ``meshkit lab`` for power and links.
"""

import time
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

from expose.apps import SERVING
from federation.mesh import NAMESPACE, wait_for
from unattended import objects, renewals
from unattended.world import NAMESPACES, SIDES, get_local_route, get_other

from meshkit.base.kubernetes import load_balancer_address
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.lab import lab_network, lab_processes
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, SERVER_SELECTOR
from meshkit.services.expose.pod.proxy_names import SELECTOR as PROXY_SELECTOR

CALM = "calm"
"""The phase whose events restart no pod. So certificates become due, and leaks of memory show."""

ROUGH = "rough"
LAST = "last"
"""The phase whose events need a person."""

POD_S = 120
HEALING_S = 300
SETTLED_S = 360
"""The time for pods, probes and Consul to recover. Consul can ignore another datacenter for about 4 minutes."""

TOKEN_S = 600
"""The lifetime of the pods' tokens for the API server, which a new ServiceAccount makes invalid."""


@dataclass(frozen=True)
class Kind:
    """A kind of event. Requests must return, or ``alert`` must fire, within ``limit_s`` after the fault's end.

    With a limit of 0, no request may fail. With ``spares_local``, no request within a cluster may fail.
    Two events can happen at the same time if they have different subjects. An event without a subject happens alone.
    """

    run: Callable
    phase: str
    limit_s: float
    subject: str = ""
    sides: tuple[str, ...] = SIDES
    spares_local: bool = False
    settled_s: float = SETTLED_S
    alert: str = ""
    repair: str = ""


KINDS = {}


def add(phase, limit_s, **fields):
    def decorate(function):
        KINDS[function.__name__] = Kind(function, phase, limit_s, **fields)
        return function

    return decorate


def kill_pods(world, side, namespace, selector):
    """Delete pods without time to drain, and wait until they are gone."""

    def list_uids():
        return {each["uid"] for each in world.kube[side].list_metadata("Pod", namespace, selector=selector)}

    old = list_uids()
    assert old, f"no pod has the labels {selector}"
    world.kubectl(side, namespace, "delete", "pods", "-l", selector, "--now", "--wait=false")
    wait_for(lambda: old.isdisjoint(list_uids()), f"the end of the pods with the labels {selector}")


@contextmanager
def stopped(world, *names):
    try:
        world.lab.meshkit("lab", "stop", *names)
        yield
    finally:
        world.lab.meshkit("lab", "start", *names)


def recreate_everywhere(world, side, *kinds):
    for namespace in NAMESPACES:
        objects.recreate(world.kube[side], namespace, *kinds)


def move_load_balancer(world, side, random):
    """Give the gateway's load balancer another address, and end the connections to the old one."""
    cluster = world.clusters[side]
    ref = Ref("Service", "meshkit-mesh-gateway", NAMESPACE)
    old = load_balancer_address(world.kube[side].get(ref))
    addresses = [f"10.99.{cluster.index}.{number}" for number in range(10, 100)]
    new = random.choice([each for each in addresses if each != old])
    ingress = [{"ip": new}]
    service = world.kube[side].patch(ref, {"status": {"loadBalancer": {"ingress": ingress}}}, subresource="status")
    rules = (*lab_network.enter(cluster), "nft", "list", "ruleset")
    wait_for(lambda: f"daddr {new} " in lab_processes.run(*rules), "the load balancer's new address")
    for port in service["spec"]["ports"]:
        match = ("--proto", "tcp", "--orig-dst", old, "--orig-port-dst", str(port["port"]))
        lab_processes.run(
            *lab_network.enter(cluster), "conntrack", "--delete", *match, check=False
        )  # fails without matches


# Addresses, links and API servers


@add(CALM, HEALING_S, subject="addresses", sides=("primary",), spares_local=True)
def primary_address_changed(world, side, random):
    move_load_balancer(world, side, random)


@add(CALM, HEALING_S, subject="addresses", sides=("secondary",), spares_local=True)
def secondary_address_changed(world, side, random):
    move_load_balancer(world, side, random)


@add(CALM, POD_S, subject="link", spares_local=True)
def link_cut(world, side, random):
    ends = world.names[side], world.names[get_other(side)]
    try:
        world.lab.meshkit("lab", "cut", *ends, *random.choice([(), ("--one-way",)]))
        time.sleep(random.uniform(10, 45))
    finally:
        world.lab.meshkit("lab", "heal", *ends)


@add(CALM, 0)
def control_plane_down(world, side, random):
    try:
        lab_processes.kill_all(world.names[side])  # the nodes' processes have other names
        time.sleep(random.uniform(10, 30))
    finally:
        world.lab.meshkit("lab", "up", world.names[side])


# Objects


@add(CALM, 0, subject="objects")
def configuration_recreated(world, side, _):
    recreate_everywhere(world, side, "Secret", "ConfigMap")


@add(CALM, 0, subject="objects")
def permissions_recreated(world, side, _):
    recreate_everywhere(world, side, "Role", "RoleBinding", "NetworkPolicy", "PodDisruptionBudget")


@add(CALM, 0, settled_s=TOKEN_S)
def accounts_recreated(world, side, _):
    recreate_everywhere(world, side, "ServiceAccount")


@add(CALM, HEALING_S, subject="addresses", spares_local=True)
def consul_services_recreated(world, side, _):
    objects.recreate(world.kube[side], NAMESPACE, "Service")


@add(CALM, HEALING_S, subject="objects")
def exposure_services_recreated(world, side, _):
    objects.recreate(world.kube[side], SERVING, "Service")


@add(ROUGH, HEALING_S)
def workloads_recreated(world, side, _):
    recreate_everywhere(world, side, "Deployment", "StatefulSet")


# Pods and nodes


@add(ROUGH, HEALING_S, subject="server", spares_local=True)
def server_killed(world, side, _):
    kill_pods(world, side, NAMESPACE, SERVER_SELECTOR)


@add(ROUGH, POD_S, subject="gateway", spares_local=True)
def gateway_killed(world, side, _):
    kill_pods(world, side, NAMESPACE, GATEWAY_SELECTOR)


@add(ROUGH, POD_S, subject="proxies")
def proxies_killed(world, side, _):
    kill_pods(world, side, SERVING, PROXY_SELECTOR)


@add(ROUGH, 0, subject="keeper")
def keeper_and_probe_killed(world, side, _):
    kill_pods(world, side, NAMESPACE, "app in (mesh-keeper, mesh-probe)")


@add(ROUGH, HEALING_S, subject="nodes")
def node_lost(world, side, random):
    with stopped(world, random.choice(world.clusters[side].nodes).name):
        time.sleep(random.uniform(20, 70))


@add(ROUGH, HEALING_S, sides=("secondary",))
def restarts_without_primary(world, side, _):
    with stopped(world, world.names["primary"]):
        kill_pods(world, side, NAMESPACE, SERVER_SELECTOR)
        kill_pods(world, side, SERVING, PROXY_SELECTOR)
        since = time.time()
        route = get_local_route(side)
        what = "local requests without the primary"
        wait_until(lambda: route not in world.calls.list_failing(since), POD_S, what, poll_s=1)


@add(ROUGH, HEALING_S)
def all_nodes_restarted(world, side, random):
    """Stop all nodes. Start one of this side first, and the others in a random order."""
    first = random.choice(world.clusters[side].nodes)
    others = [each for each in world.nodes if each != first]
    random.shuffle(others)
    with stopped(world, *world.lab.names):
        for node in (first, *others):
            time.sleep(random.uniform(0, 15))
            world.lab.meshkit("lab", "start", node.name)


@add(ROUGH, 0, sides=("primary",))
def mesh_ca_replaced(world, _side, _random):
    renewals.replace_mesh_ca(world)


# Volumes


@add(LAST, 2 * HEALING_S, sides=("secondary",), alert="MeshConsulCatalogLost", repair="meshkit federate")
def secondary_volume_lost(world, side, _):
    objects.delete_server_volumes(world.kube[side])


@add(LAST, HEALING_S, sides=("primary",), alert="MeshConsulDataLost", repair="meshkit restore")
def primary_volume_lost(world, side, _):
    objects.delete_server_volumes(world.kube[side])
