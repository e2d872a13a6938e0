"""Define the settings that planning needs in addition to the exposures."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from fnmatch import fnmatchcase
from typing import Any

from meshkit.base.model.exposure import Place

CONTROLLER_SETTINGS = "meshkit-exports"
"""The ConfigMap with the settings of a controller."""

SYSTEM_NAMESPACES = ("kube-*", "openshift", "openshift-*", "gke-*", "gmp-*", "*-system")
"""The namespaces that take part in ServiceExports only if the operator names them exactly."""

# Keys of a site's options. They are no fields, because a running controller of 0.3.0 refuses unknown fields.
POLICY_ENTRIES = "policy_entries"
"""The number of ports or ranges that the network plugin keeps for each caller, if it has a limit."""

ENDPOINT_RANGES = "endpoint_ranges"
"""The CIDRs to which exported Services without a selector may lead, by namespace."""


@dataclass(frozen=True)
class Site:
    """The surroundings of a namespace's proxies. ``options`` go into their configuration unchanged."""

    datacenter: str
    namespace: str
    consul_namespace: str
    consul: str
    gateway: str
    gateway_port: int
    scrapers: Sequence[str]
    """The namespaces that may read the metrics."""
    options: Mapping[str, Any]

    @property
    def place(self) -> Place:
        """Return the namespace of the proxies."""
        return Place(self.datacenter, self.namespace)

    @property
    def agent_readers(self) -> tuple[str, ...]:
        """Return the namespaces that may read the agents' pages, starting with Consul's."""
        return (self.consul_namespace, "kube-system", *self.scrapers)


@dataclass(frozen=True)
class ControllerSettings:
    """What the operator has decided for a cluster's controller of ServiceExports."""

    site: Site
    clusters: Sequence[str]
    zone: str
    namespaces: Sequence[str] = ()

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> ControllerSettings:
        """Create settings from parsed JSON. Raise TypeError for unknown keys."""
        return cls(**{**entry, "site": Site(**entry["site"])})

    @property
    def digest(self) -> str:
        """Return the text that a controller adds to the proxies' configuration after applying these settings."""
        return create_digest(asdict(self))

    def admits(self, namespace: str) -> bool:
        """Return whether a namespace may export and import Services."""
        if namespace in (self.site.namespace, self.site.consul_namespace):
            return False
        if any(fnmatchcase(namespace, pattern) for pattern in SYSTEM_NAMESPACES):
            return namespace in self.namespaces
        return any(fnmatchcase(namespace, pattern) for pattern in self.namespaces or ("*",))


def create_digest(value: Any) -> str:
    """Return a short hash of a JSON value, in which the order of keys doesn't count."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
