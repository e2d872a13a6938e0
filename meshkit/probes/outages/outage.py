"""Define an outage: the episodes of one fault, with their evidence."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Literal

from meshkit.probes.evaluation.layers import LAYERS, NETWORK
from meshkit.probes.outages.records import APPLICATION, KINDS, REQUESTS, Episode, Evidence, Kind
from meshkit.probes.reasons import INCOMPLETE_ANSWERS, MISSING_LOGINS, WRONG_ANSWERS, WRONG_DNS_ANSWERS
from meshkit.probes.series import Series

Severity = Literal["critical", "warning"]
TARGET_LAYERS = ("dns", NETWORK, "tls", APPLICATION, "requests")
"""The layers of a probe that the user has named, lowest first, and that of real requests."""
NETWORK_PROBES = ("tcp", "udp", "icmp", "path")
LOSS_SPACINGS = 3
"""In 95% of all cases, the next packet is lost within this many mean distances."""
AFTERMATH_S = 300.0
"""The time for which higher layers can keep failing after a repair. Consul ignores a datacenter for about 4 minutes."""


@dataclass(frozen=True)
class Outage:
    """One fault, however many series saw it. Times are Unix seconds.

    ``episodes`` decide the kind and the times. ``side_episodes`` are others that the same fault explains.
    """

    episodes: Sequence[Episode]
    side_episodes: Sequence[Episode] = ()
    coincidences: Sequence[Evidence] = ()
    """What changed nearby around the start, oldest first."""
    effects: Sequence[Evidence] = ()
    """What happened to exposures."""

    @cached_property
    def lowest(self) -> Sequence[Episode]:
        """The episodes on the lowest layer, the longest first. Skip short ones that ended long before the others."""
        earliest = min(self.until - AFTERMATH_S, (self.began + self.until) / 2)
        late = [each for each in self.episodes if not each.ended or each.ended >= earliest]
        rank = min(map(_rank, late))
        return sorted((each for each in late if _rank(each) == rank), key=lambda each: each.began - each.until)

    @property
    def all_episodes(self) -> Sequence[Episode]:
        """The episodes with the side episodes."""
        return *self.episodes, *self.side_episodes

    @property
    def kind(self) -> Kind:
        """``down``, ``loss``, ``slow``, or ``unmet`` for an expectation."""
        return self.lowest[0].kind

    @property
    def severity(self) -> Severity:
        """``critical`` if probes failed in a row, or else ``warning``."""
        return "critical" if self.kind == "down" else "warning"

    @property
    def layer(self) -> str:
        """The lowest failing layer."""
        return get_layer(self.lowest[0])

    @property
    def reason(self) -> str:
        """The most frequent reason of the failures on the lowest layer, or the unmet expectation."""
        return self.lowest[0].reason

    @cached_property
    def began(self) -> float:
        """The start of the first bad probe."""
        return min(each.began for each in self.episodes)

    @property
    def ended(self) -> float | None:
        """The time from which the lowest layer worked again, or None while any layer fails."""
        return None if self.recovered is None else max(each.ended for each in self.lowest)

    @property
    def recovered(self) -> float | None:
        """The time from which all layers worked again, or None."""
        return self.until if all(each.ended for each in self.episodes) else None

    @cached_property
    def until(self) -> float:
        """The time of the recovery, or else of the last bad probe."""
        return max(each.until for each in self.episodes)

    @property
    def is_cut_off(self) -> bool:
        """Whether the measurement of a series has ended instead of its fault."""
        return self.ended is not None and any(each.is_cut_off for each in self.episodes)

    @property
    def precision_s(self) -> float:
        """The maximum error of ``began`` and ``ended``. Loss spares some probes, so its error is only likely."""
        interval_s = max(each.precision_s for each in self.lowest)
        if self.kind != "loss" or not self.lowest[0].noticed or self.lowest[0].is_from_proxies:
            return interval_s
        spacing_s = (self.until - self.began) / max(1, sum(each.bad for each in self.lowest))
        return max(interval_s, round(LOSS_SPACINGS * spacing_s))

    @cached_property
    def paths(self) -> Sequence[tuple[str, str]]:
        """The sources and destinations of all affected probes."""
        return sorted({(each.series.source, each.series.destination) for each in self.all_episodes})


def index_by_series(outages: Iterable[Outage]) -> dict[Series, list[Outage]]:
    """Return the outages that have affected each series."""
    found: dict[Series, list[Outage]] = {}
    for outage in outages:
        for series in {each.series for each in outage.all_episodes}:
            found.setdefault(series, []).append(outage)
    return found


def get_layer(episode: Episode) -> str:
    """Return the probed layer. For a probe that the user has named, return the layer at which it failed."""
    probe = episode.series.probe
    if probe in LAYERS:
        return probe
    if episode.is_from_proxies:
        return "requests" if probe == REQUESTS else APPLICATION
    return _get_target_layer(episode)


def _get_target_layer(episode: Episode) -> str:
    probe = episode.series.probe
    reason = episode.reason
    if probe == "dns" or reason in WRONG_DNS_ANSWERS or reason == "timeout_resolve":
        return "dns"
    if reason.startswith(("tls_", "certificate")) or reason == "timeout_tls":
        return "tls"
    if episode.kind in ("slow", "unmet"):
        return NETWORK if probe in NETWORK_PROBES else "application"
    return "application" if reason in WRONG_ANSWERS | INCOMPLETE_ANSWERS | MISSING_LOGINS else NETWORK


def _rank(episode: Episode) -> tuple[int, int]:
    layer = get_layer(episode)
    height = list(LAYERS).index(layer) if episode.series.probe in LAYERS else len(LAYERS) + TARGET_LAYERS.index(layer)
    return height, KINDS.index(episode.kind)
