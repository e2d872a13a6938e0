"""Name the series to which the samples of a probe belong."""

from __future__ import annotations

from dataclasses import dataclass

PEERS = "other nodes"
"""The destination of a node's probes to the agents of its own cluster."""


@dataclass(frozen=True)
class Series:
    """The labels that group samples in summaries and metrics. They never contain addresses.

    ``source`` and ``destination`` are datacenters (or ``local``). ``probe`` is a layer or a name from the user.
    """

    source: str
    destination: str
    service: str
    probe: str

    @property
    def target(self) -> str:
        """The destination and the service. Addresses outside the mesh have the same name in both."""
        return self.service if self.destination == self.service else f"{self.destination}/{self.service}"

    def __str__(self) -> str:
        """Return the series as text for users."""
        return f"{self.source} to {self.target}: {self.probe}"
