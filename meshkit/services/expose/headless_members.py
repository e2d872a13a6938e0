"""Find the members of a headless Service, and give them their names in the calling clusters.

Members are the pods that have their own name in DNS. Those of StatefulSets count before their pods exist, so that a
member keeps its address during a restart.

In a calling cluster, each member has a Service that selects the proxies. The records are the objects from which the
cluster's DNS server answers for a member's name with the address of that Service.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.exposure import ExposedPort, Exposure
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.pod_problems import find_unready_containers
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.planning import service_specs
from meshkit.services.expose.planning.exposure_objects import create_object, is_own, is_own_service
from meshkit.services.expose.planning.service_specs import is_headless

RUNNING = "status.phase!=Succeeded,status.phase!=Failed"


@dataclass(frozen=True)
class HeadlessService:
    """A Service with the StatefulSets and the pods that it selects. Pods of StatefulSets needn't exist yet."""

    service: Manifest
    stateful_sets: Sequence[Manifest] = ()
    pods: Sequence[Manifest] = ()

    @classmethod
    def select(
        cls, service: Manifest, stateful_sets: Iterable[Manifest], pods: Sequence[Manifest] = ()
    ) -> HeadlessService:
        """Return a Service with those of the StatefulSets whose pods it selects."""
        return cls(service, service_specs.select_stateful_sets(service, stateful_sets), pods)

    @property
    def name(self) -> str:
        """Return the Service's name."""
        return get_name(self.service)

    def list_hostnames(self) -> list[str]:
        """Return the hostnames that the pods have, or will have after the StatefulSets have scaled."""
        running = ((pod["spec"]["hostname"], is_ready(pod)) for pod in self.pods if self._has_name(pod))
        return sort(service_specs.list_members(self._list_own(), running))

    def update(self, known: Iterable[str]) -> list[str]:
        """Return the hostnames, and keep known ones whose pods may only be restarting. StatefulSets leave no doubt."""
        patterns = [rf"{re.escape(get_name(each))}-\d+" for each in self._list_own()]
        kept = (name for name in known if not any(re.fullmatch(pattern, name) for pattern in patterns))
        return sort({*kept, *self.list_hostnames()})

    def read_problems(self, known: Iterable[str]) -> dict[str, str]:
        """Return why each current member isn't ready, or an empty text. Proxies can't tell if all are published."""
        pods = {pod["spec"]["hostname"]: pod for pod in self.pods if self._has_name(pod)}
        return {name: _describe_pod(pods[name]) if name in pods else "no pod" for name in self.update(known)}

    def check(self, scope: str) -> None:
        """Raise UsageError unless each selected pod gets a name of its own."""
        plain = "or create a Service with a cluster IP for the same pods, and expose that one"
        if not self.service["spec"].get("selector"):
            raise UsageError(
                f"the headless Service {self.name} has no selector", "expose a host with --host", scope=scope
            )
        for each in self.stateful_sets:
            if (other := each["spec"].get("serviceName")) != self.name:
                text = f"the pods of StatefulSet {get_name(each)} have no hostnames in the headless Service {self.name}"
                hint = f"set its serviceName to {self.name}"
                if other:
                    hint = f"its serviceName is {other}: change it to {self.name}, expose Service {other} instead"
                raise UsageError(text, f"{hint}, {plain}", scope=scope)
        if nameless := [get_name(pod) for pod in self.pods if not self._has_name(pod)]:
            text = f"pod {nameless[0]} has no hostname in the headless Service {self.name}"
            raise UsageError(text, f"use a StatefulSet with serviceName: {self.name}, {plain}", scope=scope)
        for name, count in Counter(pod["spec"]["hostname"] for pod in self.pods).most_common(1):
            if count > 1:
                text = f"{count} pods of the headless Service {self.name} have the hostname {name}"
                raise UsageError(text, f"give each pod its own hostname, {plain}", scope=scope)

    def list_ports(self, numbers: Sequence[int], scope: str, kept: Iterable[int] = ()) -> tuple[ExposedPort, ...]:
        """Return the pods' ports, which the clients of a headless Service use. ``numbers`` select or add ports.

        During a rolling update, a port can have several numbers. That of new pods gets the port's name.
        ``kept`` are further numbers, which select nothing.
        """
        listed = self.service["spec"].get("ports") or ()
        tcp = [port for port in listed if port.get("protocol", "TCP") == "TCP"]
        if not numbers and (len(tcp) < len(listed) or not tcp):
            why = "a port that isn't TCP, which the mesh can't carry" if listed else "no ports"
            hint = " ".join(f"--port {port['port']}" for port in tcp) or "--port PORT"
            raise UsageError(f"Service {self.name} has {why}", f"name the pods' TCP ports: {hint}", scope=scope)
        used = [port for port in tcp if not numbers or {port["port"], *self._list_targets(port)} & {*numbers}]
        names: dict[int, str] = {}
        for port in used:
            if not (targets := self._list_targets(port)):
                text = f"no pod of Service {self.name} has a port with the name {port['targetPort']}"
                first = "correct the name" if self.stateful_sets or self.pods else "create the StatefulSet first"
                raise UsageError(text, f"{first}, or use a number as targetPort", scope=scope)
            names.setdefault(targets[0], port.get("name") or "")
        running = (number for port in used for number in self._list_targets(port))
        added = {*numbers} - {port["port"] for port in used}
        for number in (*running, *added, *kept):
            names.setdefault(number, "")
        if len(names) > 1:
            names = {number: name or f"port-{number}" for number, name in names.items()}
        return tuple(ExposedPort(names[number], number, "tcp") for number in sorted(names))

    def extend_ports(self, exposed: Sequence[ExposedPort], scope: str) -> tuple[ExposedPort, ...]:
        """Return the exposed ports (default: all) with their new numbers, which a name finds after the last old pod."""
        numbers = [each.port for each in exposed]
        names = {each.name for each in exposed if each.name}
        listed = self.service["spec"].get("ports") or ()
        named = (port["port"] for port in listed if port.get("name") in names and port.get("protocol", "TCP") == "TCP")
        return self.list_ports([*numbers, *named], scope, kept=numbers)

    def _list_own(self) -> list[Manifest]:
        return service_specs.select_owners(self.service, self.stateful_sets)

    def _has_name(self, pod: Manifest) -> bool:
        return bool(pod["spec"].get("hostname")) and pod["spec"].get("subdomain") == self.name

    def _list_targets(self, port: Manifest) -> list[int]:
        """Return the numbers of a port in the templates, and then in the pods that have the port's name."""
        templates = [each["spec"]["template"] for each in self.stateful_sets]
        if fixed := service_specs.find_target(port, ()):
            return [fixed]
        numbers = (service_specs.find_target(port, [each]) for each in (*templates, *self.pods))
        return [number for number in numbers if number]


def read_problems(context: Context, exposure: Exposure) -> dict[str, str] | None:
    """Return why each current member isn't ready, or None if the Service is missing or no longer headless."""
    place = exposure.servers[0]
    service = read_service(context.kube[place.datacenter], place.namespace, exposure.service)
    return service.read_problems(exposure.hostnames) if service else None


def _describe_pod(pod: Manifest) -> str:
    if is_ready(pod):
        return ""
    reason = "; ".join(f"{container}: {why}" for container, why in find_unready_containers(pod))
    return f"pod not ready ({reason or get_value(pod, 'status.phase')})"


def describe_change(exposure: Exposure) -> str:
    """Return the end of a sentence about a Service that is no longer of its exposure's kind."""
    return "is no longer headless" if exposure.headless else "has become headless"


def read_service(kube: Kube, namespace: str, name: str) -> HeadlessService | None:
    """Return a headless Service, or None if it is missing or has a cluster IP. Leave out pods that are ending."""
    service = kube.get(Ref("Service", name, namespace))
    if not service or not is_headless(service):
        return None
    if not (labels := service["spec"].get("selector")):
        return HeadlessService(service)
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    pods = kube.list("Pod", namespace, selector=selector, fields=RUNNING)
    staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    return HeadlessService.select(service, kube.list("StatefulSet", namespace), staying)


def sort(hostnames: Iterable[str]) -> list[str]:
    """Return hostnames in the order of their numbers, so that db-2 precedes db-10."""
    return sorted(hostnames, key=lambda name: re.sub(r"\d+", lambda found: found[0].zfill(10), name))


def describe(hostnames: Sequence[str]) -> str:
    """Return a short list of hostnames."""
    shown = 4
    return ", ".join(hostnames) if len(hostnames) <= shown else f"{hostnames[0]} and {len(hostnames) - 1} more"


def list_record_refs(dc: Datacenter, namespace: str, hostname: str) -> list[Ref]:
    """Return the objects for one headless Service. GKE's kube-dns reads only Endpoints (kubernetes/dns#504)."""
    endpoints = [Ref("Endpoints", hostname, namespace)] if dc.platform == "gke" else []
    return [Ref("EndpointSlice", f"meshkit-{hostname}", namespace), *endpoints]


def find_record_refs(dc: Datacenter, namespace: str, services: Mapping[str, Manifest]) -> list[Ref]:
    """Return the objects for the imported headless Services among these. Delete them before their Services."""
    imported = {name: each for name, each in services.items() if is_headless(each) and is_own(each)}
    return [
        ref
        for name, each in imported.items()
        for ref in list_record_refs(dc, namespace, name)
        if ref.name != name or is_own_service(each)  # a Service that the user has taken back needs its Endpoints
    ]


def get_addresses(exposure: Exposure, services: Mapping[str, Manifest]) -> dict[str, str]:
    """Return the cluster IP of each member whose Service exists."""
    found = {each.member: get_value(services.get(each.import_name), "spec.clusterIP") for each in exposure.split()}
    return {name: address for name, address in found.items() if address}


def read_records(kube: Kube, dc: Datacenter, namespace: str, exposure: Exposure) -> dict[str, str]:
    """Return the address that the EndpointSlice has for each member."""
    found = kube.get(list_record_refs(dc, namespace, exposure.hostname)[0]) or {}
    return {each.get("hostname", ""): each["addresses"][0] for each in found.get("endpoints") or ()}


def create_records(
    dc: Datacenter, namespace: str, exposure: Exposure, services: Mapping[str, Manifest]
) -> Iterator[Manifest]:
    """Yield the objects that pair the members' hostnames with the cluster IPs of their Services.

    The headless Service owns them. Otherwise, they would add their addresses to a later Service with its name.
    """
    owner = get_value(services.get(exposure.hostname), "metadata.uid")
    addresses = get_addresses(exposure, services)
    ports = [{"name": port.name, "port": port.port} for port in exposure.ports]
    for ref in list_record_refs(dc, namespace, exposure.hostname):
        if ref.kind == "Endpoints":
            listed = [{"ip": address, "hostname": name} for name, address in addresses.items()]
            subsets = [{"addresses": listed, "ports": ports}] if listed else []
            found = create_object(ref.kind, ref.name, namespace, subsets=subsets)
            labels = {"endpointslice.kubernetes.io/skip-mirror": "true"}
        else:
            endpoints = [
                {"addresses": [address], "hostname": name, "conditions": {"ready": True}}
                for name, address in addresses.items()
            ]
            found = create_object(ref.kind, ref.name, namespace, addressType="IPv4", ports=ports, endpoints=endpoints)
            labels = {
                "kubernetes.io/service-name": exposure.hostname,
                "endpointslice.kubernetes.io/managed-by": "meshkit.dev",
            }
        found["metadata"]["labels"] |= labels
        if owner:
            reference = {"apiVersion": "v1", "kind": "Service", "name": exposure.hostname, "uid": owner}
            found["metadata"]["ownerReferences"] = [reference]
        yield found
