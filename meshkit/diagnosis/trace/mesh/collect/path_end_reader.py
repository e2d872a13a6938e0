"""Read one end of a path from its Kubernetes cluster: clock, mesh gateway, pods, sockets, tokens and keys.

Consul knows a service only by its address, so pods are found by their IP addresses. Keys become digests, because
evidence must contain no secret. Pods on lost nodes are left out, so that a trace uses the instances on other nodes.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from time import monotonic

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_condition, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import merge_lost_nodes
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.node_states import count_ready, get_lost_node, list_lost_nodes
from meshkit.diagnosis.trace.common.container_readings import Sockets, parse_sockets
from meshkit.diagnosis.trace.common.shared_evidence import Pod, parse_pod
from meshkit.diagnosis.trace.mesh.collect.path_probes import MAX_INSTANCES
from meshkit.diagnosis.trace.mesh.sidecar_evidence import PathEnd
from meshkit.mesh.consul import consul_names
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SELECTOR, GATEWAY_SERVICE
from meshkit.mesh.federation import mesh_components, node_loss
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs

READ_SOCKETS = ("cat", "/proc/net/tcp", "/proc/net/tcp6")
NO_PROGRAM = ("executable file not found", "executable file `cat` not found")
"""The errors of runc and crun for images without ``cat``, such as the distroless image of consul-dataplane."""

EXEC_TIMEOUT_S = 6.0
"""The timeout in seconds for a command in a pod. On a busy node, starting a command takes seconds."""


def read_cluster(context: Context, dc: Datacenter) -> PathEnd:
    """Return one end of a path with the data from Kubernetes. Data from Consul and Envoy is added later."""
    kube = context.kube[dc.name]
    skew = kube.clock() - context.clock.now()
    public = kube.get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    internal = kube.get(Ref("Service", GATEWAY, dc.namespace))
    deployment = kube.get(Ref("Deployment", GATEWAY, dc.namespace))
    failure = get_condition(deployment or {}, "ReplicaFailure")  # such as a quota or an admission webhook
    lost_nodes = list_lost_nodes(node_loss.list_mesh_pods(context, dc))
    listed = kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR)
    pods = [pod for pod in listed if not pod["metadata"].get("deletionTimestamp")]  # these outlive their Envoy
    reachable = [parse_pod(pod) for pod in pods if not get_lost_node(pod)]
    services = {GATEWAY_SERVICE: public, GATEWAY: internal}
    address = mesh_components.read_gateway_address(kube, dc, public)
    return PathEnd(
        dc.name,
        dc.context,
        dc.namespace,
        dc.primary,
        skew_s=skew.total_seconds(),
        gateway_desired=deployment["spec"].get("replicas", 0) if deployment else 0,
        gateway_ready=count_ready(deployment, pods),
        gateway_pods=tuple(sorted(reachable, key=lambda found: not found.ready)),
        gateway_address=(address, dc.gateway_port) if address else None,
        gateway_service=_get_address(internal),
        gateway_lacks_address=not address,
        gateway_failure=str(failure.get("message", "")) if failure.get("status") == "True" else "",
        mismatched_services=tuple(name for name, found in services.items() if found and _is_mismatched(found, pods)),
        wrong_target_port=_find_wrong_target_port(public, dc.gateway_port, pods),
        lost_nodes=lost_nodes,
        lost_gateways=len(pods) - len(reachable),
        platform=dc.platform,
        is_gateway_internal=dc.gateway_internal,
    )


def _is_mismatched(service: Manifest, pods: Sequence[Manifest]) -> bool:
    """Return whether a Service's selector matches none of the pods."""
    selector = (service["spec"].get("selector") or {}).items()
    labels = [dict(found["metadata"].get("labels") or {}).items() for found in pods]
    return bool(pods) and bool(selector) and not any(selector <= found for found in labels)


def _find_wrong_target_port(service: Manifest | None, port: int, pods: Sequence[Manifest]) -> str:
    """Return the port to which a Service forwards ``port`` if the pods don't declare it, or an empty string."""
    containers = (container for pod in pods for container in pod.get("spec", {}).get("containers", ()))
    declared = [each for container in containers for each in container.get("ports") or ()]
    known = {each.get(key) for each in declared for key in ("name", "containerPort")}
    ports = (service["spec"].get("ports") or ()) if service and declared else ()
    targets = (each.get("targetPort", port) for each in ports if each["port"] == port)
    return next((str(target) for target in targets if target not in known), "")


def _get_address(service: Manifest | None) -> tuple[str, int] | None:
    if service is None:
        return None
    address = str(service["spec"].get("clusterIP") or "").removeprefix("None")
    ports = service["spec"].get("ports") or ()
    return (address, int(ports[0]["port"])) if address and ports else None


def find_pod(kube: Kube, address: str) -> Pod | None:
    """Return the pod that has an IP address, or None."""
    for found in kube.list("Pod", fields=f"status.podIP={address}"):
        if found.get("status", {}).get("phase") in ("Running", "Pending") and not found["spec"].get("hostNetwork"):
            return parse_pod(found)
    return None


@repeated
def _read_socket_files(kube: Kube, pod: Pod, container: str) -> str:
    with kube.exec(pod.name, pod.namespace, container, READ_SOCKETS) as execution:
        end = monotonic() + EXEC_TIMEOUT_S
        return b"\n".join(execution.lines(end, lambda: False)).decode(errors="replace")


def read_sockets(kube: Kube, pod: Pod) -> Sockets:
    """Return a pod's TCP sockets.

    The containers of a pod share its network, so any container that has ``cat`` can read the sockets.
    """
    failure = MeshkitError(f"pod {pod.name} has no container")
    for container in pod.containers:
        try:
            if sockets := parse_sockets(_read_socket_files(kube, pod, container)):
                return sockets
        except MeshkitError as error:
            failure = error
    if any(words in failure.text for words in NO_PROGRAM):
        raise MeshkitError(f"no container of pod {pod.name} has the program cat") from failure
    raise failure


def find_unknown_tokens(context: Context, dc: Datacenter) -> tuple[str, ...]:
    """Return the names of ACL tokens in the cluster's Secrets that Consul does not recognize."""
    kube = context.kube[dc.name]
    consul = context.consul(dc.name)
    secrets = {
        name: _read_secret(kube, dc, consul_names.TOKENS[name], "token")
        for name in consul_names.TOKENS
        if name != "bootstrap"
    }
    return tuple(name for name, secret in secrets.items() if secret and consul.token(secret) is None)


def get_ca_fingerprint(context: Context, dc: Datacenter) -> str:
    """Return the fingerprint of the CA that the servers trust, or an empty string."""
    certificate = _read_secret(context.kube[dc.name], dc, consul_names.CA, "tls.crt")
    return certs.inspect(certificate).fingerprint if certificate else ""


def get_gossip_digest(context: Context, dc: Datacenter) -> str:
    """Return a digest of the gossip key, or an empty string. The evidence must not contain the key itself."""
    key = _read_secret(context.kube[dc.name], dc, consul_names.GOSSIP, "key").strip()
    return hashlib.sha256(key.encode()).hexdigest() if key else ""


def _read_secret(kube: Kube, dc: Datacenter, name: str, key: str) -> str:
    return secret_text(kube.get(Ref("Secret", name, dc.namespace)), key)


READ_PODS_S = 6.0


def skip_lost_instances(context: Context, side: PathEnd) -> PathEnd:
    """Add the lost nodes of the service's pods. Leave out the sidecars on these nodes, unless no other one is left.

    Consul lists such a sidecar as healthy until a controller removes it, because no agent on the node checks it.
    """
    view = side.consul
    if not (view and view.sidecars and side.reachable and context.nodes.has_nodes(side.datacenter)):
        return side
    kube = context.kube[side.datacenter]
    healthy_first = sorted(view.sidecars, key=lambda entry: bool(entry.critical))[: MAX_INSTANCES + 1]
    calls = {entry.address: partial(find_pod, kube, entry.address) for entry in healthy_first}
    pods: dict[str, Pod | None] = call_all(calls, READ_PODS_S)[0]
    lost = {address: pod.lost_node for address, pod in pods.items() if pod and pod.lost_node}
    if not lost:
        return side
    others = tuple(entry for entry in view.sidecars if entry.address not in lost)
    is_served = any(not entry.critical for entry in others)
    return replace(
        side,
        consul=replace(view, sidecars=others) if is_served else view,
        lost_nodes=merge_lost_nodes((*side.lost_nodes, *lost.values())),
        lost_instances=len(lost),
        has_lost_service=not is_served,
    )
