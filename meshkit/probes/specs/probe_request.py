"""Convert the arguments of a command or an API call to a probe specification.

Sources and destinations have forms such as ``aks``, ``aks/frontend``, ``db.example:5432`` or a URL. The values of
``--target`` are the fields of a mechanism. Dots lead into a group, as in ``auth.bearer.env=TOKEN``, and a group can be
YAML, as in ``checks={json: a, equals: b}``.

The arguments become an entry as in probes.yaml, so that the rules for probes.yaml also apply to arguments.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, get_args, get_origin

from pydantic import TypeAdapter, ValidationError

from meshkit.base.config import config_files
from meshkit.base.config.units import parse_duration_option
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import host_port, is_address
from meshkit.base.protocols import urls
from meshkit.base.yaml.yaml_loader import YamlError
from meshkit.probes import mechanisms, target_json
from meshkit.probes.probe import get_longest_s
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec
from meshkit.probes.specs import probe_schema, probes_file
from meshkit.probes.specs.probe_schema import MECHANISMS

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


TARGET_HELP = "meshkit probe run --help"
REFERENCE = re.compile(r"\{\s*(?:file|env|secret|key):\s")
"""The start of a reference in a field that also takes text. JSON has quotes around its keys."""


def parse_target(mechanism: str, given: Sequence[str]) -> dict[str, Any]:
    """Return the values of ``--target``, converted to the types of the mechanism's fields."""
    kind = mechanisms.get_target_class(mechanism)
    found: dict[str, Any] = {}
    for text in given:
        key = re.split(r"[^\w.-]", text)[0]  # the rest can be a secret
        value = text.removeprefix(f"{key}=")
        if value == text:
            raise UsageError(f"--target {key}: expected KEY=VALUE", hint=_suggest_fields(kind, mechanism))
        if mechanism == "tcp" and key == "starttls":
            raise UsageError("--target starttls: only tls probes have this field", hint="add --mechanism tls")
        if key in ("contains", "matches") and found.get(key) and value:  # the earlier condition must hold too
            value = re.escape(value) if key == "contains" else value
            key = "checks.matches"
        found = _merge(found, _parse(kind, [mechanism], key.split("."), value))
    return found


def _parse(annotation: Any, above: Sequence[str], below: Sequence[str], value: str) -> Any:
    """Return the content of the field at the keys ``above``, in which the keys ``below`` have a value."""
    if get_origin(annotation) is tuple:
        if not below and value.startswith("["):
            return _read_yaml(".".join(above[1:]), value)
        if not below and above[-1] == "headers" and value.startswith("{"):
            return [_read_yaml("headers", value)]
        return [_parse(get_args(annotation)[0], above, below, value)]
    if not below:
        return _convert(".".join(above[1:]), value, annotation)
    name, *rest = below
    if get_origin(annotation) is dict:
        return {name: _parse(get_args(annotation)[1], [*above, name], rest, value)}
    key = ".".join([*above[1:], name])
    group = target_json.find_group(annotation)
    if group is None:
        raise UsageError(f"--target {key}: {above[-1]} has no fields", hint=f"use {'.'.join(above[1:])}=VALUE")
    types = target_json.get_field_types(group)
    if name not in types:
        text = f"--target {key}: {describe_unknown(name, list(types), 'field')}"
        raise UsageError(text, hint=_suggest_fields(group, above[-1]))
    return {name: _parse(types[name], [*above, name], rest, value)}


def _convert(key: str, value: str, annotation: Any) -> Any:
    kind = annotation if get_origin(annotation) is dict else next(iter(get_args(annotation)), annotation)
    if kind is str:
        return _read_yaml(key, value) if target_json.find_group(annotation) and REFERENCE.match(value) else value
    if kind not in (int, float, bool):
        return _read_yaml(key, value) if value.lstrip().startswith(("{", "[")) else value
    try:
        return TypeAdapter(kind).validate_python(value)
    except ValidationError:
        what = {int: "a whole number", bool: "true or false"}.get(kind, "a number")
        raise UsageError(f"--target {key}: expected {what}, not {value}", hint=f"see {TARGET_HELP}") from None


def _read_yaml(key: str, value: str) -> Any:
    hint = "write {KEY: VALUE, KEY: VALUE}, and put values with brackets, commas or backslashes in single quotes"
    try:
        read = config_files.parse_document(
            value.encode(errors="replace"), is_text=lambda where: probe_schema.is_text((*key.split("."), *where))
        )
    except YamlError:
        raise UsageError(f"--target {key}: the value is not valid YAML", hint) from None
    if read.problems:
        raise UsageError(f"--target {key}: {read.problems[0].text}", hint)
    return read.data


def _merge(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {name: _merge(old.get(name), value) for name, value in new.items()}
    return old + new if isinstance(old, list) and isinstance(new, list) else new


def _suggest_fields(kind: Any, name: str) -> str:
    return f"use a field of {name}: {', '.join(target_json.get_field_types(kind))}"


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
        named = [*self.sources, *(text for text in self.destinations if not parse_address(text))]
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


@dataclass(frozen=True)
class RunRequest:
    """What a run probes, at which pace, and the conditions for its results."""

    wanted: ProbeRequest
    timing: Pace
    expect: Sequence[str] = ()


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
    sources = [parse_source(text, datacenters) for text in arguments.sources]
    destinations = [parse_destination(text, datacenters) for text in arguments.destinations]
    entry = _entry(arguments, destinations, {s.service for s in sources if s.service})
    places = [d.datacenter for d in destinations if isinstance(d, ServiceLocation)]
    entry |= {key: value for key, value in (("from", [s.datacenter for s in sources]), ("to", places)) if value}
    entry["retries"] = timing.retries
    if expect:
        entry["expect"] = list(expect)
    found = probes_file.from_arguments(entry, datacenters, timing.interval_s, timing.timeout_s, TARGET_HELP)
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
            raise UsageError(f"expected only one {what}, not {len(found)}", hint=f"see {TARGET_HELP}")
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
        raise UsageError(f"{name}: {describe_unknown(name, MECHANISMS, 'mechanism')}", hint=f"see {TARGET_HELP}")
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
    if "host" in probe_schema.get_field_types(name) and not has_host and arguments.destinations:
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
