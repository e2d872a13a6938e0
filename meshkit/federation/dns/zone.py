"""Add meshkit's entry for the zone ``consul`` to the configuration of a DNS server, or remove it.

meshkit's entry is marked and comes first. All other content stays the same, so removing the entry restores the original
configuration.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from typing import Any

from meshkit.consul.names import DOMAIN
from meshkit.errors import MeshkitError

BEGIN, END = "# BEGIN meshkit", "# END meshkit"
SERVER = "meshkit"
"""The name of meshkit's entry in the server list of OpenShift's DNS operator."""

BYTE_ORDER_MARK = "\ufeff"
"""The byte order mark, which CoreDNS accepts only at the start of a file."""

_OVER_TCP = " {\n        force_tcp\n    }"
"""The options of the plugin forward. Firewalls between nodes, as in terraform-aws-eks, allow UDP only on port 53."""

_BLOCK = re.compile(rf"{BEGIN}\b.*?{END}\b[^\n]*\n?", re.DOTALL)
_STUB_DOMAIN = re.compile(rf'^{{"{DOMAIN}" : \[[^]]*\]}}$|"{DOMAIN}" : \[[^]]*\],? ')
"""Matches meshkit's entry in JSON. JSON has no comments, so a space before the colon marks the entry."""

_WORD = re.compile(r'#[^\n]*|"(?:[^"\\]|\\.)*"|[^\s#]+', re.DOTALL)
_ZONE = re.compile(rf'"?(?:\w+://)?{DOMAIN}\.?(?::\d+)?"?,?', re.IGNORECASE)
_STUB_ZONE = re.compile(rf'"{DOMAIN}\.?"\s*:', re.IGNORECASE)
_ROOT_PORT = re.compile(r"(?<![^\s,\ufeff])(?:dns://)?\.(:\d+)")


def create_block(address: str, corefile: str = "") -> str:
    """Return a server block that forwards the zone. It uses the port of the Corefile's root zone."""
    port = _ROOT_PORT.search(corefile)
    return (
        f"{BEGIN}: meshkit dns disable removes this block\n"
        f"{DOMAIN}{port[1] if port else ''} {{\n    errors\n    cache 5\n    forward . {address}{_OVER_TCP}\n}}\n"
        f"{END}\n"
    )


def use_udp(setting: Any) -> Any:
    """Return a setting in which meshkit's server block forwards over UDP, as earlier versions of meshkit wrote it."""
    return _BLOCK.sub(lambda block: block[0].replace(_OVER_TCP, ""), setting) if isinstance(setting, str) else setting


def edit_corefile(text: str | None, address: str, corefile: str) -> str | None:
    """Return a Corefile, or a file that it imports, with meshkit's entry. Without an address, remove the entry."""
    rest = _BLOCK.sub("", text or "")
    if BEGIN in rest or END in rest:
        raise MeshkitError(f'found only one of the comments "{BEGIN}" and "{END}" in the Corefile')
    mark = BYTE_ORDER_MARK if rest.startswith(BYTE_ORDER_MARK) else ""
    block = create_block(address, corefile) if address else ""
    return mark + block + rest.removeprefix(mark) or None


def edit_stub_domains(text: str | None, address: str, _: str) -> str | None:
    """Return the JSON object from kube-dns's ConfigMap with meshkit's entry. Without an address, remove the entry."""
    rest = _STUB_DOMAIN.sub("", text or "")
    if not address:
        return rest or None
    entry = f'"{DOMAIN}" : ["{address}"]'
    try:
        comma = "," if json.loads(rest or "{}") else ""
    except ValueError as error:
        raise MeshkitError(f"stubDomains is not valid JSON: {error}") from error
    return rest.replace("{", f"{{{entry}{comma} ", 1) if rest else f"{{{entry}}}"


def edit_servers(servers: list[Any] | None, address: str, _: str) -> list[Any] | None:
    """Return the servers of OpenShift's DNS operator with meshkit's entry. Without an address, remove the entry.

    The operator adds defaults to each entry, so compare only the address.
    """
    ours = [server for server in servers or () if server["name"] == SERVER]
    if address and [server["forwardPlugin"]["upstreams"] for server in ours] == [[address]]:
        return servers
    rest = [server for server in servers or () if server["name"] != SERVER]
    entry = {"name": SERVER, "zones": [DOMAIN], "forwardPlugin": {"upstreams": [address]}}
    return [*rest, entry] if address else rest or None


EDITORS: Mapping[str, Callable[[Any, str, str], Any]] = {
    "corefile": edit_corefile,
    "stub-domains": edit_stub_domains,
    "servers": edit_servers,
}
"""The functions that edit a DNS server's configuration, by the ``format`` in ``platforms.yaml``."""


def has_zone(setting: Any) -> bool:
    """Return whether a Corefile, stub domains or a list of servers forward the zone."""
    if isinstance(setting, list):
        return any(DOMAIN in server["zones"] for server in setting)
    depth, previous = 0, ""
    for word in _WORD.findall(setting or ""):
        if _ZONE.fullmatch(word) and (not depth or previous == "forward"):
            return True
        depth += (word == "{") - (word == "}")
        previous = word
    return bool(_STUB_ZONE.search(setting or ""))
