"""Combine what probes and proxies have measured between clusters."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from statistics import median

from meshkit.base.model import thresholds
from meshkit.diagnosis.health.paths import Path
from meshkit.diagnosis.trace.exposed.summary import BROKEN, ExposureSummary
from meshkit.services.expose.flows import Flow, add_flows, complete_flows
from meshkit.services.expose.pod.names import DENIED, DRAINED, READY, UNREACHABLE
from meshkit.ui.traffic import UNKNOWN
from meshkit.ui.world import Cluster

KINDS = ("broken", "degraded", "busy", "idle", "unmeasured")
"""The states of a link, the most important first."""


@dataclass(frozen=True)
class Link:
    """The current measurements in one direction, between two clusters or two groups of clusters."""

    paths: Sequence[Path] = ()
    flows: Sequence[Flow] = ()

    @cached_property
    def traffic(self) -> Flow | None:
        """Return the sum of the flows, or None if there are none."""
        return add_flows(self.flows) if self.flows else None

    @cached_property
    def broken(self) -> set[tuple[str, str]]:
        """Return the pairs of clusters between which probes or proxies fail."""
        down = {(each.source, each.destination) for each in self.paths if each.state == "down"}
        return down | {(each.source, each.destination) for each in self.flows if is_broken(each)}

    @property
    def rtt_s(self) -> float | None:
        """Return the median round trip of the probes, or else of the proxies."""
        times = [each.median_s for each in self.paths if each.median_s] or [f.rtt_s for f in self.flows if f.rtt_s]
        return median(times) if times else None

    @cached_property
    def kind(self) -> str:
        """Return one of ``KINDS``."""
        if self.broken:
            return "broken"
        if any(each.state != "ok" for each in self.paths) or any(map(has_errors, self.flows)):
            return "degraded"
        if any(map(is_busy, self.flows)):
            return "busy"
        return "idle" if self.paths or self.rtt_s else "unmeasured"


def is_broken(flow: Flow) -> bool:
    """Return whether the callers can't use the path, or have no better choice than a service that isn't ready."""
    is_only_choice = flow.is_chosen and not flow.is_member
    return flow.state in (UNREACHABLE, DENIED) or (is_only_choice and flow.state not in (READY, DRAINED))


def is_busy(flow: Flow) -> bool:
    """Return whether a flow had requests, or data on an open connection."""
    return any(flow.window.numbers.values())


def has_errors(flow: Flow) -> bool:
    """Return whether more than single requests fail."""
    return thresholds.is_lossy(flow.window.lost, flow.window.requests + flow.window.abandoned)


def find_flows(clusters: Mapping[str, Cluster], now: float) -> tuple[Flow, ...]:
    """Return the flows that are not outdated."""
    flows = []
    for cluster in clusters.values():
        if not cluster.traffic.is_outdated(now) and cluster.traffic.value:
            flows += [flow for flow in cluster.traffic.value.flows if flow.destination in clusters]
    return complete_flows(flows)


def mark_broken(flows: Sequence[Flow], exposed: ExposureSummary | None) -> tuple[Flow, ...]:
    """Return the flows. Those that callers can't use are broken, also if the proxies reach a ready application."""
    broken = exposed.broken if exposed else frozenset()
    return tuple(replace(each, state=BROKEN) if each.state == READY and each.key in broken else each for each in flows)


def find_services(clusters: Mapping[str, Cluster], flows: Sequence[Flow], now: float) -> dict[str, dict[str, str]]:
    """Return the states of each cluster's services. If a cluster can't be read, use the reports of its callers."""
    reported = {(flow.destination, flow.service): flow.state for flow in flows}
    found: dict[str, dict[str, str]] = {name: {} for name in clusters}
    for name, cluster in clusters.items():
        if not cluster.traffic.value:
            continue
        for service, state in cluster.traffic.value.services.items():
            is_unknown = state == UNKNOWN or cluster.traffic.is_outdated(now)
            found[name][service] = reported.get((name, service), UNKNOWN) if is_unknown else state
    return found


def create_links(
    paths: Sequence[Path], flows: Sequence[Flow], groups: Mapping[str, int]
) -> dict[tuple[int, int], Link]:
    """Return the links between numbered groups of clusters. Skip outdated paths, and clusters without a group."""
    found: dict[tuple[int, int], tuple[list[Path], list[Flow]]] = defaultdict(lambda: ([], []))
    for path in paths:
        if path.state != "unknown" and path.source in groups and path.destination in groups:
            found[groups[path.source], groups[path.destination]][0].append(path)
    for flow in flows:
        if flow.source in groups and flow.destination in groups:
            found[groups[flow.source], groups[flow.destination]][1].append(flow)
    return {pair: Link(*parts) for pair, parts in found.items()}
