"""Find the address of a probe's target, and the Service or the namespace that the address names."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from meshkit.probes.probe import ProbeTarget


_NAMESPACE = r"([a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?)"
_SERVICE = re.compile(rf"[^.]+\.{_NAMESPACE}|.+?\.{_NAMESPACE}\.svc(?:\..*)?")


def get_address(target: ProbeTarget) -> tuple[str, int]:
    """Return the host or the DNS name of a target, and its TCP port or 0."""
    if url := getattr(target, "url", ""):
        parts = urlsplit(url)
        return parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
    host = getattr(target, "host", "") or getattr(target, "name", "")
    return host, 0 if target.mechanism in ("dns", "udp", "path") else getattr(target, "port", 0)


def is_service(host: str, name: str, namespaces: Collection[str]) -> bool:
    """Return whether a host is the Service with this name in one of the namespaces, or one of its members."""
    namespace = get_namespace(host)
    return namespace in namespaces and f".{name}.{namespace}." in f".{host.lower()}."


def get_namespace(host: str) -> str:
    """Return the namespace in a name such as ``web.shop`` or ``web.shop.svc``, or an empty string."""
    found = _SERVICE.fullmatch(host.lower())
    return found[1] or found[2] if found else ""
