"""Define the settings of a cluster's firewall, load balancers and routes, and store them in the cluster's folder."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.lab.topology import Cluster

MAX_PORT = 65_535


@dataclass(frozen=True)
class Openings:
    """Rules that a user added to a firewall.

    The API server may connect to pods on ``tcp_ports``, and pods may send to each other on ``udp_ports``.
    With ``api_server``, other clusters may connect to the API server.
    """

    tcp_ports: tuple[int, ...] = ()
    udp_ports: tuple[int, ...] = ()
    api_server: bool = False

    def __or__(self, other: Openings) -> Openings:
        """Return the rules of both."""
        return Openings(
            tuple(sorted({*self.tcp_ports, *other.tcp_ports})),
            tuple(sorted({*self.udp_ports, *other.udp_ports})),
            self.api_server or other.api_server,
        )


CLOSED = Openings()


@dataclass(frozen=True)
class ApiPath:
    """The path from this machine to an API server. ``delay_s`` applies to each direction, and 0 turns a fault off.

    The path loses one of ``drop_every`` new connections, and resets all connections every ``cut_every_s``.
    """

    delay_s: float = 0.0
    drop_every: int = 0
    cut_every_s: float = 0.0


DIRECT = ApiPath()


@dataclass(frozen=True)
class Settings:
    """The settings of a cluster's firewall, load balancers and routes, and of the path to its API server.

    With ``strict``, the cluster has the restrictions of managed clusters.
    """

    firewall: bool = False
    openings: Openings = CLOSED
    load_balancer_delay_s: float = 0.0
    routed_pods: bool = False
    api_path: ApiPath = DIRECT
    strict: bool = False


@dataclass(frozen=True)
class SettingsChange:
    """New values for a cluster's settings. None keeps the current value.

    ``openings`` replace the current rules if ``firewall`` is set. Otherwise, they are added to the current rules.
    """

    firewall: bool | None = None
    openings: Openings = CLOSED
    load_balancer_delay_s: float | None = None
    routed_pods: bool | None = None
    api_delay_s: float | None = None
    api_drop_every: int | None = None
    api_cut_every_s: float | None = None
    strict: bool | None = None

    @classmethod
    def create_reset(cls, wanted: Settings) -> SettingsChange:
        """Return a change that replaces all values."""
        return cls(
            firewall=wanted.firewall,
            openings=wanted.openings,
            load_balancer_delay_s=wanted.load_balancer_delay_s,
            routed_pods=wanted.routed_pods,
            api_delay_s=wanted.api_path.delay_s,
            api_drop_every=wanted.api_path.drop_every,
            api_cut_every_s=wanted.api_path.cut_every_s,
            strict=wanted.strict,
        )

    def applied(self, old: Settings) -> Settings:
        """Return a copy of ``old`` with the new values."""
        delay_s = old.load_balancer_delay_s if self.load_balancer_delay_s is None else self.load_balancer_delay_s
        routed_pods = old.routed_pods if self.routed_pods is None else self.routed_pods
        api_path = ApiPath(
            delay_s=old.api_path.delay_s if self.api_delay_s is None else self.api_delay_s,
            drop_every=old.api_path.drop_every if self.api_drop_every is None else self.api_drop_every,
            cut_every_s=old.api_path.cut_every_s if self.api_cut_every_s is None else self.api_cut_every_s,
        )
        return Settings(
            firewall=old.firewall if self.firewall is None else self.firewall,
            openings=old.openings | self.openings if self.firewall is None else self.openings,
            load_balancer_delay_s=delay_s,
            routed_pods=routed_pods,
            api_path=api_path,
            strict=old.strict if self.strict is None else self.strict,
        )

    def check(self, name: str, old: Settings) -> None:
        """Raise UsageError if the change adds rules to a cluster that has no firewall afterwards."""
        if self.openings != CLOSED and not self.applied(old).firewall:
            options = [f"--open-port {port}" for port in format_ports(self.openings)]
            options += ["--open-api-server"] if self.openings.api_server else []
            raise UsageError(
                "can't add a firewall rule: the firewall is off",
                hint=f"turn on the firewall too: meshkit lab up {name} --firewall {' '.join(options)}",
                scope=name,
            )


def parse_port(text: str) -> Openings:
    """Return the rule for a port such as ``8080`` or ``8301/udp``, or raise UsageError."""
    match = re.fullmatch(r"([0-9]{1,5})(?:/(tcp|udp))?", text.strip().lower())
    if not match or not 1 <= int(match[1]) <= MAX_PORT:
        raise UsageError(
            f"invalid port: {text!r}", hint=f"use a number from 1 to {MAX_PORT}, and add /udp for UDP: 8080 or 8301/udp"
        )
    ports = (int(match[1]),)
    return Openings(udp_ports=ports) if match[2] == "udp" else Openings(tcp_ports=ports)


def format_ports(openings: Openings) -> list[str]:
    """Return the open ports in the form that ``parse_port`` reads."""
    return [*(f"{port}/tcp" for port in openings.tcp_ports), *(f"{port}/udp" for port in openings.udp_ports)]


def desired_file(cluster: Cluster) -> Path:
    """Return the file with the settings that the user chose."""
    return cluster.folder / "traffic.json"


def active_file(cluster: Cluster) -> Path:
    """Return the file with the settings that are in effect. The controller writes it after it has loaded the rules."""
    return cluster.folder / "traffic-active.json"


def read(file: Path) -> Settings:
    """Return the settings in a file, or the defaults if the file does not exist."""
    try:
        stored = json.loads(file.read_text())
    except FileNotFoundError:
        return Settings()
    rules = stored["openings"]
    openings = Openings(tuple(rules["tcp_ports"]), tuple(rules["udp_ports"]), rules["api_server"])
    return Settings(
        firewall=stored["firewall"],
        openings=openings,
        load_balancer_delay_s=stored["load_balancer_delay_s"],
        routed_pods=stored.get("routed_pods", False),
        api_path=ApiPath(**stored.get("api_path", {})),
        strict=stored.get("strict", False),
    )


def write(file: Path, settings: Settings) -> None:
    """Replace a file with settings, so that another process never reads a part of it."""
    partial = file.with_suffix(".partial")
    partial.write_text(json.dumps(asdict(settings)))
    partial.replace(file)
