"""Read the zones in the configuration of a DNS server, and add or remove meshkit's entry for a zone.

There are three formats: a Corefile (https://coredns.io/manual/configuration/), the stub domains of kube-dns, and the
servers of OpenShift's DNS operator. meshkit's entry is marked and comes first. All other content stays the same, so
removing the entry restores the original configuration. These functions work on text, and read no cluster.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import OWN_ZONE, SHARED_NAMESPACE, STANDARD_ZONE
from meshkit.mesh.consul.consul_names import DNS_PORT, DNS_SERVICE, DOMAIN

BYTE_ORDER_MARK = "\ufeff"
"""The byte order mark, which CoreDNS accepts only at the start of a file."""

_OVER_TCP = " {\n        force_tcp\n    }"
"""The options of the plugin forward. Firewalls between nodes, as in terraform-aws-eks, allow UDP only on port 53."""


@dataclass(frozen=True)
class Zone:
    """A zone that meshkit forwards to ``service``, in Consul's namespace by default. ``port`` is that of its pods.

    ``owner`` marks the entry. Released versions would remove any entry whose owner begins with the word meshkit.
    """

    domain: str
    owner: str
    service: str
    port: int
    remover: str
    """The command that removes the entry."""
    alternative: str
    """The hint for users who can't forward the zone."""
    namespace: str = ""
    cache_s: int = 5
    is_shuffled: bool = False
    """Whether the addresses in cached answers change their order."""

    @property
    def marks(self) -> tuple[str, str]:
        """Return the comments around the entry in a Corefile."""
        return f"# BEGIN {self.owner}", f"# END {self.owner}"

    @property
    def block(self) -> re.Pattern[str]:
        """Return the pattern of the entry in a Corefile."""
        begin, end = self.marks
        return re.compile(rf"{begin}\b.*?{end}\b[^\n]*\n?", re.DOTALL)

    @property
    def stub_domain(self) -> re.Pattern[str]:
        """Return the pattern of the entry in JSON. A user's entry can have the same form."""
        entry = rf'"{re.escape(self.domain)}" : \["([^"]+)"\]'
        return re.compile(rf"\A{{{entry}}}\Z|{entry},? ")


CONSUL = Zone(
    DOMAIN,
    owner="meshkit",
    service=DNS_SERVICE,
    port=DNS_PORT,
    remover="meshkit dns disable",
    alternative="do without these names, with meshkit dns disable",
)
"""Its entry precedes those of meshkit's other zones."""

EXPORTS_SERVER = "meshkit-exports-dns"
EXPORTS_PORT = 8053
EXPORTS_TTL_S = 1
"""How long caches keep an answer, also the one that a name doesn't exist yet."""

EXPORT_ZONES = {
    domain: Zone(
        domain=domain,
        owner=f"mcs-{domain.removesuffix('.local')}",  # OpenShift allows 15 characters
        service=EXPORTS_SERVER,
        port=EXPORTS_PORT,
        remover="meshkit federate --no-service-exports",
        alternative=f"set 'exportZone: none' in mesh.yaml, and call exports by their names in {SHARED_NAMESPACE}",
        namespace=SHARED_NAMESPACE,
        cache_s=EXPORTS_TTL_S,
        is_shuffled=True,
    )
    for domain in (STANDARD_ZONE, OWN_ZONE)
}


def create_block(address: str, corefile: str = "", zone: Zone = CONSUL) -> str:
    """Return meshkit's entry for a Corefile, which is a server block between two comments."""
    begin, end = zone.marks
    return f"{begin}: {zone.remover} removes this block\n{create_server_block(address, corefile, zone)}{end}\n"


def create_server_block(address: str, corefile: str, zone: Zone, plugins: Sequence[str] = ()) -> str:
    """Return a server block that forwards the zone. It uses the port of the Corefile's root zone."""
    port = _find_root_port(corefile)
    shuffle = ["loadbalance"] if zone.is_shuffled else []
    lines = ["errors", f"cache {zone.cache_s}", *shuffle, *plugins, f"forward . {address}{_OVER_TCP}"]
    body = "".join(f"    {line}\n" for line in lines)
    return f"{zone.domain}{':' if port else ''}{port} {{\n{body}}}\n"


def use_udp(setting: Any) -> Any:
    """Return a setting in which Consul's server block forwards over UDP, as earlier versions of meshkit wrote it."""
    if not isinstance(setting, str):
        return setting
    return CONSUL.block.sub(lambda block: block[0].replace(_OVER_TCP, ""), setting)


def edit_corefile(text: str | None, address: str, corefile: str, zone: Zone = CONSUL) -> str | None:
    """Return a Corefile, or a file that it imports, with meshkit's entry. Without an address, remove the entry."""
    rest = zone.block.sub("", text or "")
    begin, end = zone.marks
    if begin in rest or end in rest:
        raise MeshkitError(f'found only one of the comments "{begin}" and "{end}" in the Corefile')
    start = len(BYTE_ORDER_MARK) if rest.startswith(BYTE_ORDER_MARK) else 0
    if first := CONSUL.block.match(rest, start):
        start = first.end()
    block = create_block(address, corefile, zone) if address else ""
    return rest[:start] + block + rest[start:] or None


def edit_stub_domains(text: str | None, address: str, _: str, zone: Zone = CONSUL) -> str | None:
    """Return the JSON object from kube-dns's ConfigMap with meshkit's entry. Without an address, remove the entry."""
    if zone != CONSUL and (first := find_stub_address(text)) and edit_stub_domains(text, first, "") == text:
        others = edit_stub_domains(edit_stub_domains(text, "", ""), address, "", zone)
        return edit_stub_domains(others, first, "")
    rest = zone.stub_domain.sub("", text or "")
    if not address:
        return rest or None
    entry = f'"{zone.domain}" : ["{address}"]'
    comma = "," if _parse_stub_domains(rest) else ""
    return rest.replace("{", f"{{{entry}{comma} ", 1) if rest else f"{{{entry}}}"


def edit_servers(servers: list[Any] | None, address: str, _: str, zone: Zone = CONSUL) -> list[Any] | None:
    """Return the servers of OpenShift's DNS operator with meshkit's entry. Without an address, remove the entry.

    The operator adds defaults to each entry, so compare only the address.
    """
    ours = [server for server in servers or () if server["name"] == zone.owner]
    if address and [server["forwardPlugin"]["upstreams"] for server in ours] == [[address]]:
        return servers
    rest = [server for server in servers or () if server["name"] != zone.owner]
    entry = {"name": zone.owner, "zones": [zone.domain], "forwardPlugin": {"upstreams": [address]}}
    return [*rest, entry] if address else rest or None


EDITORS: Mapping[str, Callable[[Any, str, str, Zone], Any]] = {
    "corefile": edit_corefile,
    "stub-domains": edit_stub_domains,
    "servers": edit_servers,
}
"""The functions that edit a DNS server's configuration, by the ``format`` in ``platforms.yaml``."""


def is_forwarded(setting: Any, zone: Zone = CONSUL) -> bool:
    """Return whether a Corefile, stub domains or a list of servers forward the zone."""
    if isinstance(setting, list):
        return any(zone.domain in map(_normalize_zone, server.get("zones") or ()) for server in setting)
    try:
        return zone.domain in map(_normalize_zone, _parse_stub_domains(setting))
    except MeshkitError:
        return has_corefile_zone(setting, zone.domain)


def find_stub_address(text: str | None, zone: Zone = CONSUL) -> str:
    """Return the address in a stub domain that has the form of meshkit's entry, or an empty string."""
    found = zone.stub_domain.search(text or "")
    return found[1] or found[2] if found else ""


def _parse_stub_domains(text: str | None) -> dict[str, Any]:
    try:
        found = json.loads(text or "{}")
    except (ValueError, RecursionError) as error:
        raise MeshkitError("stubDomains is not valid JSON") from error
    if not isinstance(found, dict):
        raise MeshkitError("stubDomains is not a JSON object")
    return found


COREFILE = "Corefile"
DEFAULT_PORT = "53"
MAX_IMPORTS = 100
"""The maximum number of imports that meshkit follows, because files can import each other."""

_WORD = re.compile(r'#[^\n]*|"(?:[^"\\]|\\.)*"|[^\s#\ufeff]+|\n', re.DOTALL)
_ADDRESS = re.compile(r"(?:dns://)?(?P<zone>[^:/]+)(?::(?P<port>\d+|\{\$\w+\}))?", re.IGNORECASE)


def expand_imports(files: Mapping[str, str], custom: Mapping[str, str]) -> str:
    """Return the Corefile among ``files`` with the content of the files that it imports.

    ``custom`` are the files in the directory ``custom``, where AKS and k3s mount the ConfigMap coredns-custom.
    """
    lines = []
    waiting = list(_split_lines(files.get(COREFILE, "")))[::-1]
    imports = 0
    while waiting:
        words = waiting.pop()
        if words[0] != "import" or imports >= MAX_IMPORTS:
            lines.append(" ".join(words))
            continue
        imports += 1
        folder, _, pattern = words[-1].strip('"').rpartition("/")
        if "custom" in folder:
            found = custom
        elif pattern == "*.server":
            found = {**custom, **files}
        else:
            found = files
        for name, text in sorted(found.items(), reverse=True):
            if name != COREFILE and fnmatchcase(name, pattern):
                waiting += list(_split_lines(text))[::-1]
    return "\n".join(lines)


def _find_root_port(text: str) -> str:
    """Return the port of the root zone, or an empty string if the Corefile names none."""
    return next((port for zone, port in _list_zones(text) if not zone), "")


def has_corefile_zone(text: str, domain: str) -> bool:
    """Return whether a Corefile forwards a zone, or has a server block for it on the root zone's port."""
    root = _find_root_port(text) or DEFAULT_PORT
    if any((zone, port or DEFAULT_PORT) == (domain, root) for zone, port in _list_zones(text)):
        return True
    forwarded = (words[1] for words in _split_lines(text) if words[0] in ("forward", "grpc") and words[1:])
    return domain in map(_normalize_zone, forwarded)


def find_servers(text: str, domain: str) -> list[str]:
    """Return the servers to which a Corefile forwards a zone's names. The block with the longest zone gets them."""
    labels = domain.split(".")
    zones = [".".join(labels[start:]) for start in range(len(labels) + 1)]
    plugins: list[list[str]] = next(filter(None, (list_plugins(text, zone) for zone in zones)), [])
    for words in plugins:
        match words:
            case ["forward", source, *servers] if _normalize_zone(source) in zones:
                return [each for each in servers if each != "{"]
    return []


def list_plugins(text: str, domain: str) -> list[list[str]]:
    """Return the words of each plugin's first line in the server block of a zone. The root zone's name is empty."""
    plugins = []
    head: list[str] = []
    depth = 0
    for words in _split_lines(text):
        if not depth:
            head += words
        elif depth == 1 and words != ["}"] and domain in dict(_list_zones(" ".join(head))):
            plugins.append(words)
        depth += words.count("{") - words.count("}")
        if not depth and words[-1] == "}":
            head = []
    return plugins


def _normalize_zone(zone: str) -> str:
    """Return a zone's name in lowercase, without quotes and without the final dot."""
    return zone.strip('"').lower().removesuffix(".")


def _list_zones(text: str) -> Iterator[tuple[str, str]]:
    """Yield the zone and port of each server block for plain DNS. The only block of a file needs no braces."""
    depth = 0
    is_head = True
    for words in _split_lines(text):
        if words[0] == "import":
            continue
        for word in words:
            depth += (word == "{") - (word == "}")
            if is_head and not depth and (found := _ADDRESS.fullmatch(word.strip('",'))):
                yield _normalize_zone(found["zone"]), found["port"] or ""
        is_head = words[-1] == "}" or words[-1].endswith(",")


def _split_lines(text: str) -> Iterator[list[str]]:
    """Yield the words of each line that has any, without comments."""
    words: list[str] = []
    for word in _WORD.findall(f"{text}\n"):
        if word == "\n" and words:
            yield words
            words = []
        elif word[0] not in "#\n":
            words.append(word)
