"""Define the path from a calling namespace to an exposed port, and the names that users give to its ends.

A user's names can leave out the namespace, the member and the port, so they can stand for several paths.
An ``ExposedPath`` is one of these: one port in one serving datacenter. With shared proxies, the caller's pods and the
application are in other namespaces than their proxies, so a path has four places.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Literal

from meshkit.base.model.exposure import OWN_ZONE, STANDARD_ZONE, ExposedPort, Exposure, Place

LABEL = r"[a-z0-9][-a-z0-9]{0,62}"


ZONES = "|".join(map(re.escape, (STANDARD_ZONE, OWN_ZONE)))
FULL_NAME = re.compile(rf"(?:({LABEL}\.{LABEL})\.)?({LABEL})\.({LABEL})\.svc\.(?:{ZONES})\.?")


@dataclass(frozen=True)
class Origin:
    """A calling namespace, and optionally a workload in it."""

    place: Place
    workload: str = ""

    def __str__(self) -> str:
        return f"{self.place}/{self.workload}" if self.workload else str(self.place)


@dataclass(frozen=True)
class Host:
    """``[MEMBER.]NAME``, or the full name of an exported Service. Only a full name has a namespace."""

    text: str
    name: str
    member: str = ""
    namespace: str = ""

    @property
    def is_full(self) -> bool:
        """Whether this is a name that meshkit's DNS server for exports answers."""
        return bool(self.namespace)


@dataclass(frozen=True)
class ExposedName:
    """A Service in a place, whose namespace can be empty. Without a port, the name stands for all ports."""

    place: Place
    host: Host
    domain: str = ""
    """The optional end of the host, such as ``.shop.svc``."""
    port: str = ""

    def __str__(self) -> str:
        """Return the argument for all ports."""
        return "/".join(filter(None, (self.place.datacenter, self.place.namespace, self.host.text + self.domain)))


def parse_host(text: str) -> Host:
    """Return the parts of a host name."""
    if full := FULL_NAME.fullmatch(text):
        return Host(text, name=full[2], member=full[1] or "", namespace=full[3])
    member, _, name = text.rpartition(".")
    return Host(text, name=name, member=member)


Obstacle = Literal["", "export", "operator", "namespace"]
"""What keeps a cluster from importing an exported Service, if that is known."""


@dataclass(frozen=True)
class ExposedPath:
    """A path to one port in one datacenter. ``caller`` has the imported Service that the pods in ``origin`` use."""

    exposure: Exposure
    port: ExposedPort
    origin: Place
    caller: Place
    server: Place
    workload: str = ""
    obstacle: Obstacle = ""
    conflicts: tuple[str, ...] = ()
    """How the clusters' ServiceExports differ. Only traces read this."""
    site: str = ""
    """The calling site, if a trace starts at one."""

    @property
    def key(self) -> str:
        """The port's name in the proxies."""
        return self.exposure.get_key(self.port)

    @property
    def address(self) -> str:
        """The address that callers use."""
        return f"{self.exposure.dns_name}:{self.port.port}"

    @property
    def home(self) -> Place:
        """The application's namespace. It differs from ``server`` if the proxies are shared."""
        return Place(self.server.datacenter, self.exposure.namespace)

    @property
    def host(self) -> str:
        """The host outside Kubernetes, or an empty string."""
        return next(each.host for each in self.exposure.sources if each.datacenter == self.server.datacenter)

    @property
    def application(self) -> str:
        """The argument of ``kubectl logs`` for the application. A StatefulSet's pods are named like their hosts."""
        name = self.exposure.pod_hostname
        is_address = name.replace("-", "").isdigit()
        return name if name and not is_address else f"service/{self.exposure.service}"

    @property
    def crosses(self) -> bool:
        """Whether the path passes mesh gateways."""
        return self.caller.datacenter != self.server.datacenter

    @property
    def is_exposed(self) -> bool:
        """Whether the exposure names the caller."""
        return self.caller in self.exposure.callers

    @property
    def serving_sites(self) -> list[str]:
        """The sites behind the serving proxies, the preferred one first."""
        return self.exposure.list_serving_sites(self.server)

    def __str__(self) -> str:
        source = self.site or f"{self.origin}{f'/{self.workload}' if self.workload else ''}"
        return f"{source} to {next(iter(self.serving_sites), self.home)}/{self.address}"
