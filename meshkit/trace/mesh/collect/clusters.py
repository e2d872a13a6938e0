"""Read data about one end of a path from its Kubernetes cluster: clock, mesh gateway, pods, tokens and keys."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from time import monotonic

from meshkit.backends.base.kube import Kube, Manifest, Ref
from meshkit.consul import envoy, gateway, names
from meshkit.consul.names import GATEWAY, GATEWAY_SELECTOR, GATEWAY_SERVICE
from meshkit.errors import MeshkitError
from meshkit.federation import node_loss
from meshkit.federation.context import Context
from meshkit.fleet.lost_pods import get_lost_node, list_lost_nodes, was_ready
from meshkit.fleet.pods import find_unready_containers
from meshkit.kubernetes import get_condition, is_ready, secret_text
from meshkit.model.federation import Datacenter
from meshkit.pki import inspect
from meshkit.runtime.repeats import repeated
from meshkit.trace.evidence import Pod
from meshkit.trace.mesh.evidence import PathEnd

READ_SOCKETS = ("cat", "/proc/net/tcp", "/proc/net/tcp6")
NO_PROGRAM = ("executable file not found", "executable file `cat` not found")
"""The errors of runc and crun for images without ``cat``, such as the distroless image of consul-dataplane."""

# Socket states in /proc/net/tcp, from include/net/tcp_states.h in the Linux kernel.
LISTEN = "0A"
SYN_RECEIVED = "03"

COLUMNS = 7
"""The number of columns to read: sl, local, remote, state, queues, timer and retransmissions."""

MAX_RESENT = 2
"""The maximum number of retransmissions of a recent half-open connection.

A connection with more retransmissions is older than 7 s and is not counted.
"""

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
    ready = deployment.get("status", {}).get("readyReplicas", 0) if deployment else 0
    services = {GATEWAY_SERVICE: public, GATEWAY: internal}
    address = gateway.address(dc, public)
    return PathEnd(
        dc.name,
        dc.context,
        dc.namespace,
        dc.primary,
        skew_s=skew.total_seconds(),
        gateway_desired=deployment["spec"].get("replicas", 0) if deployment else 0,
        gateway_ready=max(0, ready - sum(map(was_ready, pods))),
        gateway_pods=tuple(sorted(reachable, key=lambda found: not found.ready)),
        gateway_address=(address, dc.gateway_port) if address else None,
        gateway_service=_get_address(internal),
        gateway_lacks_address=not address,
        gateway_failure=str(failure.get("message", "")) if failure.get("status") == "True" else "",
        mismatched_services=tuple(name for name, found in services.items() if found and _is_mismatched(found, pods)),
        wrong_target_port=_find_wrong_target_port(public, dc.gateway_port, pods),
        lost_nodes=lost_nodes,
        lost_gateways=len(pods) - len(reachable),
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


def parse_pod(found: Manifest) -> Pod:
    """Return the fields of a pod that a trace needs."""
    scheduled = get_condition(found, "PodScheduled")
    node = get_lost_node(found)
    reasons = (
        *([f"not scheduled: {scheduled.get('message', '')}"] if scheduled.get("status") == "False" else ()),
        *(f"{container}: {reason}" for container, reason in find_unready_containers(found)),
    )
    return Pod(
        name=str(found["metadata"]["name"]),
        namespace=str(found["metadata"]["namespace"]),
        address=str(found.get("status", {}).get("podIP", "")),
        ready=is_ready(found) and not found["metadata"].get("deletionTimestamp"),
        not_ready_reasons=(f"{node} doesn't respond",) if node else reasons,
        containers=envoy.list_containers(found),
        lost_node=node,
    )


def find_pod(kube: Kube, address: str) -> Pod | None:
    """Return the pod that has an IP address, or None."""
    for found in kube.list("Pod", fields=f"status.podIP={address}"):
        if found.get("status", {}).get("phase") in ("Running", "Pending") and not found["spec"].get("hostNetwork"):
            return parse_pod(found)
    return None


@repeated
def _read_socket_files(kube: Kube, pod: Pod, container: str) -> list[str]:
    with kube.exec(pod.name, pod.namespace, container, READ_SOCKETS) as execution:
        end = monotonic() + EXEC_TIMEOUT_S
        return [line.decode(errors="replace") for line in execution.lines(end, lambda: False)]


def read_sockets(kube: Kube, pod: Pod) -> tuple[frozenset[tuple[str, int]], int]:
    """Return a pod's listening sockets and the number of its recent half-open connections.

    The containers of a pod share its network, so any container that has ``cat`` can read the sockets.
    """
    failure = MeshkitError(f"pod {pod.name} has no container")
    for container in pod.containers:
        try:
            lines = _read_socket_files(kube, pod, container)
        except MeshkitError as error:
            failure = error
            lines = []
        if lines:
            return parse_sockets(lines)
    if any(words in failure.text for words in NO_PROGRAM):
        raise MeshkitError(f"no container of pod {pod.name} has the program cat") from failure
    raise failure


def parse_sockets(lines: list[str]) -> tuple[frozenset[tuple[str, int]], int]:
    """Parse /proc/net/tcp. Return listening sockets and the number of recent half-open connections."""
    rows = [row for line in lines if len(row := line.split()) >= COLUMNS and row[0].endswith(":")]
    listening = frozenset(_parse_socket(row[1]) for row in rows if row[3] == LISTEN)
    return listening, sum(row[3] == SYN_RECEIVED and int(row[6], 16) <= MAX_RESENT for row in rows)


def _parse_socket(text: str) -> tuple[str, int]:
    """Parse an address such as ``0100007F:1F90``. The address consists of 32-bit words in the machine's byte order."""
    address, _, port = text.partition(":")
    words = [address[at : at + 8] for at in range(0, len(address), 8)]
    octets = [octet for word in words for octet in reversed(bytes.fromhex(word))]
    if len(words) > 1 and octets == [0] * 15 + [1]:
        return "127.0.0.1", int(port, 16)
    if len(words) == 1 or octets[:12] in ([0] * 10 + [255, 255], [0] * 12):
        return ".".join(map(str, octets[-4:])), int(port, 16)
    pairs = (f"{octets[at] << 8 | octets[at + 1]:x}" for at in range(0, 16, 2))
    return ":".join(pairs), int(port, 16)


def find_unknown_tokens(context: Context, dc: Datacenter) -> tuple[str, ...]:
    """Return the names of ACL tokens in the cluster's Secrets that Consul does not recognize."""
    kube = context.kube[dc.name]
    consul = context.consul(dc.name)
    secrets = {
        name: _read_secret(kube, dc, names.TOKENS[name], "token") for name in names.TOKENS if name != "bootstrap"
    }
    return tuple(name for name, secret in secrets.items() if secret and consul.token(secret) is None)


def get_ca_fingerprint(context: Context, dc: Datacenter) -> str:
    """Return the fingerprint of the CA that the servers trust, or an empty string."""
    certificate = _read_secret(context.kube[dc.name], dc, names.CA, "tls.crt")
    return inspect.inspect(certificate).fingerprint if certificate else ""


def get_gossip_digest(context: Context, dc: Datacenter) -> str:
    """Return a digest of the gossip key, or an empty string. The evidence must not contain the key itself."""
    key = _read_secret(context.kube[dc.name], dc, names.GOSSIP, "key").strip()
    return hashlib.sha256(key.encode()).hexdigest() if key else ""


def _read_secret(kube: Kube, dc: Datacenter, name: str, key: str) -> str:
    return secret_text(kube.get(Ref("Secret", name, dc.namespace)), key)
