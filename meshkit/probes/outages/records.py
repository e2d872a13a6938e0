"""Define what an agent records about outages, and its stored form. Times are Unix seconds."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from typing import Any, Literal, TypeVar, get_args

from meshkit.probes.reasons import format_one_line
from meshkit.probes.series import Series

Kind = Literal["down", "loss", "slow", "unmet"]
KINDS: tuple[Kind, ...] = get_args(Kind)
"""The kinds of episodes, most severe first."""

# The probes in the series that proxies report. The name of a user's entry has no space. Their episodes have the kinds
# down and loss, because released versions refuse to read other kinds.
REQUESTS = "real requests"
AVOIDED_PODS = "avoided pods"
APPLICATION = "application"
"""A layer, and the reason of real requests that the application itself has failed."""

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

    @property
    def is_from_proxies(self) -> bool:
        """Whether the episode is about real requests. Its counts are then those of the worst reading."""
        return self.series.probe in (REQUESTS, AVOIDED_PODS)

    @property
    def key(self) -> str:
        """A text that identifies the episode while it grows."""
        return f"{self.subject} {self.kind} {self.began:.3f}"

    @property
    def subject(self) -> str:
        """The series as text, with the expectation if one is unmet."""
        if self.namespace:
            return f"{self.series} {self.namespace}"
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
        latest = {each.key: each for each in sorted(episodes, key=lambda each: (each.is_closed, each.until))}
        return cls(list(latest.values()), list(dict.fromkeys(evidence)))

    @classmethod
    def join(cls, parts: Sequence[Records]) -> Records:
        """Return the records of several clusters as one."""
        return cls(
            episodes=[each for part in parts for each in part.episodes],
            evidence=[each for part in parts for each in part.evidence],
        )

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
