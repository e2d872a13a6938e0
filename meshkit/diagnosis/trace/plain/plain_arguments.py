"""Define the source, the destination and the options of a trace without a federation."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, field
from typing import Literal, get_args
from urllib.parse import quote

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import is_address
from meshkit.base.protocols.urls import OVER_UDP, SCHEMES, ServerUrl, parse_url
from meshkit.base.redaction import shorten
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE

Via = Literal["auto", "ephemeral", "stand-in", "objects"]
DEFAULT_PORTS = {"http": 80, "https": 443, "h2c": 80, "h2": 443, "grpcs": 443}
MAX_PORT = 65_535
MAX_CONNECTIONS = 1000

HOST = re.compile(r"(?=.{1,254}$)([-\w]{1,63}\.)*[-\w]{1,63}\.?", re.ASCII)


@dataclass(frozen=True)
class ObjectName:
    """A workload or a Service. ``port`` is the number or the name of a Service's port."""

    cluster: str
    namespace: str
    name: str
    port: str = ""
    kind: str = ""
    """The kind of the object, if the user named it."""

    def __str__(self) -> str:
        return f"{self.cluster}/{self.namespace}/{self.name}" + (f":{self.port}" if self.port else "")


@dataclass(frozen=True)
class Target(ServerUrl):
    """The host and port to connect to. ``scheme`` is empty if the user didn't name a protocol."""

    @property
    def authority(self) -> str:
        """Return the value of the Host header."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if DEFAULT_PORTS.get(self.scheme) == self.port else f"{host}:{self.port}"

    @property
    def transport(self) -> str:
        """Return TCP or UDP, or an empty string if the Service's ports decide."""
        if self.scheme in OVER_UDP:
            return "UDP"
        return "TCP" if self.scheme or self.path != "/" else ""

    def __str__(self) -> str:
        """Return the URL without its query, which can contain secrets."""
        if self.mongo and self.mongo.uses_srv:
            return f"mongodb+srv://{self.host}"
        if self.mongo:
            others = (Target(host, port).authority for host, port in self.mongo.other_hosts)
            return f"mongodb://{','.join((self.authority, *others))}"
        scheme = self.scheme.replace("http", "ws") if self.is_websocket else self.scheme
        path = f"/{self.database}" if self.database else self.path.partition("?")[0].removesuffix("/")
        user = f"{self.user}@" if self.user else ""
        return f"{scheme}://{user}{self.authority}{path}" if scheme else self.authority


@dataclass(frozen=True)
class TraceOptions:
    """The options of a trace. ``ca`` contains PEM certificates. Tests whose value is zero don't run."""

    path: str = "/"
    via: Via = "auto"
    image: str = DEFAULT_IMAGE
    ca: str = ""
    timeout_s: float = 5.0
    watch_s: float = 0.0
    idle_s: float = 0.0
    connections: int = 0
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """Names and values of request headers. They replace the defaults, and an empty value removes a default."""

    def __post_init__(self) -> None:
        if self.via not in get_args(Via):
            raise UsageError(f"--via: invalid value {self.via!r}", hint=f"use one of {', '.join(get_args(Via))}")
        if not re.fullmatch(r"[a-zA-Z0-9][-\w.:/@]{0,510}", self.image, re.ASCII):
            raise UsageError(
                f"--image: invalid name {shorten(self.image, 80)!r}", hint=f"use a name such as {DEFAULT_IMAGE}"
            )
        if not 0 <= self.connections <= MAX_CONNECTIONS:
            raise UsageError("--connections is out of range", hint=f"use a number up to {MAX_CONNECTIONS}")


def is_in_range(address: str, cidr: str) -> bool:
    """Return whether a range contains an address. Kubernetes accepts leading zeros, spaces and host bits in ranges."""
    try:
        network = ipaddress.ip_network(re.sub(r"\b0+(?=\d)", "", cidr.strip()), strict=False)
        return ipaddress.ip_address(address) in network
    except ValueError:
        return False


def is_private(address: str) -> bool:
    """Return whether an address is not routed on the internet."""
    return is_address(address) and not ipaddress.ip_address(address).is_global


def encode_path(path: str) -> str:
    """Return a URL path with only ASCII characters."""
    return quote(path, safe="/?%:@!$&'()*+,;=[]", errors="replace")


def parse_target(text: str, path: str = "/") -> Target:
    """Parse a URL or ``HOST:PORT[/PATH]``. ``path`` is the value of --path."""
    try:
        url = parse_url(text)
    except ValueError as error:
        raise create_destination_error(str(error)) from None
    others = url.mongo.other_hosts if url.mongo else ()
    if not _is_host(url.host) or not all(_is_host(host) for host, _ in others):
        raise create_destination_error(f"expected a host name and a port from 1 to {MAX_PORT}")
    if "/" not in (url.path, path):
        raise UsageError("--path can't be combined with a URL that has a path", hint="remove --path")
    if path != "/" and url.scheme not in ("", "tcp") and SCHEMES[url.scheme].protocol not in ("http", "http2"):
        raise UsageError(f"--path can't be combined with {url.scheme}://", hint="remove --path")
    return Target(**vars(url) | {"path": encode_path(path if url.path == "/" else url.path)})


def _is_host(host: str) -> bool:
    return is_address(host) or bool(HOST.fullmatch(host) and not host.replace(".", "").isdigit())


def create_destination_error(why: str) -> UsageError:
    """Return the error for an invalid destination. ``why`` must not quote it, because it can contain a password."""
    hint = "use HOST:PORT, or a URL such as http://backend:8080/healthz or postgres://app@db:5432/shop"
    return UsageError(f"invalid destination: {why}", hint)
