"""Read the ports and protocols of the Services to expose."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import PROTOCOLS, ExposedPort, ExposeRequest, Exposure, Source
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.planning.objects import is_own_service
from meshkit.services.expose.planning.services import APP_PROTOCOLS, detect_protocol

AUTO = "auto"
"""The ``--protocol`` for ``detect_protocol``. By default, a name has no effect, as released command lines expect."""

MAX_PORT = 65535


def read_ports(
    context: Context, old: Exposure, sources: Sequence[Source], request: ExposeRequest
) -> tuple[ExposedPort, ...]:
    """Return the ports of these sources, or raise UsageError. ``old`` supplies what the request leaves out."""
    chosen = _parse_protocols(request.protocols)
    stored = {port.port: port for port in old.ports}
    numbers = sorted({*request.ports} or stored)
    if not all(0 < number <= MAX_PORT for number in numbers):
        raise UsageError("--port is out of range", hint=f"use a port from 1 to {MAX_PORT}")

    notes: dict[int, str] = {}

    def create(source: Source, port: Manifest) -> ExposedPort:
        given = chosen.get(port["port"]) or chosen.get(0)
        protocol = detect_protocol(port) if given == AUTO else given or _get_default(old, source, port)
        if not given and port["port"] not in stored and protocol != detect_protocol(port):
            notes[port["port"]] = (
                f"port {port['port']} passes as TCP, although its name suggests {detect_protocol(port)}. "
                f"To count and fail over single requests, run the command again with --protocol {AUTO}"
            )
        return ExposedPort(port.get("name", ""), port["port"], protocol)

    found = dict.fromkeys(old.datacenters, old.ports)
    for source in sources:
        external = [
            {"name": stored[number].name if number in stored else f"port-{number}", "port": number}
            for number in numbers
        ]
        ports = external if source.host else _read_service(context, source, old, numbers)
        found[source.datacenter] = tuple(create(source, port) for port in ports)
    if len(set(found.values())) > 1:
        lines = (
            f"{name}: {', '.join(f'{port.port}/{port.protocol} {port.name}'.rstrip() for port in ports)}"
            for name, ports in found.items()
        )
        raise UsageError(
            f"Service {old.service} has different ports or protocols in these clusters",
            hint="make the Services equal, or name all of them and choose with --port and --protocol",
            detail="\n".join(lines),
        )
    result = found[sources[0].datacenter]
    if not result:
        raise UsageError("--host needs a port", hint="add the port, such as --port 5432")
    if unknown := chosen.keys() - {0, *(port.port for port in result)}:
        raise UsageError(
            f"--protocol: port {min(unknown)} is not exposed",
            f"use one of: {', '.join(str(port.port) for port in result)}",
        )
    for text in notes.values():
        context.observe(Note(text))
    return result


def _get_default(old: Exposure, source: Source, port: Manifest) -> str:
    """Return the stored protocol, or else that of the port's appProtocol. A new datacenter must agree with it."""
    before = next((each for each in old.ports if each.port == port["port"]), None)
    if before and (source.datacenter in old.datacenters or not port.get("appProtocol")):
        return before.protocol
    return detect_protocol({"appProtocol": port.get("appProtocol")})


def _parse_protocols(texts: Sequence[str]) -> dict[int, str]:
    """Return protocols by port from ``[PORT=]PROTOCOL``. Port 0 stands for all ports."""
    found = {}
    for text in texts:
        port, _, word = text.lower().rpartition("=")
        protocol = APP_PROTOCOLS.get(word, word)
        if protocol not in (*PROTOCOLS, AUTO) or not re.fullmatch("[0-9]{0,5}", port):
            raise UsageError(
                f"--protocol: invalid protocol {text!r}",
                f"use one of {', '.join(PROTOCOLS)}, {AUTO}, or add a port, as in 8080=http",
            )
        found[int(port or 0)] = protocol
    return found


def _read_service(context: Context, source: Source, exposure: Exposure, numbers: Sequence[int]) -> list[Manifest]:
    """Return the TCP ports with these numbers (default: all ports) of a Service that can be exposed."""
    dc = context.get_cluster(source.datacenter)
    found = context.kube[dc.name].get(Ref("Service", exposure.service, exposure.namespace))

    def refuse(text: str, hint: str) -> UsageError:
        return UsageError(f"Service {exposure.service} {text}", hint, scope=f"{dc.name}/{exposure.namespace}")

    if found is None:
        raise refuse("does not exist", f"list the Services: {kubectl(dc.context, exposure.namespace)} get services")
    spec = found["spec"]
    if is_own_service(found):
        raise refuse("belongs to an exposure", "expose the original Service. To find it, run: meshkit expose list")
    if spec.get("type") == "ExternalName":
        raise refuse(
            "is only a name in DNS", f"add its host and port: --host {shlex.quote(spec['externalName'])} --port PORT"
        )
    tcp = {port["port"]: port for port in spec["ports"] if port.get("protocol", "TCP") == "TCP"}
    hint = (
        f"select its TCP ports: {' '.join(f'--port {number}' for number in tcp)}"
        if tcp
        else "expose a Service with TCP ports"
    )
    for port in spec["ports"]:
        if not numbers and port not in tcp.values():
            raise refuse(f"has the {port['protocol']} port {port['port']}, but the mesh carries only TCP", hint)
    tcp |= _find_renumbered(exposure, [port for number, port in tcp.items() if number not in numbers])
    if missing := [number for number in numbers if number not in tcp]:
        raise refuse(f"has no TCP port {missing[0]}", hint)
    return [tcp[number] for number in numbers or sorted(tcp)]


def _find_renumbered(exposure: Exposure, ports: Sequence[Manifest]) -> dict[int, Manifest]:
    """Return those ports that have an exposed port's name, with the number that callers use.

    Proxies find the pods by the port's name, so a changed number must not block a repair.
    """
    stored = {port.name: port.port for port in exposure.ports}
    return {number: port | {"port": number} for port in ports if (number := stored.get(port.get("name", "")))}
