"""Parse the source and the destination of a trace into all their possible meanings, without contacting a cluster.

The text alone is ambiguous: ``aks/web`` can be a service in a datacenter, a namespace in a cluster, or a workload in
a namespace. Each reading is a value, or the error to raise if the clusters show that this reading applies.

The plain forms need no federation: URLs, full names, and short names such as ``deploy/caller``. The federated forms
name a datacenter, and either a service in Consul or an exposed Service. Errors quote an argument only if it has the
form of a name, because other texts can contain passwords.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TypeVar

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Place
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.exposed.exposed_path import LABEL, ZONES, ExposedName, Host, Origin, parse_host
from meshkit.diagnosis.trace.plain.plain_arguments import (
    MAX_PORT,
    ObjectName,
    Target,
    create_destination_error,
    parse_target,
)
from meshkit.mesh.consul.consul_names import SERVICE_NAME

T = TypeVar("T")


@dataclass(frozen=True, repr=False)
class Argument:
    """The form of an argument, which is known even if no reading is valid."""

    text: str
    """The argument as typed, only for hints. It can contain a password."""
    slashes: int
    prefix: str
    """The part that can name a cluster or a datacenter."""
    is_address: bool
    """Whether the argument has the form of a URL or, as a destination, of ``HOST:PORT``."""
    short: ShortName | None
    service: ServiceRef | UsageError


@dataclass(frozen=True, repr=False)
class Source(Argument):
    """The readings of a source."""

    exposed: Origin | UsageError
    plain: ShortName | ObjectName | UsageError


@dataclass(frozen=True, repr=False)
class Destination(Argument):
    """The readings of a destination."""

    exposed: ExposedName | UsageError
    plain: ShortName | ObjectName | Target | UsageError
    host: Host
    has_port: bool


@dataclass(frozen=True)
class Arguments:
    """The source and the destination of a trace."""

    source: Source
    destination: Destination

    @property
    def has_workload(self) -> bool:
        """Whether the source has a cluster, a namespace and a name."""
        return self.source.slashes > 1

    @property
    def has_address(self) -> bool:
        """Whether an argument is a URL, or a host that the source resolves."""
        is_host = self.has_workload and not self.destination.slashes
        return is_host or self.source.is_address or self.destination.is_address

    @property
    def has_kubernetes_form(self) -> bool:
        """Whether an argument has a third part or a port, so that it can't name a Consul service."""
        return self.has_workload or self.destination.slashes > 1 or self.destination.has_port

    @property
    def may_name_site(self) -> bool:
        """Whether the source is a single name, and the destination has the form of an exposed Service."""
        return bool(re.fullmatch(LABEL, self.source.text)) and isinstance(self.destination.exposed, ExposedName)

    def get_services(self) -> ServicePath:
        """Return the arguments as two services in Consul, or raise UsageError."""
        return ServicePath(_require(self.source.service), _require(self.destination.service))

    def get_exposed(self) -> tuple[Origin, ExposedName]:
        """Return the arguments as a caller and an exposed Service, or raise UsageError."""
        return _require(self.source.exposed), _require(self.destination.exposed)

    def get_plain(self) -> tuple[ShortName | ObjectName, ShortName | ObjectName | Target]:
        """Return the arguments as a workload and any destination, or raise UsageError."""
        if isinstance(self.source.plain, UsageError):
            raise self.source.plain
        if isinstance(self.destination.plain, UsageError):
            raise self.destination.plain
        return self.source.plain, self.destination.plain

    def check_federated(self) -> None:
        """Raise UsageError if the arguments can't name a path through any federation."""
        if self.has_kubernetes_form:
            self.get_exposed()
        else:
            self.get_services()

    def place_export(self) -> Arguments:
        """Return arguments in which an export's full name after ``CLUSTER/NAMESPACE`` is in that namespace."""
        origin = self.source.exposed
        host = self.destination.host
        if self.source.slashes != 1 or not host.is_full:
            return self
        exposed = ExposedName(origin.place, host) if isinstance(origin, Origin) else origin
        plain = create_destination_error(EXPECTED_DESTINATION)  # not the local Service with that name
        return Arguments(self.source, replace(self.destination, slashes=2, short=None, exposed=exposed, plain=plain))


def parse_arguments(
    source: str, destination: str, path: str = "/", is_context: Callable[[str], bool] = lambda _: False
) -> Arguments:
    """Return the readings of both arguments. ``is_context`` tells a context with a port in its name from a host."""
    return Arguments(_parse_source(source), _parse_destination(destination, path, is_context))


def _parse_source(text: str) -> Source:
    return Source(
        text=text,
        slashes=text.count("/"),
        prefix=text.rsplit("/", 2)[0],
        is_address="://" in text,
        short=parse_short(text),
        service=_attempt(lambda: _parse_service(text)),
        exposed=_attempt(lambda: _parse_origin(text)),
        plain=_attempt(lambda: parse_plain_source(text)),
    )


def _parse_destination(text: str, path: str, is_context: Callable[[str], bool]) -> Destination:
    return Destination(
        text=text,
        slashes=text.count("/"),
        prefix=text.rsplit("/", 2)[0],
        is_address="://" in text or (":" in text and "/" not in text),
        short=parse_short(text),
        service=_attempt(lambda: _parse_service(text)),
        exposed=_attempt(lambda: _parse_exposed(text)),
        plain=_attempt(lambda: _parse_plain_destination(text, path, is_context)),
        host=parse_host(text),
        has_port=":" in text.partition("/")[2],
    )


def _attempt(parse: Callable[[], T]) -> T | UsageError:
    try:
        return parse()
    except UsageError as error:
        return error


def _require(reading: T | UsageError) -> T:
    if isinstance(reading, UsageError):
        raise reading
    return reading


NAME = r"[a-z0-9][-a-z0-9.]{0,252}"
MAX_LENGTH = 2048
WORKLOAD = re.compile(rf"(.+)/({LABEL})/({NAME})")
SERVICE = re.compile(rf"(.+)/({LABEL})/({LABEL})(?::({LABEL}))?")
SHORT = re.compile(rf"(?:(?P<prefix>[-a-zA-Z0-9.]{{1,63}})/)?(?P<name>{NAME})(?::(?P<port>{LABEL}))?")
SERVICE_HOST = re.compile(rf"(?P<name>[a-z][-a-z0-9]{{0,62}})(?:\.(?P<namespace>{LABEL})(?:\.svc(?:\.[-a-z.]*)?)?)?")
HOST_WITH_PATH = re.compile(r"(?:[-\w.]+|\[[0-9a-fA-F:.]+\]):[0-9]+/")
SPELLINGS = {
    "Pod": r"po|pods?(\.v1\.?)?",
    "Service": r"svc|services?(\.v1\.?)?",
    "Deployment": r"(deploy|deployments?)((\.v1)?\.apps)?",
    "StatefulSet": r"(sts|statefulsets?)((\.v1)?\.apps)?",
    "DaemonSet": r"(ds|daemonsets?)((\.v1)?\.apps)?",
    "ReplicaSet": r"(rs|replicasets?)((\.v1)?\.apps)?",
    "Job": r"jobs?((\.v1)?\.batch)?",
}
EXPECTED_DESTINATION = "expected a URL, HOST:PORT or CONTEXT/NAMESPACE/SERVICE[:PORT]"
FULL_EXAMPLE = "follow this example: meshkit trace eks/shop/frontend http://backend.example:8080"
SHORT_EXAMPLE = "follow this example: meshkit trace deploy/frontend svc/backend -n shop"


@dataclass(frozen=True)
class ShortName:
    """The parts of ``[KIND/]NAME[:PORT]`` or ``NAMESPACE/NAME[:PORT]``. Missing parts are empty."""

    name: str
    kind: str = ""
    namespace: str = ""
    port: str = ""

    def expand(self, context: str, namespace: str) -> ObjectName:
        """Return the full name. ``namespace`` applies if the argument has none."""
        return ObjectName(context, self.namespace or namespace, self.name, port=self.port, kind=self.kind)


def parse_short(text: str) -> ShortName | None:
    """Return the parts of an argument without a context, or None if it has another form."""
    if not (found := SHORT.fullmatch(text)):
        return None
    prefix, name, port = found.groups("")
    kind = next((kind for kind, pattern in SPELLINGS.items() if re.fullmatch(pattern, prefix.lower())), "")
    if prefix and not kind and not re.fullmatch(LABEL, prefix):
        return None
    return ShortName(name, kind=kind, namespace="" if kind else prefix, port=port)


def check_namespace(namespace: str) -> None:
    """Raise UsageError unless the text is the name of a namespace."""
    if not re.fullmatch(LABEL, namespace):
        raise UsageError("invalid namespace: expected lowercase letters, digits and dashes", hint=SHORT_EXAMPLE)


def parse_plain_source(text: str) -> ShortName | ObjectName:
    """Parse a source with or without its context."""
    if "://" in text:
        raise UsageError("invalid source: expected a workload or pod, and the URL after it", hint=SHORT_EXAMPLE)
    if text.count("/") > 1:
        return _parse_full_source(text)
    if not (short := parse_short(text)) or short.port:
        raise UsageError(
            "invalid source: expected KIND/NAME, NAMESPACE/NAME or CONTEXT/NAMESPACE/WORKLOAD", SHORT_EXAMPLE
        )
    return short


def _parse_plain_destination(
    text: str, path: str, is_context: Callable[[str], bool]
) -> ShortName | ObjectName | Target:
    """Parse a destination. ``HOST:PORT`` stays a host that the source resolves, even if a Service has that name."""
    if HOST_WITH_PATH.match(text) and text.isprintable() and " " not in text and len(text) <= MAX_LENGTH:
        service = SERVICE.fullmatch(text)
        if not service or not is_context(service[1]):
            return parse_target(text, path)
    short = parse_short(text)
    if not short or ("/" not in text and short.port.isdigit()):
        return _parse_full_destination(text, path)
    if short.port.isdigit() and not 1 <= int(short.port) <= MAX_PORT:
        raise UsageError(f"invalid destination: expected a port from 1 to {MAX_PORT}", hint=SHORT_EXAMPLE)
    if short.kind == "Pod":
        return short
    if short.kind not in ("", "Service"):
        hint = f"name its Service, such as svc/{short.name}, or one of its pods as pod/NAME:PORT"
        raise UsageError(f"invalid destination: a {short.kind} has no address", hint)
    host = SERVICE_HOST.fullmatch(short.name)
    if not host or parse_host(short.name).is_full:  # an export is not the local Service with the same name
        hint = f"add a port or a scheme, such as {short.name}:443 or https://{short.name}"
        raise UsageError(f"invalid destination: {short.name} is no Service, so it needs a port number", hint)
    return ShortName(host["name"], kind=short.kind, namespace=host["namespace"] or short.namespace, port=short.port)


def _parse_full_source(text: str) -> ObjectName:
    """Parse ``CONTEXT/NAMESPACE/WORKLOAD``. The context can contain slashes, as the ARNs of EKS do."""
    if len(text) > MAX_LENGTH or not (found := WORKLOAD.fullmatch(text)):
        raise UsageError("invalid source: expected CONTEXT/NAMESPACE/WORKLOAD", hint=FULL_EXAMPLE)
    return ObjectName(*found.groups())


def _parse_full_destination(text: str, path: str) -> Target | ObjectName:
    """Parse a URL, ``HOST:PORT`` or ``CONTEXT/NAMESPACE/SERVICE[:PORT]``. Errors never quote the text."""
    if len(text) > MAX_LENGTH or not text.isprintable() or " " in text.rpartition("/")[2]:
        raise create_destination_error(f"expected at most {MAX_LENGTH} characters and no spaces")
    if "://" in text or "/" not in text:
        return parse_target(text, path)
    if not (found := SERVICE.fullmatch(text)):
        raise create_destination_error(EXPECTED_DESTINATION)
    service = ObjectName(*found.groups(""))
    if service.port.isdigit() and not 1 <= int(service.port) <= MAX_PORT:
        raise create_destination_error(f"expected a port from 1 to {MAX_PORT}")
    return service


ORIGIN = re.compile(rf"([^/]+)/({LABEL})(?:/({NAME}))?")
DOMAIN = r"(\.\2\.svc(?:\.cluster\.local)?)?"
"""The end of a full name, with the destination's namespace."""

HOST = rf"(?:{LABEL}\.)?{LABEL}|(?:(?:{LABEL}\.){{2}}){{1,2}}svc\.(?:{ZONES})"
DESTINATION = re.compile(rf"([^/]+)/(?:({LABEL})/)?({HOST}){DOMAIN}(?::([0-9]{{1,5}}))?")
EXPECTED_PLACE = "expected DATACENTER/SERVICE or CLUSTER/NAMESPACE"
FEDERATED_EXAMPLE = "follow this example: meshkit trace aks/shop eks/shop/backend:8080"


def _parse_service(text: str) -> ServiceRef:
    """Parse ``DATACENTER/SERVICE``, or raise UsageError."""
    datacenter, slash, service = text.partition("/")
    if not datacenter or not slash or not SERVICE_NAME.fullmatch(service):
        raise UsageError(
            f"invalid service{_quote(text)}: expected DATACENTER/SERVICE, such as aks/backend",
            hint="name both services with their datacenters: meshkit trace eks/frontend aks/backend",
        )
    return ServiceRef(datacenter, service)


def _parse_origin(text: str) -> Origin:
    """Parse ``CLUSTER/NAMESPACE[/WORKLOAD]``, or raise UsageError."""
    if not (found := ORIGIN.fullmatch(text)):
        raise UsageError(f"invalid source{_quote(text)}: {EXPECTED_PLACE}[/WORKLOAD]", FEDERATED_EXAMPLE)
    datacenter, namespace, workload = found.groups("")
    return Origin(Place(datacenter, namespace), workload)


def _parse_exposed(text: str) -> ExposedName:
    """Parse ``CLUSTER/[NAMESPACE/]HOST[:PORT]``, or raise UsageError."""
    if not (found := DESTINATION.fullmatch(text)):
        raise UsageError(f"invalid destination{_quote(text)}: {EXPECTED_PLACE}/NAME[:PORT]", FEDERATED_EXAMPLE)
    datacenter, namespace, host, domain, port = found.groups("")
    return ExposedName(Place(datacenter, namespace), parse_host(host), domain=domain, port=port)


def _quote(text: str) -> str:
    """Return an argument for an error, unless it can contain a password or a query."""
    return "" if re.search(r"[@?=]|://", text) else f" {text!r}"
