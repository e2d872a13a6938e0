"""Define how users name the caller and the destination of an exposed or exported Service."""

from __future__ import annotations

import re
from dataclasses import dataclass

from meshkit.base.model.exposure import OWN_ZONE, STANDARD_ZONE, Place
from meshkit.diagnosis.trace.common.dns_labels import LABEL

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
