"""Define the layers of a connection between two datacenters, and find the lowest layer that fails.

Each layer depends on the layers below it, so the lowest layer that fails shows what is broken. The difference between
the latencies of two layers is the time that the upper layer adds.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.sample import Series

NETWORK = "network"
GATEWAY = "gateway"
RPC = "rpc"
MESH = "mesh"
LAYERS: dict[str, str] = {
    NETWORK: "TCP connection to the remote gateway's address",
    GATEWAY: "TLS handshake with the remote mesh probe's sidecar through the remote gateway",
    RPC: "request to the remote Consul servers through both gateways",
    MESH: "TCP echo through the mesh: sidecar, local gateway, remote gateway, sidecar",
}
"""Layers and their descriptions, lowest first."""


@dataclass(frozen=True)
class Link:
    """The probed layers from one datacenter to another. ``floor_s`` is the minimum possible round-trip time."""

    source: str
    destination: str
    layers: Mapping[str, Summary]
    floor_s: float | None = None

    @property
    def broken(self) -> str:
        """The lowest layer on which every probe failed, or an empty string."""
        return next((name for name in LAYERS if name in self.layers and self.layers[name].is_down), "")

    @property
    def consequences(self) -> frozenset[str]:
        """Layers above the lowest broken layer on which every probe failed too."""
        above = list(LAYERS)[list(LAYERS).index(self.broken) + 1 :] if self.broken else []
        return frozenset(name for name in above if name in self.layers and self.layers[name].is_down)

    @property
    def network_s(self) -> float | None:
        """Median round-trip time of the network."""
        return _median(self.layers.get(NETWORK))

    @property
    def mesh_adds_s(self) -> float | None:
        """Median round-trip time through the mesh minus the median round-trip time of the network."""
        network = self.network_s
        mesh = _median(self.layers.get(MESH))
        return None if network is None or mesh is None else mesh - network

    @property
    def setup_s(self) -> float | None:
        """Mean time from opening a stream through the mesh to its first answer."""
        mesh = self.layers.get(MESH)
        return mesh.phase_s("setup") if mesh else None


def links(summaries: Mapping[Series, Summary], floors: Mapping[tuple[str, str], float] | None = None) -> list[Link]:
    """Return the links between datacenters with their probed layers, sorted by source and destination."""
    pairs: dict[tuple[str, str], dict[str, Summary]] = {}
    for series, summary in summaries.items():
        if series.probe in LAYERS:
            pairs.setdefault((series.source, series.destination), {})[series.probe] = summary
    return [Link(*pair, layers, (floors or {}).get(pair)) for pair, layers in sorted(pairs.items())]


def order(series: Series) -> tuple[str, str, int, str, str]:
    """Return a sort key for series: source, destination, layer, probe name and service."""
    layers = list(LAYERS)
    layer = layers.index(series.probe) if series.probe in LAYERS else len(layers)
    return series.source, series.destination, layer, series.probe, series.service


def sort_probes(names: Iterable[str]) -> list[str]:
    """Return the names of layers, lowest first, and then the names of other probes in alphabetical order."""
    found = set(names)
    return [layer for layer in LAYERS if layer in found] + sorted(found - LAYERS.keys())


def _median(summary: Summary | None) -> float | None:
    return summary.median_s if summary else None
