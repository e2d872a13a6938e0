"""Define a path from a calling namespace to an exposed port."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from meshkit.base.model.exposure import ExposedPort, Exposure, Place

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

    def __str__(self) -> str:
        return f"{self.origin}{f'/{self.workload}' if self.workload else ''} to {self.home}/{self.address}"
