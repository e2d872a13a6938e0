"""Read the ports and protocols of a chart's Service."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import ExposedPort, Exposure
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import rendered_objects
from meshkit.deploy.release import Expose
from meshkit.deploy.routed_services import SUFFIX
from meshkit.deploy.target import Target
from meshkit.services.expose.planning.services import detect_protocol


def read(entry: Expose, old: Exposure, targets: Iterable[Target]) -> tuple[ExposedPort, ...]:
    """Return the ports that the Service has in all clusters, or raise UsageError."""
    found = {_read_target(entry, old, each) for each in targets}
    if len(found) > 1:
        raise UsageError(
            f"Service {entry.service} has different ports in the chosen clusters", "use the same ports in all values"
        )
    return found.pop()


def combine(old: Exposure, new: Exposure) -> list[ExposedPort]:
    """Return the ports of both releases. Raise UsageError if one Service can't have them all."""
    ports = {(each.port, each.name): each for each in (*old.ports, *new.ports)}
    numbers = {number for number, _ in ports}
    names = {name for _, name in ports if name or len(ports) == 1}
    if len(ports) > min(len(numbers), len(names)):
        hint = "add a port with a new name and number, and remove the old one in a later rollout"
        raise UsageError(f"an exposed port of Service {new.hostname} can't change its name, number or protocol", hint)
    return [ports[key] for key in sorted(ports)]


def _read_target(entry: Expose, old: Exposure, target: Target) -> tuple[ExposedPort, ...]:
    stored = {(each.port, each.name): each.protocol for each in old.ports}
    installed = rendered_objects.get_services(target.site.current.objects).get(entry.service)
    declared = {each["port"]: detect_protocol(each) for each in get_value(installed, "spec.ports") or ()}

    def convert(port: Manifest) -> ExposedPort:
        name = port.get("name") or ""
        number = port["port"]
        detected = detect_protocol(port)
        kept = stored.get((number, name), detected)
        if not entry.protocol and detected not in (kept, declared.get(number, detected)):
            raise UsageError(
                f"the chart changes the protocol of port {number} of Service {entry.service} from {kept} to {detected}",
                "add a port with a new name and number. If the running release supports the new protocol too, "
                f"add to the entry of expose: protocol: {detected}",
            )
        return ExposedPort(name, number, entry.protocol or kept)

    return tuple(sorted(map(convert, _find_ports(entry.service, target)), key=lambda each: each.port))


def _find_ports(name: str, target: Target) -> list[Manifest]:
    """Return the ports of a Service. Raise UsageError if it can't be exposed."""
    services = rendered_objects.get_services(target.objects)
    cluster = target.site.cluster
    if name not in services:
        hint = f"use one of: {', '.join(services)}" if services else "remove expose"
        raise UsageError(f"expose: the chart has no Service {name}", hint, scope=cluster.name)
    spec = services[name].get("spec") or {}
    namespace = services[name]["metadata"].get("namespace") or cluster.namespace
    obstacles = {
        "it has no selector or no ports": not (spec.get("selector") and spec.get("ports")),
        "the mesh carries only TCP": any(each.get("protocol") not in (None, "TCP") for each in spec.get("ports") or ()),
        "it is not in the release's namespace": namespace != cluster.namespace,
        f"the chart also has a Service {name}{SUFFIX}": target.is_outdated and name + SUFFIX in services,
    }
    for text in filter(obstacles.get, obstacles):
        raise UsageError(
            f"can't expose Service {name}: {text}",
            "change the chart's values, or expose another Service",
            scope=cluster.name,
        )
    return list(spec["ports"])
