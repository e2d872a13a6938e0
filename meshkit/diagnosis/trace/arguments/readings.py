"""Parse the source and the destination of a trace into all their possible meanings.

The text alone is ambiguous: ``aks/web`` can be a service in a datacenter, a namespace in a cluster, or a workload in
a namespace. Each reading is a value, or the error to raise if the clusters show that this reading applies.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TypeVar

from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.arguments import federated_forms, plain_forms
from meshkit.diagnosis.trace.arguments.plain_forms import ShortName
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.exposed.names import ExposedName, Host, Origin, parse_host
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target, create_destination_error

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
        plain = create_destination_error(plain_forms.EXPECTED_DESTINATION)  # not the local Service with that name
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
        short=plain_forms.parse_short(text),
        service=_attempt(lambda: federated_forms.parse_service(text)),
        exposed=_attempt(lambda: federated_forms.parse_origin(text)),
        plain=_attempt(lambda: plain_forms.parse_source(text)),
    )


def _parse_destination(text: str, path: str, is_context: Callable[[str], bool]) -> Destination:
    return Destination(
        text=text,
        slashes=text.count("/"),
        prefix=text.rsplit("/", 2)[0],
        is_address="://" in text or (":" in text and "/" not in text),
        short=plain_forms.parse_short(text),
        service=_attempt(lambda: federated_forms.parse_service(text)),
        exposed=_attempt(lambda: federated_forms.parse_exposed(text)),
        plain=_attempt(lambda: plain_forms.parse_destination(text, path, is_context)),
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
