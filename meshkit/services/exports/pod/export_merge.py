"""Merge the clusters' entries into exposures. All controllers and commands get the same result from the same entries.

The exports of one namespace and name become one Service, with the ports of all of them. In a conflict, the oldest
export wins, and then the cluster whose name comes first.

A controller merges in each pass. ``Memo`` keeps the results of one pass for the next, so that unchanged exports cost
little.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from meshkit.base.model.exposure import ExposedPort, Member, Part, SharedExposure, Source, list_shared_places
from meshkit.services.exports.pod.export_documents import CLUSTER_SET_IP, HEADLESS, Entries, Entry, Port
from meshkit.services.exports.pod.export_entries import (
    ALLOWED_ANNOTATION,
    AVOID_ANNOTATION,
    CLUSTERS_ANNOTATION,
    RANGES_ANNOTATION,
)
from meshkit.services.exports.pod.watched_objects import PROPERTIES
from meshkit.services.expose.planning.service_specs import detect_protocol
from meshkit.services.expose.pod.proxy_names import EXPORT_SEPARATOR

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
    parts = tuple(_list_members(serving, carried) if is_headless else _group_ports(serving, carried))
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


def _list_members(entries: Sequence[Entry], ports: Sequence[Port]) -> Iterator[Part]:
    """Yield the members with their pods' ports, which the clients of a headless Service use."""
    for entry in entries:
        names = {port.target: port.name for port in match_ports(entry, ports).values() if port.target}
        if exposed := tuple(ExposedPort(name, number, "tcp") for number, name in names.items()):
            for hostname in entry.members:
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
