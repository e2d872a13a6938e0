"""Define what an agent records about outages, its stored form, and the outage that results. Times are Unix seconds.

An episode is a bad period of one series. Evidence is a change, a command or an effect on an exposure. Agents store
only these two. An outage is never stored, because it joins the episodes of one fault, which can come from several
clusters.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from functools import cached_property
from typing import Any, Literal, TypeVar, get_args

from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.reasons import INCOMPLETE_ANSWERS, MISSING_LOGINS, WRONG_ANSWERS, WRONG_DNS_ANSWERS, format_one_line
from meshkit.probes.sample import Series

Kind = Literal["down", "loss", "slow", "unmet"]
KINDS: tuple[Kind, ...] = get_args(Kind)
"""The kinds of episodes, most severe first."""

# The probes in the series that proxies report. The name of a user's entry has no space. Their episodes have the kinds
# down and loss, because released versions refuse to read other kinds.
REQUESTS = "real requests"
AVOIDED_PODS = "avoided pods"
DIFFERING_PODS = "differing pods"
FROM_PROXIES = (DIFFERING_PODS, AVOIDED_PODS, REQUESTS)
APPLICATION = "application"
"""A layer, and the reason of real requests that the application itself has failed."""

LARGE_PACKETS = "too_big"
"""The reason of a link that delivers only small packets."""

MAX_NUMBER = 1e11
"""The limit for stored numbers. Larger times have no date."""

Json = dict[str, Any]
T = TypeVar("T", Series, "Episode", "Evidence")


@dataclass(slots=True)
class Episode:
    """A period in which the probes of one series failed, lost packets, were slow or missed an expectation."""

    series: Series
    kind: Kind
    began: float
    last: float
    """The time of the last bad probe."""
    ended: float = 0.0
    """The time of the next good probe, or 0 while the episode lasts."""
    noticed: float = 0.0
    """When an agent has recognized the episode, or 0 for an estimate from stored windows."""
    precision_s: float = 0.0
    """The maximum error of ``began`` and ``ended``."""
    sent: int = 0
    bad: int = 0
    streaks: int = 1
    """The number of times that the problem has appeared."""
    longest_s: float = 0.0
    """The duration of the longest streak."""
    reason: str = ""
    """The most frequent reason of failures, or the text of an unmet expectation."""
    detail: str = ""
    latency_s: float = 0.0
    usual_s: float = 0.0
    host: str = ""
    port: int = 0
    is_closed: bool = False
    """Whether the next bad probes start another episode."""
    is_cut_off: bool = False
    """Whether the measurement has ended instead of the problem."""
    namespace: str = ""
    """The namespace of the proxies that have reported the episode."""
    is_of_packets: bool = False
    """Whether trains of packets have shown the episode, and no probes."""
    served_by: str = ""
    """The other clusters that served the target at the start, if it is an import. Spaces separate them."""

    @property
    def is_from_proxies(self) -> bool:
        """Whether the episode is about real requests. Its counts are then those of the worst reading."""
        return self.series.probe in FROM_PROXIES

    @property
    def key(self) -> str:
        """A text that identifies the episode while it grows."""
        return f"{self.subject} {self.kind} {self.began:.3f}"

    @property
    def subject(self) -> str:
        """The series as text, with the expectation if one is unmet."""
        if self.namespace or self.is_of_packets:
            return f"{self.series} {self.namespace or 'packets'}"
        return f"{self.series} {self.reason}" if self.kind == "unmet" else str(self.series)

    @property
    def until(self) -> float:
        """The end, or the last bad probe of an episode that lasts."""
        return self.ended or self.last

    def cut_off(self) -> None:
        """Close the episode, because no more probes follow."""
        if not self.ended:
            self.ended = self.last
            self.is_cut_off = True
        self.is_closed = True

    def as_json(self) -> Json:
        """Return the stored form."""
        return {"begin": self.began, "width_s": self.until - self.began, "episode": _shrink(asdict(self))}


@dataclass(frozen=True)
class Evidence:
    """A change in a cluster, a command of meshkit, or the effect of an outage on an exposure.

    If there is a ``scope``, a change matters only for targets in that namespace, and an effect for that destination.
    """

    cluster: str
    kind: Literal["change", "command", "effect"]
    at: float
    text: str
    scope: str = ""

    def as_json(self) -> Json:
        """Return the stored form."""
        return {"begin": self.at, "evidence": _shrink(asdict(self))}


@dataclass(frozen=True)
class Records:
    """The episodes and the evidence of one or more clusters."""

    episodes: Sequence[Episode] = ()
    evidence: Sequence[Evidence] = ()

    @classmethod
    def parse(cls, lines: Iterable[Mapping[str, Any]]) -> Records:
        """Parse stored lines, and keep the latest state of each episode. Raise like ``Summary.from_json``."""
        episodes = []
        evidence = []
        for line in lines:
            if "episode" in line:
                values = line["episode"]
                if values["kind"] not in KINDS:
                    raise ValueError("unknown kind of episode")
                episodes.append(_create(Episode, values | {"series": _create(Series, values["series"])}))
            elif "evidence" in line:
                evidence.append(_create(Evidence, line["evidence"]))
        return cls.join([cls(episodes, evidence)])

    @classmethod
    def join(cls, parts: Sequence[Records]) -> Records:
        """Return the records of several clusters or readings as one, with the latest state of each episode."""
        episodes = (each for part in parts for each in part.episodes)
        latest = {each.key: each for each in sorted(episodes, key=lambda each: (each.is_closed, each.until))}
        return cls(list(latest.values()), list(dict.fromkeys(each for part in parts for each in part.evidence)))

    def as_json(self) -> list[Json]:
        """Return the stored lines."""
        return [each.as_json() for each in self.episodes] + [each.as_json() for each in self.evidence]


def check_line(line: Mapping[str, Any]) -> None:
    """Raise like ``Records.parse`` if a stored line is invalid."""
    _check_number(line["begin"] + line.get("width_s", 0.0))
    Records.parse([line])


def _shrink(values: Json) -> Json:
    return {name: round(value, 4) if isinstance(value, float) else value for name, value in values.items() if value}


def _create(kind: type[T], values: Mapping[str, Any]) -> T:
    """Create a record with valid numbers and printable texts. Ignore the fields of newer versions."""
    checked: Json = {}
    for field in fields(kind):
        if field.name not in values:
            continue
        value = values[field.name]
        if field.type in ("float", "int", "bool"):
            _check_number(value)
        elif not isinstance(value, Series):
            value = format_one_line(value)
        checked[field.name] = value
    return kind(**checked)


def _check_number(value: Any) -> None:
    if not 0 <= value < MAX_NUMBER:
        raise ValueError("a number is out of range")


Severity = Literal["critical", "warning"]
TARGET_LAYERS = ("dns", NETWORK, "tls", APPLICATION)
"""The layers of a probe that the user has named, lowest first."""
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
        """The episodes on the lowest layer, the longest first. Skip short ones that ended long before the others.

        While some of them last, skip those that have ended.
        """
        decisive = self._list_decisive()
        until = max(each.until for each in decisive)
        earliest = min(until - AFTERMATH_S, (self.began + until) / 2)
        late = [each for each in decisive if not each.ended or each.ended >= earliest]
        rank = min(map(_rank, late))
        found = [each for each in late if _rank(each) == rank]
        return sorted([each for each in found if not each.ended] or found, key=lambda each: each.began - each.until)

    def _list_decisive(self) -> Sequence[Episode]:
        """Return the episodes of the worst kind. While an outage lasts, only the kinds that go on count."""
        current = [each for each in self.episodes if not each.ended] or self.episodes
        kind = min((each.kind for each in current), key=KINDS.index)
        return [each for each in self.episodes if each.kind == kind]

    @property
    def lasting(self) -> Sequence[Episode]:
        """The episodes that go on, with the side episodes. An outage that has ended has none."""
        return [each for each in self.all_episodes if not each.ended] if self.recovered is None else ()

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
        first = self.lowest[0]
        if self.kind != "loss" or not first.noticed or first.is_from_proxies:
            return interval_s
        spacing_s = (self.until - self.began) / max(1, sum(each.bad for each in self.lowest))
        return max(2 * interval_s, round(LOSS_SPACINGS * spacing_s))  # a whole train can pass without a loss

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


def get_share(episodes: Sequence[Episode]) -> float:
    """Return the share of the probes, packets or requests of some episodes that were bad."""
    return sum(each.bad for each in episodes) / max(1, sum(each.sent for each in episodes))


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


def _rank(episode: Episode) -> tuple[int, bool]:
    """Return a sort key. Proxies and trains of packets report more than the probes of the same fault."""
    probe = episode.series.probe
    ordered = (*LAYERS, *FROM_PROXIES)
    height = ordered.index(probe) if probe in ordered else len(ordered) + TARGET_LAYERS.index(get_layer(episode))
    return height, not episode.is_of_packets
