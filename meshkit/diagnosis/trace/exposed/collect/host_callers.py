"""Find the nodes from which a workload with ``hostNetwork`` can't reach the proxies.

Such a pod has its node's address, so the proxies' NetworkPolicy doesn't admit it with its namespace. No policy blocks
a pod's own node. So its calls work or hang, depending on the proxy that kube-proxy chooses.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product

from meshkit.base.kubernetes import Manifest, get_value, is_ready
from meshkit.base.model.exposure import Place
from meshkit.diagnosis.trace.common.shared_evidence import list_pods
from meshkit.diagnosis.trace.exposed.collect import namespace_proxies
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.diagnosis.trace.plain.network_policies import Flow, Party, decide, get_stable_labels
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod.proxy_names import SELECTOR


def list_nodes(context: Context, place: Place, template: Manifest) -> list[str]:
    """Return the addresses of the nodes on which a workload runs with ``hostNetwork``."""
    if not get_value(template, "spec.hostNetwork"):
        return []
    pods = [template]
    if get_value(template, "metadata.labels"):
        selector = ",".join(f"{key}={value}" for key, value in get_stable_labels(template).items())
        pods += list_pods(context.kube[place.datacenter], place.namespace, selector)
    return sorted({get_value(pod, "status.hostIP") for pod in pods if get_value(pod, "spec.hostNetwork")} - {None})


def read_nodes(context: Context, place: Place, workload: str) -> list[str]:
    """Return the result of ``list_nodes`` for a workload's name."""
    return list_nodes(context, place, namespace_proxies.read_template(context, place, workload))


def find_denied(context: Context, path: ExposedPath, nodes: Sequence[str]) -> list[str]:
    """Return the addresses that NetworkPolicies keep from a ready proxy on another node."""
    if not nodes:
        return []
    kube = context.kube[path.caller.datacenter]
    policies = kube.list("NetworkPolicy", path.caller.namespace)
    proxies = filter(is_ready, list_pods(kube, path.caller.namespace, SELECTOR))
    flows = (
        Flow(Party(node, is_node=True), Party(pod["status"]["podIP"], pod), path.port.proxy_port)
        for node, pod in product(nodes, proxies)
        if get_value(pod, "status.hostIP") != node
    )
    return sorted({each.client.address for each in flows if decide(policies, each, "ingress").is_allowed is False})
