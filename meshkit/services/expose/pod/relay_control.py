"""Write the relay's settings, and read its state, its counters and the ends of its TCP connections."""

from __future__ import annotations

import hashlib
import json
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod.agent_state import Applied
from meshkit.services.expose.pod.peer_routing import Routing
from meshkit.services.expose.pod.proxy_names import ANY_HOST, MESH_PORT
from meshkit.services.expose.pod.proxy_view import Address, Export, Import, View, get_member_group, has_affinity
from meshkit.services.expose.pod.relay import relay_contract
from meshkit.services.expose.pod.relay.relay_contract import (
    Counters,
    Ending,
    ExportSettings,
    ImportSettings,
    PeerSettings,
    Settings,
    Status,
)

RELAY = "relay"
"""The relay's name among the versions of Envoy's files."""

REQUEST_S = 3.0
SILENT = "the relay doesn't respond"
SILENT_S = 2 * REQUEST_S
"""After a timeout, only the agent's regular test waits for the relay. It ends within this time."""

DIAL_S = 5.0
"""The time for a handshake with a peer, unless a node is lost."""

USUAL_ATTEMPTS = 2
RESPONSIVE_ATTEMPTS = 10
"""While a peer responds, a failed handshake shows only that one of several gateways or proxies is bad."""

SHORT_ATTEMPTS = 30
"""With a lost node, as few as one of six attempts works."""


def create_settings(applied: Applied) -> Settings:
    """Return the relay's settings for a decision."""
    view = applied.view
    settings = Settings(
        version="",
        spiffe_id=view.get_spiffe_id(view.config["identity"], view.config["datacenter"]),
        roots=view.roots,
        certificate_digest=_hash(view.leaf["CertPEM"]),
        host=ANY_HOST,
        mesh_port=MESH_PORT,
        siblings=list_siblings(view),
        ready_siblings=view.find_proxies(),
        connections=view.limits["connections"],
        intentions=list(view.intentions or ()),
        names=view.config.get("names", {}),
        peers={identity: _describe_peer(applied, identity) for identity in view.peers},
        imports=[_describe_import(each, applied.get_routing(each)) for each in view.imports],
        exports=[_describe_export(view, each) for each in view.exports],
    )
    return settings | {"version": _hash(json.dumps(settings))}


def list_siblings(view: View) -> list[Address]:
    """Return the mesh ports of the namespace's proxies, also of the unready ones."""
    return [(host, MESH_PORT) for host in sorted(view.proxy_addresses - {"127.0.0.1"})]


def _describe_peer(applied: Applied, identity: str) -> PeerSettings:
    view = applied.view
    datacenter = view.peers[identity]["datacenter"]
    detour = view.get_detour(identity)
    is_own = view.is_own(identity)
    usual = RESPONSIVE_ATTEMPTS if identity in view.responsive_peers else USUAL_ATTEMPTS
    return PeerSettings(
        spiffe_id=view.get_spiffe_id(identity, datacenter),
        server_name="" if is_own else view.get_server_name(identity, datacenter),
        addresses=[] if is_own else list(detour.gateways) or view.find_peer(identity),
        timeout_s=detour.connect_timeout_s or DIAL_S,
        attempts=SHORT_ATTEMPTS if detour.connect_timeout_s else usual,
        renewals=detour.renewals,
        is_used=not is_own and identity in view.responsive_peers and applied.is_used(identity),
    )


def _describe_import(port: Import, routing: Routing) -> ImportSettings:
    return ImportSettings(
        key=port["key"],
        is_http=port["protocol"] != "tcp",
        listen=port["listen"],
        peers=port["peers"],
        weights=dict(routing.weights),
        lost=sorted(routing.lost),
        outage_s=port["outage_s"],
        group=get_member_group(port),
    )


def _describe_export(view: View, export: Export) -> ExportSettings:
    is_http = export["protocol"] != "tcp"
    targets = [(export["host"], export["port"])] if export["host"] else view.find_pods(export)
    is_closed = not is_http and view.is_switched_off(export["name"], view.config["datacenter"])
    callers = {} if is_closed else view.list_callers(export)  # the relay resets the streams of unlisted callers
    return ExportSettings(
        key=export["key"],
        is_http=is_http,
        callers=[view.get_spiffe_id(name, datacenter) for name, datacenter in callers.items()],
        targets=[] if is_http else targets,
        is_host=bool(export["host"]),
        is_distant=bool(export["host"]),
        skips_pods=not is_http and view.can_skip_pods(export),
        has_affinity=has_affinity(export),
    )


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


class RelayFiles:
    """The relay's files in the working directory, which is in memory."""

    def __init__(self) -> None:
        self.version = ""

    def update(self, applied: Applied) -> None:
        """Replace the files if they have changed, and wait until the relay has read them."""
        settings = create_settings(applied)
        if settings["version"] == self.version:
            return
        leaf = applied.view.leaf
        _replace(relay_contract.CERTIFICATE_FILE, f"{leaf['CertPEM']}\n{leaf['PrivateKeyPEM']}")
        _replace(relay_contract.SETTINGS_FILE, json.dumps(settings))
        self.version = settings["version"]
        with suppress(RequestError):  # a starting relay reads them by itself, and the status page reports a silent one
            read_status()


def _replace(name: str, text: str) -> None:
    new = Path(f"{name}.new")
    new.write_text(text, encoding="ascii")
    new.replace(name)


class Client:
    """Sends requests to the relay. Each page of the agent needs several, so a silent relay must not delay each one."""

    def __init__(self) -> None:
        self._silent_until = 0.0
        self._counters = NO_COUNTERS

    def read_status(self, request: str = relay_contract.STATUS) -> Status:
        """Return the relay's state. Raise RequestError if it doesn't respond."""
        return cast("Status", self._request(request))

    def read_counters(self) -> Counters:
        """Return the current counters, or none if the relay has ended. Zeros from a silent one would mean a restart."""
        try:
            self._counters = self._request(relay_contract.COUNTERS)
        except RequestError:
            if time.monotonic() >= self._silent_until:
                self._counters = NO_COUNTERS
        return self._counters

    def _request(self, request: str) -> Any:
        if request in (relay_contract.STATUS, relay_contract.COUNTERS) and time.monotonic() < self._silent_until:
            raise RequestError(SILENT)
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(REQUEST_S)
                connection.connect(relay_contract.CONTROL_SOCKET)
                connection.sendall(request.encode())
                with connection.makefile("rb") as answer:
                    found = json.load(answer)
        except (OSError, ValueError) as error:
            is_silent = isinstance(error, TimeoutError | BlockingIOError)
            self._silent_until = time.monotonic() + SILENT_S if is_silent else 0.0
            raise RequestError(SILENT) from error
        self._silent_until = 0.0
        return found


NO_COUNTERS = Counters(uptime_s=0, tallies={}, events={})
_CLIENT = Client()
read_status = _CLIENT.read_status
read_counters = _CLIENT.read_counters


def reset_client(address: str, port: int) -> None:
    """Reset the connections from an address to one of the relay's ports. Raise RequestError."""
    read_status(f"{relay_contract.RESET} {address} {port}")


def find_unapplied(versions: Mapping[str, str]) -> list[str]:
    """Return ``RELAY`` unless the relay responds, and has applied the written settings."""
    with suppress(RequestError):
        if read_status()["version"] == versions.get(RELAY):
            return []
    return [RELAY]


def follow_endings() -> Iterator[list[Ending]]:
    """Yield the TCP connections that have ended, until the relay ends. Yield nothing while no relay listens."""
    with socket.socket(socket.AF_UNIX) as connection, suppress(OSError):
        connection.connect(relay_contract.CONTROL_SOCKET)
        connection.sendall(relay_contract.ENDINGS.encode())
        with connection.makefile("rb") as lines:
            yield from (list(map(Ending._make, json.loads(line))) for line in lines if line.endswith(b"\n"))
