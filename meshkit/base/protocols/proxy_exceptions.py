"""Decide whether NO_PROXY exempts a host from an HTTP proxy.

The variable has no standard. ``urllib.request.proxy_bypass`` knows no address ranges, which Go and curl both accept.
These two differ in a domain with a leading dot: for Go it stands only for the subdomains.
https://pkg.go.dev/golang.org/x/net/http/httpproxy#Config
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address, ip_network

LOOPBACK = "localhost,127.0.0.0/8,::1"
"""The entries that Go adds to each list."""


def is_exempt(host: str, entries: str, *, port: int | None = None, like_go: bool = False) -> bool:
    """Return whether a host matches one of the domains, addresses and ranges in a list, or the list has ``*``.

    An entry with a port applies only to that ``port``. By default, domains match as for curl.
    """
    host = host.lower()
    for entry in entries.lower().replace(",", " ").split():
        with suppress(ValueError):
            if ip_address(host) in ip_network(entry, strict=False):
                return True
        domain = (entry.removesuffix(f":{port}") if port else entry).strip("[]").lstrip("*")
        if entry == "*" or (domain and _is_in_domain(host, domain, like_go=like_go)):
            return True
    return False


def _is_in_domain(host: str, domain: str, *, like_go: bool) -> bool:
    if like_go:
        return host == domain or host.endswith(f".{domain.removeprefix('.')}")
    return f".{host.rstrip('.')}".endswith(f".{domain.strip('.')}")
