"""Find the gateway pods and ports to capture, and names for the addresses in packets."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, GATEWAY_SELECTOR, GATEWAY_SERVICE
from meshkit.mesh.consul.mesh_images import get_python_image
from meshkit.mesh.federation import advertised_address
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR

MAX_PORTS = 8
"""The maximum number of ports that users can add. The kernel filter supports 16 ports in total."""


@dataclass(frozen=True)
class CaptureTarget:
    """The gateway pods and the ports to capture. ``names`` contains the names to show for IP addresses.

    By default, ``image`` is the probe agent's image, because the nodes have already pulled it.
    """

    datacenter: Datacenter
    pods: tuple[str, ...]
    ports: frozenset[int]
    names: dict[str, str]
    image: str


def find_capture_target(
    context: Context, dc: Datacenter, ports: Collection[int] = (), image: str = "", pod: str = ""
) -> CaptureTarget:
    """Return the pods and ports for a capture at ``pod`` or all gateways. Raise MeshkitError if none is running."""
    kube = context.kube[dc.name]
    if len(ports) > MAX_PORTS:
        raise UsageError(f"too many ports: {len(ports)}", hint=f"use --port at most {MAX_PORTS} times")
    running = _find_gateways(kube, dc)
    pods = [each for each in running if pod in ("", _get_name(each))]
    if not pods:
        hint = f"use one of: {', '.join(map(_get_name, running))}"
        raise UsageError(f"--pod: no running gateway pod is named {pod}", hint=hint, scope=dc.name)
    listening = {_get_listening_port(kube, dc, pods[0])} | {
        other.gateway_port for other in context.federation.datacenters
    }
    names = dict(_list_local_names(kube, dc)) | _find_remote_names(context, dc)
    return CaptureTarget(
        datacenter=dc,
        pods=tuple(_get_name(each) for each in pods),
        ports=frozenset(listening) | set(ports),
        names=names,
        image=image or _find_agent_image(kube, dc) or get_python_image(context.federation),
    )


def _find_gateways(kube: Kube, dc: Datacenter) -> list[Manifest]:
    found = [pod for pod in kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR) if _is_running(pod)]
    if not found:
        raise MeshkitError(
            "no mesh gateway pod is running",
            hint=f"check the gateway pods: {kubectl(dc.context, dc.namespace)} get pods -l {GATEWAY_SELECTOR}",
            scope=dc.name,
        )
    return found


def _is_running(pod: Manifest) -> bool:
    return pod["status"].get("phase") == "Running" and not pod["metadata"].get("deletionTimestamp")


def _get_name(pod: Manifest) -> str:
    return str(pod["metadata"]["name"])


def _get_listening_port(kube: Kube, dc: Datacenter, pod: Manifest) -> int:
    """Return the gateway's port inside its pod. The Service contains the port's number or name."""
    service = kube.get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    target = service["spec"]["ports"][0].get("targetPort") if service else GATEWAY_CONTAINER_PORT
    for container in pod["spec"]["containers"]:
        for port in container.get("ports", ()):
            if port.get("name") == target:
                return int(port["containerPort"])
    return target if isinstance(target, int) else GATEWAY_CONTAINER_PORT


def _list_local_names(kube: Kube, dc: Datacenter) -> Iterator[tuple[str, str]]:
    for pod in kube.list("Pod", dc.namespace):
        if address := pod["status"].get("podIP"):
            yield str(address), _get_name(pod)
    for node in _list_nodes_if_allowed(kube):
        for address in node.get("status", {}).get("addresses", ()):
            if address["type"] == "InternalIP":
                yield str(address["address"]), f"node {_get_name(node)}"


def _find_remote_names(context: Context, here: Datacenter) -> dict[str, str]:
    """Return names for the public addresses of the other gateways. Skip unreachable clusters."""
    names: dict[str, str] = {}
    for dc in context.federation.datacenters:
        if dc.name != here.name:
            try:
                service = context.kube[dc.name].get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
                address = advertised_address.read(context.kube[dc.name], dc, service)
            except MeshkitError:
                continue
            if address:
                # Packets contain IP addresses, but the load balancer may have only a host name.
                names |= dict.fromkeys((address, *context.resolve(address)), f"gateway of {dc.name}")
    return names


def _list_nodes_if_allowed(kube: Kube) -> Collection[Manifest]:
    try:
        return kube.list("Node", only=("metadata.name", "status.addresses"))
    except MeshkitError:
        return ()


def _find_agent_image(kube: Kube, dc: Datacenter) -> str:
    for pod in kube.list("Pod", dc.namespace, selector=PROBE_SELECTOR):
        for container in pod["spec"]["containers"]:
            if container["name"] == AGENT_CONTAINER and container.get("image"):
                return str(container["image"])
    return ""
