"""Find the Service or pod behind a name or an address, and read its endpoints.

A name is looked up in the source's cluster. An address can belong to any of the clusters: as a cluster IP, a load
balancer, a node port or a pod. If the user names a Service or a pod instead, its object gives the address.
The Services of a path include those that only provide a name, because any of them can be an import.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value, kubectl
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.engine.trace_result import PathService
from meshkit.diagnosis.trace.plain.collect.cluster_objects import WORKLOADS, Objects
from meshkit.diagnosis.trace.plain.collect.source_access import PREFIX
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, encode_path
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Entrance

SLICES = "endpointslices.v1.discovery.k8s.io"
CLUSTER_NAME = re.compile(r"([^.]+)(?:\.([^.]+)(?:\.svc(?:\.(?!clusterset\.).+)?)?)?")
Matches = Callable[[Collection[str]], bool]
"""A function that returns whether one of these addresses or host names is the destination's."""


def get_public_addresses(manifest: Manifest) -> list[str]:
    """Return the external IP addresses and host names of a Service, an Ingress or a Gateway."""
    entries = get_value(manifest, "status.loadBalancer.ingress") or get_value(manifest, "status.addresses") or ()
    found = [each[key] for each in entries for key in ("ip", "hostname", "value") if each.get(key)]
    return [*found, *manifest["spec"].get("externalIPs", ())]


def read_named(objects: Objects, name: ObjectName, *, is_local: bool) -> tuple[Backend, Target]:
    """Return a Service that the user named, and where to connect. The host is empty if the Service has no address."""
    service = objects.kube.get(Ref("Service", name.name, name.namespace))
    if not service:
        hint = f"list the Services: {kubectl(objects.context, name.namespace)} get services"
        known = [get_name(each) for each in objects.list("Service", name.namespace) or ()]
        for near in difflib.get_close_matches(name.name, known, 1):
            hint = f"use {replace(name, name=near)}"
        if name.namespace in ("ing", "ingress", "ingresses") and not known:
            hint = "to trace through an Ingress, use the URL of its host, such as https://shop.example"
        raise UsageError(f"found no Service {name.name} in namespace {name.namespace}", hint, scope=objects.context)
    spec = service["spec"]
    port, transport = _choose_port(service, name)
    backend = read_backend(objects, service, "cluster IP", port, transport)
    if not backend.service_port and not backend.lacks_port:  # a headless Service needn't list its ports
        backend = read_backend(objects, service, "pod address", port, transport)
    first = next(iter(backend.ready), Endpoint("", port))
    if is_local or "externalName" in spec:
        host = f"{name.name}.{name.namespace}.svc" if is_local else spec["externalName"]
        if spec.get("clusterIP") == "None":
            return replace(backend, entrance="pod address"), Target(host, first.port)
        return backend, Target(host, port)
    if (public := get_public_addresses(service)) or spec["type"] == "LoadBalancer":
        return replace(backend, entrance="load balancer"), Target(next(iter(public), ""), port)
    if node_port := backend.service_port.get("nodePort"):
        host = get_value(first.pod, "status.hostIP") or next(iter(objects.get_node_addresses()), "")
        return replace(backend, entrance="node port"), Target(host, node_port)
    return replace(backend, entrance="pod address"), Target(first.address, first.port)


def _choose_port(service: Manifest, name: ObjectName) -> tuple[int, str]:
    """Return the port, and its transport if the name implies one. Prefer TCP."""
    if name.port.isdigit():
        return int(name.port), ""
    ports = [each for each in service["spec"].get("ports") or () if each["protocol"] != "SCTP"]
    named = [each for each in ports if name.port in ("", each.get("name"))]
    named = [each for each in named if each["protocol"] == "TCP"] or named
    if len(named) != 1:
        listed = ", ".join(f"{each['port']}/{each['protocol']}" for each in ports) or "none"
        hint = f"name a port, such as {replace(name, port=str(ports[0]['port'] if ports else 80))}"
        raise UsageError(f"can't choose a port of Service {name.name}; its TCP and UDP ports are: {listed}", hint)
    return int(named[0]["port"]), named[0]["protocol"]


def find_service(objects: Objects, host: str) -> Manifest | None:
    """Return the Service that a name such as ``backend.shop`` refers to in the source's cluster."""
    found = CLUSTER_NAME.fullmatch(host)
    return objects.get("Service", found[1], found[2] or objects.namespace) if found else None


def find_by_name(objects: Objects, host: str, target: Target) -> Backend | None:
    """Return the Service with this name in the source's cluster, with its pods and endpoints."""
    if not (service := find_service(objects, host)):
        return None
    entrance: Entrance = "pod address" if service["spec"].get("clusterIP") == "None" else "cluster IP"
    return read_backend(objects, service, entrance, target.port, target.transport)


def find_by_address(clusters: Sequence[Objects], address: str, target: Target, matches: Matches) -> Backend | None:
    """Return the Service or pod with this address and port. Earlier clusters win, because ranges can overlap."""
    for objects in clusters:
        if found := next(_find_exact(objects, address, target, matches), None):
            return (
                replace(found, entry_node=objects.get_node_addresses().get(address, "")) if found.is_external else found
            )
    for objects in clusters:
        owners = [each for each in objects.search("Service") if address in get_public_addresses(each)]
        if owners and address not in objects.get_node_addresses():  # other programs can listen on a node
            return read_backend(objects, owners[0], "load balancer", target.port, target.transport)
    return None


def _find_exact(objects: Objects, address: str, target: Target, matches: Matches) -> Iterator[Backend]:
    port = target.port
    services = objects.search("Service")
    for service in services:
        if address in service["spec"].get("clusterIPs", ()):
            yield read_backend(objects, service, "cluster IP", port, target.transport)
    for service in services:
        for each in service["spec"].get("ports") or ():
            if each["port"] == port and matches(get_public_addresses(service)):
                yield read_backend(objects, service, "load balancer", port, target.transport)
            if each.get("nodePort") == port and address in objects.get_node_addresses():
                yield read_backend(objects, service, "node port", each["port"], target.transport)
    if not address:
        return
    for pod in objects.search("Pod", fields=f"status.podIP={address},status.phase=Running"):
        if not pod["spec"].get("hostNetwork"):
            single = Backend(
                context=objects.context,
                namespace=pod["metadata"]["namespace"],
                name=get_name(pod),
                entrance="pod address",
                port=port,
            )
            yield replace(
                single,
                endpoints=[Endpoint(address, port, node=pod["spec"].get("nodeName", ""), pod=pod)],
                pods=[pod],
                transport=target.transport or "TCP",
            )


def read_backend(objects: Objects, service: Manifest, entrance: Entrance, port: int, transport: str = "TCP") -> Backend:
    """Read the pods and endpoints behind a port of a Service. Without a ``transport``, prefer TCP to UDP."""
    spec = service["spec"]
    namespace = service["metadata"]["namespace"]
    name = get_name(service)
    offered = {each["protocol"]: each for each in spec.get("ports") or () if each["port"] == port}
    if not transport:
        transport = "UDP" if "UDP" in offered and "TCP" not in offered else "TCP"
    chosen = offered.get(transport, {})
    backend = Backend(
        context=objects.context,
        namespace=namespace,
        name=name,
        entrance=entrance,
        port=port,
        service=service,
        service_port=chosen,
        transport=transport,
    )
    if "externalName" in spec:
        return backend
    selector = spec.get("selector") or {}
    pods = objects.list_pods(namespace, selector) if selector else None
    backend = replace(backend, pods=pods)
    if backend.destination.selects_no_pod:
        workloads = (each for kind in WORKLOADS[:3] for each in objects.list(kind, namespace) or ())
        owners = backend.destination.select_workloads(workloads)
        backend = replace(backend, neighbors=objects.list_pods(namespace, {}) or (), workloads=owners)
    slices = list_slices(objects, service)
    if slices is None:
        return backend
    known = pods if selector else objects.list_pods(namespace, {})
    endpoints = dict.fromkeys(each for item in slices for each in _parse_slice(backend, item, known or ()))
    return replace(backend, endpoints=list(endpoints))


def list_slices(objects: Objects, service: Manifest) -> Sequence[Manifest] | None:
    """Return a Service's EndpointSlices, or None if they can't be read."""
    selector = f"kubernetes.io/service-name={get_name(service)}"
    return objects.list(SLICES, service["metadata"]["namespace"], selector=selector)


def _parse_slice(backend: Backend, item: Manifest, pods: Sequence[Manifest]) -> Iterator[Endpoint]:
    families = backend.spec.get("ipFamilies") or ["IPv4"]
    wanted = backend.service_port.get("name", "") if backend.service_port else None
    ports = [each["port"] for each in item.get("ports") or () if each.get("name", "") == wanted and "port" in each]
    if backend.entrance == "pod address":  # clients choose the pod's port themselves
        ports = [backend.port]
    if not ports or item["addressType"] != ("IPv4" if "IPv4" in families else "IPv6"):
        return
    by_address = {each["ip"]: pod for pod in pods for each in pod["status"].get("podIPs", ())}
    for each in item.get("endpoints") or ():
        if not (get_value(each, "targetRef.name") or "").startswith(PREFIX):
            address = each["addresses"][0]
            is_ready = get_value(each, "conditions.ready") is not False
            yield Endpoint(
                address=address,
                port=ports[0],
                is_ready=is_ready,
                node=each.get("nodeName", ""),
                pod=by_address.get(address),
                zone=each.get("zone", ""),
            )


MAX_ALIASES = 8


def list_services(evidence: PlainEvidence, home: Objects) -> list[PathService]:
    """Return the Services in the order of the path. ``home`` is the source's cluster."""
    found = list(_follow_name(home, evidence.target.host, evidence.target.port))
    for leg in (evidence.first, evidence.second):
        if leg and (backend := leg.backend) and backend.service:
            known = {(each.context, each.namespace, each.name) for each in found}
            if (backend.context, backend.namespace, backend.name) not in known:
                found.append(PathService(backend.context, backend.namespace, name=backend.name, port=backend.port))
    return found


def _follow_name(home: Objects, host: str, port: int) -> Iterator[PathService]:
    for _ in range(MAX_ALIASES):
        service, member = _find_owner(home, host)
        if not service:
            return
        yield PathService(home.context, service["metadata"]["namespace"], get_name(service), port=port, member=member)
        host = service["spec"].get("externalName", "")


def _find_owner(home: Objects, host: str) -> tuple[Manifest | None, str]:
    """Return the Service that publishes a name, and the member's hostname if the name has one."""
    if service := find_service(home, host):
        return service, ""
    member, _, rest = host.partition(".")
    return find_service(home, rest), member


def read_pod_target(kube: Kube, name: ObjectName, path: str) -> Target:
    """Return where to connect, or raise UsageError. The port can be missing if the pod declares only one."""
    pod = kube.get(Ref("Pod", name.name, name.namespace))
    hint = f"list the pods: {kubectl(kube.context, name.namespace)} get pods -o wide"
    if not pod:
        raise UsageError(f"found no pod {name.name} in namespace {name.namespace}", hint, scope=kube.context)
    address = get_value(pod, "status.podIP")
    phase = get_value(pod, "status.phase")
    if not address or phase in ("Succeeded", "Failed"):  # another pod may have the address of a finished one
        raise UsageError(f"pod {name.name} has no address, because it is {phase}", hint, scope=kube.context)
    if name.port.isdigit():
        return Target(address, int(name.port), path=encode_path(path))
    declared = (port for container in get_containers(pod) for port in container.get("ports") or ())
    ports = [each for each in declared if each.get("protocol", "TCP") == "TCP"]
    named = [each for each in ports if name.port in ("", each.get("name"))]
    if len(named) != 1:
        listed = ", ".join(str(each["containerPort"]) for each in ports) or "none"
        hint = f"name a port, such as pod/{name.name}:{ports[0]['containerPort'] if ports else 80}"
        raise UsageError(f"can't choose a port of pod {name.name}; its declared TCP ports are: {listed}", hint)
    return Target(address, named[0]["containerPort"], path=encode_path(path))
