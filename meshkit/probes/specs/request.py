"""Convert the arguments of a command or an API call to a probe specification.

The arguments become an entry as in probes.yaml, so that the rules for probes.yaml also apply to arguments.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base.config.units import parse_duration_option
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import host_port, is_address
from meshkit.probes.probe import get_longest_s
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec
from meshkit.probes.specs import probe_fields, probes, service_location
from meshkit.probes.specs.probe_schema import MECHANISMS
from meshkit.probes.specs.service_location import Address, ServiceLocation
from meshkit.probes.specs.target_options import HELP, parse_target

MAX_PROBES = 1_000_000
MIN_INTERVAL_S = 0.001
MAX_INTERVAL_S = 3600.0
MIN_RUN_S = 0.1
MAX_RUN_S = 86400.0
MIN_TIMEOUT_S = 0.01
MAX_TIMEOUT_S = 60.0
DEFAULTS = {"": (20, "200ms", "3s"), "path": (1, "10s", "15s")}
"""Default count, interval and timeout of a run, by mechanism. The empty key is for all other mechanisms."""

WATCH_INTERVAL = "1s"

NODE_DEFAULTS = (100, "100ms", "3s")
"""The same for probes from every node, which must tell a few percent of loss from chance."""

LOGIN = re.compile(r"[^:@]*:.*@")
HTTPS_PORT = 443
HOST_FIELDS = {"dns": "name"}
"""Name of the field that contains the host, for mechanisms where it isn't ``host``."""


@dataclass(frozen=True)
class ProbeRequest:
    """The arguments that select probes. ``target`` contains the mechanism's fields as ``KEY=VALUE``."""

    sources: Sequence[str] = ()
    destinations: Sequence[str] = ()
    mechanism: str = ""
    target: Sequence[str] = ()
    layers: Sequence[str] = ()
    identity: str = ""

    def __post_init__(self) -> None:
        # Later errors would quote these texts, which can contain a password.
        if any("://" in text for text in self.sources):
            raise UsageError("a URL can't be the source of a probe", hint="add a source: meshkit probe run local URL")
        if any(LOGIN.match(text) and "://" not in text for text in (*self.sources, *self.destinations)):
            raise UsageError("an address contains a login, which probes don't need", hint="use HOST:PORT or a URL")

    @property
    def is_local(self) -> bool:
        """Whether only this machine probes an address, so that no cluster is involved."""
        return set(self.sources) == {LOCAL} and not self.places and bool(self.destinations or self.mechanism)

    @property
    def places(self) -> list[str]:
        """The sources and destinations that are neither this machine nor an address."""
        named = [*self.sources, *(text for text in self.destinations if not service_location.parse_address(text))]
        return [text for text in named if text != LOCAL]


@dataclass(frozen=True)
class Pace:
    """The interval, timeout and end of a run. Either ``count`` or ``for_s`` is None.

    Both are None for a run without an end. ``may_repeat`` is false for the default count, with which a server that
    counts connections gets only one probe.
    """

    interval_s: float
    timeout_s: float
    count: int | None = None
    for_s: float | None = None
    may_repeat: bool = field(default=True, compare=False)
    retries: int = 0
    has_usual_interval: bool = field(default=False, compare=False)

    @property
    def has_usual_count(self) -> bool:
        """Whether the user has chosen neither a count nor a duration."""
        return not self.may_repeat

    @property
    def longest_s(self) -> float:
        """The seconds that a probe can take with all retries."""
        return get_longest_s(self.timeout_s, self.retries)


def parse_pace(  # noqa: PLR0913 - the options of the command
    mechanism: str = "",
    *,
    count: int | None = None,
    interval: str | float = "",
    duration: str | float = "",
    rate: float | None = None,
    timeout: str | float = "",
    retries: int = 0,
    from_nodes: bool = False,
) -> Pace:
    """Return the options as numbers, or raise UsageError."""
    usual_count, usual_interval, usual_timeout = NODE_DEFAULTS if from_nodes else DEFAULTS.get(mechanism, DEFAULTS[""])
    if count is not None and duration != "":
        raise UsageError("--count can't be combined with --for", hint="remove --count or --for")
    if interval != "" and rate is not None:
        raise UsageError("--interval can't be combined with --rate", hint="remove --interval or --rate")
    if count is not None and not 1 <= count <= MAX_PROBES:
        raise UsageError(f"--count: {count} is out of range", hint=f"use a number from 1 to {MAX_PROBES:,}")
    is_usual = rate is None and interval == ""
    if rate is None:
        interval = usual_interval if interval == "" else interval
        interval_s = parse_duration_option("--interval", interval, MIN_INTERVAL_S, MAX_INTERVAL_S)
    elif 1 / MAX_INTERVAL_S <= rate <= 1 / MIN_INTERVAL_S:
        interval_s = 1 / rate
    else:
        hint = f"use {1 / MAX_INTERVAL_S:g} to {1 / MIN_INTERVAL_S:g} probes per second"
        raise UsageError(f"--rate: {rate:g} is out of range", hint=hint)
    timeout = usual_timeout if timeout == "" else timeout
    timeout_s = parse_duration_option("--timeout", timeout, MIN_TIMEOUT_S, MAX_TIMEOUT_S)
    if duration != "":
        for_s = parse_duration_option("--for", duration, MIN_RUN_S, MAX_RUN_S)
        if for_s > interval_s:
            return Pace(interval_s, timeout_s, for_s=for_s, retries=retries, has_usual_interval=is_usual)
        # First starts are spread over an interval, so this run could end before its first probe.
        return Pace(for_s, timeout_s, count=1, retries=retries)
    return Pace(interval_s, timeout_s, count or usual_count, may_repeat=count is not None, retries=retries)


def parse_watch_pace(mechanism: str, *, interval: str, rate: float | None, timeout: str) -> Pace:
    """Return the pace of a run without an end, or raise UsageError."""
    is_usual = rate is None and interval == ""
    timing = parse_pace(mechanism, interval=WATCH_INTERVAL if is_usual else interval, rate=rate, timeout=timeout)
    return replace(timing, count=None, may_repeat=True, has_usual_interval=is_usual)


def create_spec(
    arguments: ProbeRequest, datacenters: Sequence[str], timing: Pace, expect: Sequence[str] = ()
) -> ProbeSpec:
    """Return the probes that the arguments select, or raise UsageError with all problems."""
    sources = [service_location.parse_source(text, datacenters) for text in arguments.sources]
    destinations = [service_location.parse_destination(text, datacenters) for text in arguments.destinations]
    entry = _entry(arguments, destinations, {s.service for s in sources if s.service})
    places = [d.datacenter for d in destinations if isinstance(d, ServiceLocation)]
    entry |= {key: value for key, value in (("from", [s.datacenter for s in sources]), ("to", places)) if value}
    entry["retries"] = timing.retries
    if expect:
        entry["expect"] = list(expect)
    found = probes.from_arguments(entry, datacenters, timing.interval_s, timing.timeout_s, HELP)
    return replace(found, name=get_target(found.target)) if found.kind in MECHANISMS else found


def _entry(
    arguments: ProbeRequest, destinations: Sequence[ServiceLocation | Address], identities: set[str]
) -> dict[str, Any]:
    """Return an entry as in probes.yaml, with an address, a service or layers."""
    addresses = [d for d in destinations if isinstance(d, Address)]
    services = {d.service for d in destinations if isinstance(d, ServiceLocation) and d.service}
    as_ = {*identities, *([arguments.identity] if arguments.identity else [])}
    for what, found in (("address", addresses), ("service", services), ("identity", as_)):
        if len(found) > 1:
            raise UsageError(f"expected only one {what}, not {len(found)}", hint=f"see {HELP}")
    if services and not addresses and not arguments.mechanism:
        return {"name": SERVICE, SERVICE: services.pop()} | ({"as": as_.pop()} if as_ else {})
    if services:
        raise UsageError(
            "a service as the destination can't be combined with --mechanism or an address",
            hint=f"probe the service without them: meshkit probe run --to DATACENTER/{shlex.quote(services.pop())}",
        )
    if as_:
        raise UsageError(
            "only probes of a service can use another service's identity",
            hint="use a service as the destination: meshkit probe run aks/frontend eks/backend",
        )
    if addresses or arguments.mechanism:
        return _mechanism(arguments, addresses[0] if addresses else Address())
    if arguments.target:
        raise UsageError("--target needs --mechanism", hint=f"add --mechanism with one of {', '.join(MECHANISMS)}")
    return {"name": LAYER_PROBES, LAYER_PROBES: list(arguments.layers) or "all"}


def _mechanism(arguments: ProbeRequest, address: Address) -> dict[str, Any]:
    name = arguments.mechanism or address.mechanism
    if not name and "port" not in address.fields:
        host = address.fields["host"]
        if ":" in host and not is_address(host):
            raise UsageError(f"{host}: invalid address", hint="put an IPv6 address in brackets, as in [::1]:443")
        raise UsageError(
            f"{host}: no port and no mechanism given",
            hint=f"use {host_port(host, HTTPS_PORT)} or --mechanism icmp",
        )
    name = name or "tcp"
    if name not in MECHANISMS:
        raise UsageError(f"{name}: {describe_unknown(name, MECHANISMS, 'mechanism')}", hint=f"see {HELP}")
    if address.mechanism and name != address.mechanism:
        raise UsageError(
            f"--mechanism {name} can't be combined with a URL for {address.mechanism}", hint="remove --mechanism"
        )
    if name == "dns" and "port" in address.fields and not address.mechanism:
        raise UsageError(
            "a dns probe needs a host name without a port",
            hint="choose the DNS server with --target server=10.0.0.10 --target port=53",
        )
    if name == "icmp" and "port" in address.fields:
        raise UsageError("an icmp probe needs an address without a port", hint="remove the port")
    has_host = address.fields or any(text.startswith("host=") for text in arguments.target)
    if "host" in probe_fields.get_field_types(name) and not has_host and arguments.destinations:
        example = "203.0.113.7" if name in ("icmp", "path") else "203.0.113.7:443"
        raise UsageError(
            f"{name} probes need an address, not a datacenter",
            hint=f"find a gateway's address with meshkit status, then run: "
            f"meshkit probe run aks {example} --mechanism {name}",
        )
    if arguments.layers:
        raise UsageError("--layer can't be combined with --mechanism or an address", hint="remove --layer")
    return {"name": name, name: {**_fields(name, address.fields), **parse_target(name, arguments.target)}}


def _fields(mechanism: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the address as fields of the mechanism."""
    if mechanism == "http" and "host" in given:
        host = f"[{given['host']}]" if ":" in given["host"] else given["host"]
        scheme = "https" if given.get("port") == HTTPS_PORT else "http"
        return {"url": f"{scheme}://{host}:{given['port']}/" if "port" in given else f"{scheme}://{host}/"}
    return {HOST_FIELDS.get(mechanism, key) if key == "host" else key: value for key, value in given.items()}


def get_target(target: Mapping[str, Any]) -> str:
    """Return the URL, the name, or the host and port of a mechanism's target."""
    if "host" in target and "port" in target:
        return host_port(str(target["host"]), int(target["port"]))
    return str(target.get("url") or target.get("name") or target.get("host") or "")
