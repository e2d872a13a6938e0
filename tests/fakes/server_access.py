"""Find out which ports of Consul's servers a pod reaches, with the evaluation of NetworkPolicies that trace uses."""

from meshkit.diagnosis.trace.plain.network_policies import Flow, Party, decide
from meshkit.mesh.federation import server_policy

PORTS = (8300, 8301, 8302, 8501, 8502, 8503, 8600)
DNS = {8600}
SERVER = {"app": "consul", "component": "server"}


def create_party(address, namespace, labels):
    pod = {"metadata": {"name": "pod", "namespace": namespace, "labels": dict(labels)}, "spec": {"containers": []}}
    return Party(address, pod, {"kubernetes.io/metadata.name": namespace})


def find_open_ports(policy, namespace, labels=()):
    client = create_party("10.0.0.1", namespace, labels)
    server = create_party("10.0.0.2", "consul", SERVER)
    return {port for port in PORTS if decide([policy], Flow(client, server, port), "ingress").is_allowed}


def read_policy(world, name):
    return world.clusters[name].get(server_policy.get_ref(world.federation.primary))
