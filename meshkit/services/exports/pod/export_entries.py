"""Turn ServiceExports into entries, and merge the clusters' entries into exposures.

A ServiceExport and its Service become an entry, or a ``RefusedError`` explains why that isn't possible. All controllers
and commands get the same exposures from the same entries. The exports of one namespace and name become one Service,
with the ports of all of them. In a conflict, the oldest export wins, and then the cluster whose name comes first.

A controller merges in each pass. ``Memo`` keeps the results of one pass for the next, so that unchanged exports cost
little.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from typing import Any, TypeVar

from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value
from meshkit.base.model.exposure import (
    PROXY_LABELS,
    ExposedPort,
    Member,
    Part,
    SharedExposure,
    Source,
    list_shared_places,
)
from meshkit.services.exports.pod.export_documents import CLUSTER_SET_IP, HEADLESS, Entries, Entry, Port
from meshkit.services.exports.pod.watched_objects import PROPERTIES, Inventory
from meshkit.services.expose.planning import service_specs
from meshkit.services.expose.planning.service_specs import detect_protocol
from meshkit.services.expose.planning.site_configs import ENDPOINT_RANGES, ControllerSettings
from meshkit.services.expose.pod.proxy_names import EXPORT_SEPARATOR, SERVICE_LABEL
from meshkit.services.expose.pod.proxy_view import VALID_PORTS, get_hostname, is_within

ALLOWED_ANNOTATION = "meshkit.dev/allow-namespaces"
CLUSTERS_ANNOTATION = "meshkit.dev/clusters"
RANGES_ANNOTATION = "meshkit.dev/allow-ranges"
AVOID_ANNOTATION = "meshkit.dev/avoid-failing-pods"
OWN_PREFIX = "meshkit.dev/"
NOT_ALLOWED = "NamespaceNotAllowed"

MAX_NAMES = 50
MAX_METADATA_BYTES = 4096
"""Limits for the lists in annotations and for exported metadata, which every cluster stores."""

# https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#syntax-and-character-set
DNS_LABEL = re.compile(r"[a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?")
LABEL_VALUE = re.compile(r"[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
LABEL_KEY = re.compile(rf"(?:(?=[^/]{{1,253}}/){DNS_LABEL.pattern}(?:\.{DNS_LABEL.pattern})*/)?{LABEL_VALUE.pattern}")


class RefusedError(Exception):
    """A ServiceExport can't be served as written. With ``ends_export``, its last valid version doesn't stay either."""

    def __init__(self, reason: str, text: str, *, ends_export: bool = False) -> None:
        super().__init__(text)
        self.reason = reason
        self.text = text
        self.ends_export = ends_export


def create_entry(
    settings: ControllerSettings,
    export: Manifest,
    service: Manifest | None,
    stateful_sets: Sequence[Manifest],
    slices: Sequence[Manifest],
) -> Entry:
    """Return the entry of a ServiceExport, or raise RefusedError. The last arguments come from ``find_pods``."""
    metadata = export["metadata"]
    namespace = metadata["namespace"]
    if not settings.admits(namespace):
        text = f"namespace {namespace} may not export Services; ask the operator to add it to exportNamespaces"
        raise RefusedError(NOT_ALLOWED, text, ends_export=True)
    if service is None:
        text = f"namespace {namespace} has no Service {metadata['name']}; give the ServiceExport its Service's name"
        raise RefusedError("NoService", text, ends_export=True)
    spec = service["spec"]
    _check_service(spec)
    if not spec.get("selector"):
        _check_endpoints(settings, namespace, slices)
    annotations = metadata.get("annotations") or {}
    _check_annotations(annotations)
    is_headless = service_specs.is_headless(service)
    members = _list_members(stateful_sets, slices) if is_headless else {}
    if len(members) > service_specs.MAX_MEMBERS:
        text = f"a headless Service can have {service_specs.MAX_MEMBERS} pods; scale it down, or give it a cluster IP"
        raise RefusedError("TooLarge", text)
    ports = [
        _create_port(port, target=_find_target(spec, port, stateful_sets, slices) if is_headless else 0)
        for port in spec["ports"]
    ]
    return Entry(
        cluster=settings.site.datacenter,
        namespace=namespace,
        name=metadata["name"],
        created=metadata["creationTimestamp"],
        type=HEADLESS if is_headless else CLUSTER_SET_IP,
        ports=ports,
        properties={key: spec[key] for key in PROPERTIES if key in spec},
        labels=_read_labels(export),
        annotations=_read_metadata(export, "exportedAnnotations"),
        members=members,
        allowed=_read_names(annotations, ALLOWED_ANNOTATION),
        clusters=_read_clusters(settings, annotations),
        allowed_ranges=_read_ranges(annotations),
        keeps_failing_pods=annotations.get(AVOID_ANNOTATION) == "false",
        has_manual_endpoints=not spec.get("selector"),
        member_ports=_find_member_ports(members, ports, slices),
    )


def refresh(settings: ControllerSettings, entry: Entry, export: Manifest, service: Manifest, found: Inventory) -> Entry:
    """Return the last valid entry of a refused export, with its current pods and without callers that were removed."""
    annotations = export["metadata"].get("annotations") or {}
    with suppress(RefusedError):
        allowed = _read_names(annotations, ALLOWED_ANNOTATION)
        entry = replace(entry, allowed=[name for name in entry.allowed if name in allowed])
    with suppress(RefusedError):
        entry = replace(entry, clusters=_read_clusters(settings, annotations) or entry.clusters)
    with suppress(RefusedError):
        ranges = _read_ranges(annotations)
        entry = replace(entry, allowed_ranges=[each for each in entry.allowed_ranges if each in ranges])
    entry = replace(entry, has_manual_endpoints=not service["spec"].get("selector"))
    stateful_sets, slices = find_pods(service, found)
    current = _list_members(stateful_sets, slices)
    known_first = sorted(current, key=lambda name: name not in entry.members)
    members = {name: current[name] for name in sorted(known_first[: len(entry.members)])}
    return replace(entry, members=members, member_ports=_find_member_ports(members, entry.ports, slices))


def _check_service(spec: Manifest) -> None:
    reason = "InvalidServiceType"
    if spec.get("type") == "ExternalName":
        text = "the Service has the type ExternalName; to reach a host, ask the operator for meshkit expose --host"
    elif spec.get("selector") == PROXY_LABELS:
        text = "the Service leads to the proxies of an exposure; export a Service that selects the application's pods"
    elif "IPv4" not in spec.get("ipFamilies", ["IPv4"]):
        text = "the proxies reach pods only over IPv4; add IPv4 to the Service's ipFamilies"
    elif all(port.get("protocol", "TCP") != "TCP" for port in spec.get("ports") or ()):
        reason = "NoTCPPort"
        text = "the mesh carries only TCP; add a TCP port to the Service"
    else:
        return
    raise RefusedError(reason, text, ends_export=True)


def _check_endpoints(settings: ControllerSettings, namespace: str, slices: Sequence[Manifest]) -> None:
    """Refuse addresses that the operator has not allowed, because the proxies can reach other teams' pods."""
    ranges = settings.site.options.get(ENDPOINT_RANGES, {}).get(namespace, ())
    key = f"exportEndpoints.{namespace} in mesh.yaml"
    if not ranges:
        text = f"the Service has no selector; add one, or ask the operator to add its addresses to {key}"
        raise RefusedError("InvalidServiceType", text, ends_export=True)
    for address in (endpoint["addresses"][0] for each in slices for endpoint in each.get("endpoints") or ()):
        if not is_within(address, ranges):
            text = f"the endpoint {address} is not allowed; remove it, or ask the operator to add it to {key}"
            raise RefusedError("EndpointNotAllowed", text, ends_export=True)


def _check_annotations(annotations: Mapping[str, str]) -> None:
    """Refuse a mistyped key, which would otherwise open the Service to all clusters."""
    known = (ALLOWED_ANNOTATION, CLUSTERS_ANNOTATION, RANGES_ANNOTATION, AVOID_ANNOTATION)
    for key in annotations:
        if key.lower().startswith("meshkit") and key not in known:
            raise RefusedError("InvalidAnnotation", f"unknown annotation {key}; use one of: {', '.join(known)}")
    if annotations.get(AVOID_ANNOTATION, "true") not in ("true", "false"):
        raise RefusedError("InvalidAnnotation", f'invalid annotation {AVOID_ANNOTATION}; use "true" or "false"')


def _read_ranges(annotations: Mapping[str, str]) -> list[str]:
    """Accept only canonical CIDRs, because the API server would refuse the policy of all teams."""
    if RANGES_ANNOTATION not in annotations:
        return []
    ranges = sorted({each.strip() for each in annotations[RANGES_ANNOTATION].split(",")})
    hint = f"list 1 to {MAX_NAMES} IPv4 CIDRs such as 10.0.0.0/24, with commas"
    with suppress(ValueError):
        canonical = [str(IPv4Network(each, strict=False)) for each in ranges]
        if canonical != ranges:
            hint = next(f"replace {old} with {new}" for old, new in zip(ranges, canonical, strict=True) if old != new)
        elif len(ranges) <= MAX_NAMES:
            return ranges
    raise RefusedError("InvalidAnnotation", f"invalid annotation {RANGES_ANNOTATION}; {hint}")


def _read_names(annotations: Mapping[str, str], key: str) -> list[str]:
    if key not in annotations:
        return []
    names = sorted({each.strip() for each in annotations[key].split(",")})
    if len(names) > MAX_NAMES or not all(map(DNS_LABEL.fullmatch, names)):
        text = f"invalid annotation {key}; list 1 to {MAX_NAMES} names in lowercase, with commas and without patterns"
        raise RefusedError("InvalidAnnotation", text)
    return names


def _read_clusters(settings: ControllerSettings, annotations: Mapping[str, str]) -> list[str]:
    names = _read_names(annotations, CLUSTERS_ANNOTATION)
    if names and set(names).isdisjoint(settings.clusters):
        text = f"{CLUSTERS_ANNOTATION} names no cluster of the federation; use some of: {', '.join(settings.clusters)}"
        raise RefusedError("InvalidAnnotation", text)
    return names


def _read_labels(export: Manifest) -> dict[str, str]:
    labels = _read_metadata(export, "exportedLabels")
    for key, value in labels.items():
        if value and not LABEL_VALUE.fullmatch(value):
            text = f"invalid value for {key} in exportedLabels; use up to 63 letters, digits, dots and dashes"
            raise RefusedError("InvalidMetadata", text)
    return labels


def _read_metadata(export: Manifest, name: str) -> dict[str, str]:
    found: dict[str, str] = get_value(export, f"spec.{name}") or {}
    if len(json.dumps(found)) > MAX_METADATA_BYTES:
        raise RefusedError("InvalidMetadata", f"{name} is too large; shorten it to {MAX_METADATA_BYTES} bytes")
    for key in found:
        if not LABEL_KEY.fullmatch(key) or key.startswith(OWN_PREFIX):
            raise RefusedError("InvalidMetadata", f"the key {key!r} in {name} is invalid or reserved; remove it")
    return found


def _create_port(port: Manifest, *, target: int) -> Port:
    return Port(
        name=port.get("name", ""),
        port=port["port"],
        protocol=port.get("protocol", "TCP"),
        app_protocol=port.get("appProtocol", ""),
        target=target,
    )


def find_pods(service: Manifest | None, found: Inventory) -> tuple[list[Manifest], list[Manifest]]:
    """Return the StatefulSets and the EndpointSlices of a Service, if it is headless or has no selector."""
    has_selector = bool(service and service["spec"].get("selector"))
    if not service or (has_selector and not service_specs.is_headless(service)):
        return [], []
    namespace = service["metadata"]["namespace"]
    own = (namespace, get_name(service))
    nearby = (each for each in found["stateful sets"] if each["metadata"]["namespace"] == namespace)
    slices = [
        each
        for each in found["members" if has_selector else "manual slices"]
        if (each["metadata"]["namespace"], get_labels(each)[SERVICE_LABEL]) == own and each["addressType"] == "IPv4"
    ]
    return service_specs.select_owners(service, nearby) if has_selector else [], slices


def _find_target(spec: Manifest, port: Manifest, stateful_sets: Sequence[Manifest], slices: Sequence[Manifest]) -> int:
    listed = (each for found in slices for each in found.get("ports") or ())
    numbers = (each.get("port") or 0 for each in listed if each.get("name", "") == port.get("name", ""))
    in_pods = (number for number in numbers if 0 < number <= service_specs.MAX_PORT)
    templates = [each["spec"]["template"] for each in stateful_sets]
    declared = service_specs.find_target(port, templates) if spec.get("selector") else 0
    return declared or min(in_pods, default=0)


def _list_members(stateful_sets: Sequence[Manifest], slices: Sequence[Manifest]) -> dict[str, bool]:
    """Return whether each member with a valid name is ready."""
    endpoints = (each for found in slices for each in found.get("endpoints") or ())
    running = ((get_hostname(each), get_value(each, "conditions.ready") is not False) for each in endpoints)
    members = service_specs.list_members(stateful_sets, running)
    return {name: members[name] for name in sorted(members) if DNS_LABEL.fullmatch(name)}


def _find_member_ports(
    members: Collection[str], ports: Sequence[Port], slices: Sequence[Manifest]
) -> dict[str, dict[str, int]]:
    """Return the numbers of the members' endpoints that differ from the ports' targets, by hostname and port name."""
    targets = {port.name: port.target for port in ports if port.protocol == "TCP"}
    listed = [(each, found.get("ports") or ()) for found in slices for each in found.get("endpoints") or ()]
    numbers: dict[tuple[str, str], int] = {}
    for endpoint, own_ports in sorted(listed, key=lambda pair: _rank_endpoint(pair[0])):
        for port in own_ports:
            if port.get("name", "") in targets and (port.get("port") or 0) in VALID_PORTS:
                numbers.setdefault((get_hostname(endpoint), port.get("name", "")), port["port"])
    differing: dict[str, dict[str, int]] = {}
    for (hostname, name), number in sorted(numbers.items()):
        if hostname in members and number != targets[name]:
            differing.setdefault(hostname, {})[name] = number
    return differing


def _rank_endpoint(endpoint: Manifest) -> tuple[bool, bool, list[str]]:
    """Return a key that puts the proxies' choice first, because a Service can list a member's old and new pod."""
    is_unready = get_value(endpoint, "conditions.ready") is False
    return is_unready, bool(get_value(endpoint, "conditions.terminating")), endpoint["addresses"]


T = TypeVar("T")


class Memo:
    """The last result of each pure function for each Service."""

    def __init__(self) -> None:
        self._before: dict[tuple[str, object], tuple[object, Any]] = {}
        self._current: dict[tuple[str, object], tuple[object, Any]] = {}

    def start_pass(self) -> None:
        """Drop the results that the last pass did not use."""
        self._before = self._current
        self._current = {}

    def call(self, name: str, function: Callable[..., T], *arguments: object) -> T:
        """Return a function's result. If the arguments equal those of the last pass, it is the same object."""
        key = (name, function)
        known = self._before.get(key)
        result: T = known[1] if known and known[0] == arguments else function(*arguments)
        self._current[key] = (arguments, result)
        return result


@dataclass(frozen=True)
class MergedService:
    """The exports of one name. ``entries`` begin with the oldest, and ``conflicts`` are texts by reason."""

    exposure: SharedExposure
    entries: Sequence[Entry]
    ports: Sequence[Port]
    conflicts: Mapping[str, str]


def merge(entries: Entries, clusters: Sequence[str], zone: str, memo: Memo | None = None) -> list[MergedService]:
    """Return the exported Services by name. Their callers are all clusters that the exports admit."""
    memo = memo or Memo()
    by_name = defaultdict(list)
    for cluster in clusters:
        for entry in entries.get(cluster, ()):
            by_name[entry.full_name].append(entry)
    return [
        memo.call(
            name, _merge_service, sorted(by_name[name], key=lambda each: (each.created, each.cluster)), clusters, zone
        )
        for name in sorted(by_name)
    ]


def describe_controller(exposure: SharedExposure) -> MergedService:
    """Return a controller's exposure as an exported Service. Its name lets proxies test DNS before any team does."""
    ports = [Port(each.name, each.port) for each in exposure.ports]
    entry = Entry(
        exposure.datacenters[0], exposure.namespace, exposure.hostname, created="", type=CLUSTER_SET_IP, ports=ports
    )
    return MergedService(exposure, [entry], ports, conflicts={})


def match_ports(entry: Entry, ports: Sequence[Port]) -> dict[Port, Port]:
    """Return the entry's own port for each merged port that it serves. Callers use numbers, so names may differ."""
    by_number = {(port.port, port.protocol): port for port in entry.ports}
    pairs = ((port, by_number.get((port.port, port.protocol))) for port in ports)
    return {port: own for port, own in pairs if own and (entry.type == HEADLESS or _can_serve(own, port))}


def _can_serve(own: Port, merged: Port) -> bool:
    """Return False if the ports declare protocols that exclude each other. Plain TCP carries all of them."""
    if not own.app_protocol or merged.app_protocol.lower() in ("", "tcp"):
        return True
    protocols = {detect_protocol({"appProtocol": each.app_protocol}) for each in (own, merged)}
    return len(protocols) == 1 or protocols == {"http2", "grpc"}


def _merge_service(entries: Sequence[Entry], clusters: Sequence[str], zone: str) -> MergedService:
    oldest = entries[0]
    alike = [each for each in entries if each.type == oldest.type]
    ports = _merge_ports(alike)
    carried = [port for port in ports if port.protocol == "TCP"]
    serving = [each for each in alike if match_ports(each, carried)]
    is_headless = oldest.type == HEADLESS
    parts = tuple(_merge_members(serving, carried) if is_headless else _group_ports(serving, carried))
    callers = [name for name in clusters if all(name in (each.clusters or clusters) for each in serving)]
    exposure = SharedExposure(
        name=f"{oldest.name}{EXPORT_SEPARATOR}{oldest.namespace}",
        alias=oldest.name,
        namespace=oldest.namespace,
        service=oldest.name,
        sources=tuple(Source(each.cluster) for each in serving),
        callers=list_shared_places(callers),
        ports=tuple({port.port: port for part in parts for port in part.ports}.values()),
        allowed=tuple(dict.fromkeys((oldest.namespace, *oldest.allowed))),
        allowed_ranges=tuple(oldest.allowed_ranges),
        affinity=not is_headless and oldest.properties.get("sessionAffinity") == "ClientIP",
        keeps_failing_pods=oldest.keeps_failing_pods,
        headless=is_headless,
        members=tuple(Member(part.member) for part in parts if part.member),
        zone=zone,
        parts=parts,
        port_names=() if is_headless else tuple(_list_port_names(serving, carried)),
    )
    return MergedService(exposure, entries, ports, dict(_find_conflicts(entries, ports)))


def _merge_ports(entries: Sequence[Entry]) -> list[Port]:
    """Return all ports, except those that clash with an older one in their name or number."""
    by_name: dict[str, Port] = {}
    numbers = set()
    for port in (port for each in entries for port in each.ports):
        if port.name not in by_name and (port.port, port.protocol) not in numbers:
            by_name[port.name] = port
            numbers.add((port.port, port.protocol))
    return list(by_name.values())


def _list_port_names(entries: Sequence[Entry], ports: Sequence[Port]) -> Iterator[tuple[str, int, str]]:
    for entry in entries:
        for port, own in match_ports(entry, ports).items():
            if own.name != port.name:
                yield entry.cluster, port.port, own.name


def _group_ports(entries: Sequence[Entry], ports: Sequence[Port]) -> list[Part]:
    served = {each.cluster: match_ports(each, ports) for each in entries}
    by_sources = defaultdict(list)
    for port in ports:
        sources = tuple(Source(each.cluster) for each in entries if port in served[each.cluster])
        protocol = detect_protocol({"appProtocol": port.app_protocol})
        by_sources[sources].append(ExposedPort(port.name, port.port, protocol))
    return [Part(sources, tuple(listed)) for sources, listed in by_sources.items()]


def _merge_members(entries: Sequence[Entry], ports: Sequence[Port]) -> Iterator[Part]:
    """Yield the members with their pods' ports, which the clients of a headless Service use."""
    for entry in entries:
        served = match_ports(entry, ports).values()
        for hostname in entry.members:
            names = {entry.get_target(hostname, port): port.name for port in served}
            if exposed := tuple(ExposedPort(name, number, "tcp") for number, name in names.items() if number):
                yield Part((Source(entry.cluster),), exposed, member=f"{hostname}.{entry.cluster}")


def _find_conflicts(entries: Sequence[Entry], ports: Sequence[Port]) -> Iterator[tuple[str, str]]:
    oldest, *others = entries
    for other in others:
        pair = f"{oldest.cluster} and {other.cluster}"
        matched = match_ports(other, ports)
        served = set(matched.values())
        if other.type != oldest.type:
            yield (
                "TypeConflict",
                f"the older export in {oldest.cluster} is {oldest.type}, so {other.cluster} gets no calls",
            )
        elif lost := [port for port in other.ports if port not in served]:
            text = f"port {lost[0]} in {other.cluster} gets no calls, because an older port has its name or number"
            text += f"; make the Services in {pair} equal"
            yield "PortConflict", text
        elif renamed := [port for port, own in matched.items() if str(port) != str(own)]:
            text = f"port {matched[renamed[0]]} in {other.cluster} gets calls as the older port {renamed[0]}"
            yield "PortConflict", f"{text}; make the Services in {pair} equal"
        elif set(map(str, other.ports)) != set(map(str, oldest.ports)):
            yield "PortConflict", f"{pair} have different ports, so each port leads only to the clusters that have it"
        if other.clusters != oldest.clusters:
            yield "ClustersConflict", f"{pair} differ in {CLUSTERS_ANNOTATION}, so only clusters in all lists can call"
        for (reason, name, value), (_, _, theirs) in zip(_list_values(oldest), _list_values(other), strict=True):
            if value != theirs:
                yield (
                    f"{reason}Conflict",
                    f"{pair} differ in {name}, so that of the older export in {oldest.cluster} applies",
                )


def _list_values(entry: Entry) -> Iterator[tuple[str, str, Any]]:
    """Yield the values that come from the oldest export, each with its word in reasons and its name."""
    for key in PROPERTIES:
        yield key[0].upper() + key[1:], key, entry.properties.get(key)
    yield "Labels", "exportedLabels", entry.labels
    yield "Annotations", "exportedAnnotations", entry.annotations
    yield "Namespaces", ALLOWED_ANNOTATION, entry.allowed
    yield "Ranges", RANGES_ANNOTATION, entry.allowed_ranges
    yield "AvoidFailingPods", AVOID_ANNOTATION, entry.keeps_failing_pods
