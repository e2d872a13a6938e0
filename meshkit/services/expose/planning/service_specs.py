"""Read the protocols, target ports and members of an application's Service.

Commands and controllers decide here who the members of a headless Service are. They differ only in how they see the
running ones: commands list the pods, and controllers read the EndpointSlices, because they may not read pods.
"""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value, is_selected

APP_PROTOCOLS = {"http": "http", "ws": "http", "websocket": "http", "h2c": "http2", "http2": "http2", "grpc": "grpc"}
"""Protocols by ``appProtocol``, without the prefix ``kubernetes.io/``. All others, such as https, pass as TCP."""

MAX_PORT = 65535
MAX_MEMBERS = 200
"""The largest number that scripts/bench-expose measures."""


def detect_protocol(port: Manifest) -> str:
    """Return the protocol of a Service's port: from its appProtocol, else its name up to the first dash, else tcp."""
    return APP_PROTOCOLS.get(get_declared_protocol(port), "tcp")


def get_declared_protocol(port: Manifest) -> str:
    """Return the word by which a Service's port may name its protocol."""
    declared = port.get("appProtocol") or str(port.get("name") or "").partition("-")[0]
    return str(declared).lower().removeprefix("kubernetes.io/")


def is_headless(service: Manifest | None) -> bool:
    """Return whether a Service exists and has no cluster IP."""
    return bool(get_value(service, "spec.clusterIP") == "None")


def select_stateful_sets(service: Manifest, stateful_sets: Iterable[Manifest]) -> list[Manifest]:
    """Return the StatefulSets whose pods a Service selects."""
    selector = {"matchLabels": service["spec"].get("selector")}
    labels = "spec.template.metadata.labels"
    return [each for each in stateful_sets if is_selected(selector, get_value(each, labels) or {})]


def select_owners(service: Manifest, stateful_sets: Iterable[Manifest]) -> list[Manifest]:
    """Return the StatefulSets whose pods have their hostnames in a headless Service."""
    named = (each for each in stateful_sets if each["spec"].get("serviceName") == get_name(service))
    return select_stateful_sets(service, named)


def list_members(owners: Iterable[Manifest], running: Iterable[tuple[str, bool]]) -> dict[str, bool]:
    """Return whether each member is ready, by hostname. ``running`` has the same for each pod.

    The members of StatefulSets count while they have no pods, so that they keep their addresses.
    """
    members = {name: False for each in owners for name in _list_hostnames(each)}
    for name, is_ready in running:
        members[name] = members.get(name) or is_ready
    return members


def _list_hostnames(stateful_set: Manifest) -> list[str]:
    """Return the hostnames that a StatefulSet's pods have after it has scaled, but at most one too many."""
    start = get_value(stateful_set, "spec.ordinals.start") or 0
    replicas = stateful_set["spec"].get("replicas")
    count = min(1 if replicas is None else replicas, MAX_MEMBERS + 1)
    return [f"{get_name(stateful_set)}-{number}" for number in range(start, start + count)]


def find_target(port: Manifest, pods: Iterable[Manifest]) -> int:
    """Return the number of a Service's port in pods or their templates, or 0 if none has the port's name."""
    target = port.get("targetPort") or port["port"]
    if isinstance(target, int):
        return target
    for pod in pods:
        for container in get_containers(pod):
            for declared in container.get("ports") or ():
                if declared.get("name") == target:
                    return int(declared["containerPort"])
    return 0
