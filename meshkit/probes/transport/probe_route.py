"""Choose the IP version, the source address and the HTTP proxy of a probe."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import ip_address
from urllib.parse import unquote, urlsplit

from meshkit.base.protocols.proxy_exceptions import is_exempt
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.transport.logins import Login, format_basic

ENVIRONMENT = "environment"
FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}


@dataclass(frozen=True)
class DirectRoute:
    """The IP version, or 0 for both, and the source address."""

    ip: int = 0
    source: str = ""

    def __post_init__(self) -> None:
        if self.ip not in (0, *FAMILIES):
            raise ValueError(f"ip must be 4 or 6, not {self.ip}")
        if self.ip not in (0, self.version):
            raise ValueError(f"source is not an IPv{self.ip} address")

    @cached_property
    def version(self) -> int:
        """The IP version that the options require, or 0."""
        return ip_address(self.source).version if self.source else self.ip


@dataclass(frozen=True)
class Proxy:
    """The address of an HTTP proxy. ``authorization`` is the login in its URL, which only variables may have."""

    host: str
    port: int
    authorization: str = field(repr=False)


@dataclass(frozen=True)
class Route(DirectRoute):
    """The route of a TCP connection. ``proxy`` is a URL or ``environment``. ``no_proxy`` has domains and networks."""

    proxy: str = ""
    proxy_auth: Login | None = None
    no_proxy: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        super().__post_init__()
        if (self.proxy_auth or self.no_proxy) and not self.proxy:
            raise ValueError("proxy_auth and no_proxy need the key proxy")
        if self.proxy not in ("", ENVIRONMENT) and _parse_proxy(self.proxy) is None:
            raise ValueError(f"proxy must be {ENVIRONMENT} or a URL such as http://proxy.example:3128")

    def find_proxy(self, host: str, scheme: str = "https") -> Proxy | None:
        """Return the proxy for a host, or None. ``scheme`` selects the variable."""
        if not self.proxy or is_exempt(host, ",".join(self.no_proxy)):
            return None
        url = read_proxy_variable(host, scheme) if self.proxy == ENVIRONMENT else self.proxy
        proxy = _parse_proxy(url)
        if url and proxy is None:
            raise ProbeFailed("proxy_failed", f"the variable {scheme}_proxy or all_proxy is not an http:// URL")
        return proxy


def read_proxy_variable(host: str, scheme: str) -> str:
    """Return the URL of the proxy that the environment names for a host, or an empty string."""
    if is_exempt(host, _read_variable("no_proxy")):
        return ""
    url = _read_variable(f"{scheme}_proxy") or _read_variable("all_proxy")
    return f"http://{url}" if url and "://" not in url else url


def _read_variable(name: str) -> str:
    return os.environ.get(name) or os.environ.get(name.upper(), "")


def _parse_proxy(url: str) -> Proxy | None:
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme == "http" and parts.hostname and parts.path in ("", "/") and parts.port != 0:
            user = unquote(parts.username or "")
            password = unquote(parts.password or "")
            login = format_basic(user, password) if user or password else ""
            return Proxy(parts.hostname, parts.port or 80, login)
    return None
