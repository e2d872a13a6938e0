"""Define what all features need to reach a cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol


class Cluster(Protocol):
    """A cluster with the namespace in which a feature works. A federation's ``Datacenter`` is also a cluster."""

    @property
    def name(self) -> str:
        """Return the name in messages and results."""

    @property
    def context(self) -> str:
        """Return the kubeconfig context."""

    @property
    def namespace(self) -> str:
        """Return the namespace."""

    @property
    def platform(self) -> str:
        """Return the key in ``platforms.yaml``, or an empty string."""


@dataclass(frozen=True)
class PlainCluster:
    """A cluster that need not belong to a federation."""

    name: str
    context: str
    namespace: str = "default"
    platform: str = ""
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    """All tags. A selected cluster always has ``cloud`` and ``region``, which are empty if they are unknown."""
