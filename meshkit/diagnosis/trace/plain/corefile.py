"""Find the servers to which CoreDNS forwards a name (https://coredns.io/plugins/forward/)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from meshkit.base.model.federation import is_address
from meshkit.diagnosis.trace.plain.network_policies import DNS_PORT

FORWARD = re.compile(r"(?m)^[ \t]*forward[ \t]+(\S+)[ \t]+([^{\n]+)(?:\{([^}]*)\})?")
SERVER = re.compile(r"(?:dns://)?\[?(.+?)\]?(?::(\d{1,5}))?")


class Forward(NamedTuple):
    """A forward directive. ``servers`` has only those that take plain DNS, and none from a file."""

    config_map: str
    servers: list[tuple[str, int]]
    is_sequential: bool


def find_forward(files: Mapping[str, str], name: str) -> Forward | None:
    """Return the directive for a name, or None if CoreDNS may answer itself. ``files`` has each ConfigMap's text."""
    blocks = [
        (len(zone), config_map, body)
        for config_map, text in files.items()
        for zone, body in _split_blocks(text)
        if _is_in_zone(name, zone)
    ]
    _, config_map, body = max(blocks, default=(0, "", ""))
    own_zones = " ".join(re.findall(r"(?m)^[ \t]*(?:kubernetes|except)[ \t]+([^{\n]+)", body)).split()
    has_record = name in FORWARD.sub("", body).split()  # as with the plugins hosts and rewrite
    if has_record or any(_is_in_zone(name, each) for each in own_zones):
        return None
    for zone, targets, options in FORWARD.findall(body):
        if _is_in_zone(name, zone):
            servers = [server for each in targets.split() if (server := parse_server(each))]
            return Forward(config_map, [] if "force_tcp" in options else servers, "sequential" in options)
    return None


def parse_server(text: str) -> tuple[str, int] | None:
    """Return the address and the port of a server, or None for a file or another transport."""
    if is_address(text):
        return text, DNS_PORT
    found = SERVER.fullmatch(text)
    return (found[1], int(found[2] or DNS_PORT)) if found and is_address(found[1]) else None


def _split_blocks(text: str) -> Iterator[tuple[str, str]]:
    """Yield each zone with the body of its server block."""
    text = re.sub(r"#.*|\{\$\w+\}", "", text)
    depth = 0
    start = 0
    zones: list[str] = []
    for brace in re.finditer(r"[{}]", text):
        depth += 1 if brace[0] == "{" else -1
        if (brace[0], depth) == ("{", 1):
            zones = text[start : brace.start()].rpartition("\n")[2].replace(",", " ").split()
            start = brace.end()
        elif depth == 0:
            yield from ((each.removeprefix("dns://").partition(":")[0], text[start : brace.start()]) for each in zones)
            start = brace.end()


def _is_in_zone(name: str, zone: str) -> bool:
    return zone == "." or f".{name}".endswith(f".{zone.lower().rstrip('.')}")
