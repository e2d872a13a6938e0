"""Parse the sources and destinations of probes, such as ``aks``, ``aks/frontend``, ``db.example:5432`` or a URL."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import host_port
from meshkit.base.protocols import urls
from meshkit.probes.probe_spec import LOCAL

FORMS = "a datacenter (aks), a service (aks/frontend), host:port or a URL"
SOURCES = "a datacenter (aks), a service (aks/frontend), or local for this machine"
URL_EXAMPLES = "postgres://app@db.example/shop, grpc://api.example:50051 or dns://10.0.0.10/example.com"

_HOST_PORT = re.compile(r"(?:\[(?P<v6>[0-9a-fA-F:.]+)\]|(?P<host>[^\s:/]+)):(?P<port>\d{1,6})")
_HOST = re.compile(r"[\w\x80-\U0010ffff-]*[.:\u3002][\w\x80-\U0010ffff.:-]*")
"""An IP address or a name with a dot. A single word is more likely a misspelled datacenter."""


@dataclass(frozen=True)
class ServiceLocation:
    """A datacenter, or a service in a datacenter."""

    datacenter: str
    service: str = ""


@dataclass(frozen=True)
class Address:
    """An address outside the mesh. ``mechanism`` is empty unless the address is a URL."""

    mechanism: str = ""
    fields: Mapping[str, Any] = field(default_factory=dict)


def parse_source(text: str, datacenters: Sequence[str]) -> ServiceLocation:
    """Parse the source of a probe, or raise UsageError."""
    return ServiceLocation(LOCAL) if text == LOCAL else _parse_location(text, (*datacenters, LOCAL), SOURCES)


def parse_destination(text: str, datacenters: Sequence[str]) -> ServiceLocation | Address:
    """Parse the destination of a probe, or raise UsageError."""
    if text == LOCAL:
        raise UsageError("local can only be the source of a probe", hint=f"use {FORMS}")
    return parse_address(text) or _parse_location(text, datacenters, FORMS)


def parse_address(text: str) -> Address | None:
    """Parse a URL or a host, or return None if the text is neither. Raise UsageError for an invalid URL."""
    if text.lower().startswith(("http://", "https://")):
        return Address("http", {"url": text})
    if "://" in text:
        try:
            return _convert_url(urls.parse_url(text))
        except ValueError as error:
            raise UsageError(f"invalid URL: {error}", hint=f"use a URL such as {URL_EXAMPLES}") from None
    if match := _HOST_PORT.fullmatch(text):
        return Address(fields={"host": match["v6"] or match["host"], "port": int(match["port"])})
    if _HOST.fullmatch(text):
        return Address(fields={"host": text})
    return None


def _convert_url(url: urls.ServerUrl) -> Address:
    """Return the mechanism and the fields for a URL, which has no password anymore."""
    scheme = urls.SCHEMES.get(url.scheme, urls.Scheme(""))
    fields: dict[str, Any] = {"host": url.host, "port": url.port}
    name = url.path[1:]
    if url.mongo:
        raise ValueError("probes don't speak MongoDB's protocol, so name one member as tcp://HOST:PORT")
    if scheme.protocol in ("http", "http2"):
        location = f"{'https' if scheme.has_tls else 'http'}://{host_port(url.host, url.port)}{url.path}"
        return Address("http", {"url": location, "version": "2" if scheme.protocol == "http2" else "1.1"})
    if scheme.protocol == "dns":
        return Address("dns", {"server": url.host, "port": url.port} | ({"name": name} if name else {}))
    if scheme.protocol in ("", "ssh"):
        return Address("udp" if url.scheme == "udp" else "tcp", fields)
    optional = {
        "tls": scheme.has_tls,
        "service": name.partition("/")[0],
        "user": url.user,
        "database": url.database,
        "sslmode": "" if url.tls_mode == "prefer" else url.tls_mode,
    }
    return Address(scheme.protocol, fields | {key: value for key, value in optional.items() if value})


def _parse_location(text: str, datacenters: Sequence[str], forms: str) -> ServiceLocation:
    datacenter, slash, service = text.partition("/")
    if datacenter not in datacenters:
        raise UsageError(f"{text}: {describe_unknown(datacenter, datacenters, 'datacenter')}", hint=f"use {forms}")
    if slash and not service:
        raise UsageError(f"{text}: no service name given", hint=f"add a service, as in {datacenter}/backend")
    return ServiceLocation(datacenter, service)
