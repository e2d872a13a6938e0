"""Determine the state of each path from a cluster, based on the last results of its agent."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from meshkit.base.errors import UnreachableError
from meshkit.base.model import thresholds
from meshkit.probes.control.agent_reader import UNPARSABLE
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.sample import Series

State = Literal["ok", "slow", "lossy", "down", "unknown"]
WORKING: tuple[State, ...] = ("ok", "slow", "lossy")

MIN_FAILURES = 2
"""A path is down after this many consecutive failures, counted over all layers."""


@dataclass(frozen=True)
class Measurement:
    """The last results of a layer's probe. Times are Unix seconds."""

    at: float
    sent: int
    failed: int
    failing: int
    since: float
    reason: str
    median_s: float | None

    @property
    def loss(self) -> float:
        """Return the share of failed probes."""
        return self.failed / self.sent if self.sent else 0.0

    @property
    def is_lossy(self) -> bool:
        """Return whether more than single probes fail."""
        return thresholds.is_lossy(self.failed, self.sent)


@dataclass(frozen=True)
class Path:
    """The state of the path from one datacenter to another.

    ``layer`` is the broken or lossy layer, or else the highest measured layer. ``since`` is when an outage began.
    """

    source: str
    destination: str
    state: State
    layer: str = ""
    reason: str = ""
    since: float = 0.0
    median_s: float | None = None
    usual_s: float | None = None
    loss: float | None = None
    at: float = 0.0


@dataclass(frozen=True)
class Unmet:
    """An expectation that a series misses. ``detail`` is what the agent has observed instead."""

    series: Series
    expectation: str
    detail: str
    since: float


@dataclass(frozen=True)
class AgentResults:
    """The last results of an agent: measurements by destination and layer, and the state of each path.

    ``others`` are the measurements of the probes that the user has named.
    """

    layers: Mapping[str, Mapping[str, Measurement]]
    paths: Mapping[str, Path] = field(default_factory=dict)
    others: Mapping[Series, Measurement] = field(default_factory=dict)
    unmet: Sequence[Unmet] = ()
    waiting: Sequence[str] = ()
    """The entries whose CronJobs have no results yet."""
    webhook_error: str = ""

    @property
    def count(self) -> int:
        """Return the number of series that the agent reports."""
        layers = {(destination, name) for destination, each in self.layers.items() for name in each}
        unmet = {each.series for each in self.unmet if (each.series.destination, each.series.probe) not in layers}
        return len(layers) + len(self.others.keys() | unmet) + len(self.waiting)

    @classmethod
    def parse(cls, source: str, document: Any, now: float) -> AgentResults:
        """Parse the agent's page ``/recent``, and convert times to this machine's clock.

        Raise UnreachableError if the document is invalid.
        """
        layers: dict[str, dict[str, Measurement]] = defaultdict(dict)
        others = {}
        try:
            behind_s = now - document["now"]
            tolerated = {Series(source, *each) for each in document.get("tolerated", ())}
            for row in document["rows"]:
                values = dict(zip(document["columns"], row, strict=True))
                series = Series(
                    source=source,
                    destination=str(values.pop("to")),
                    service=str(values.pop("service")),
                    probe=str(values.pop("probe")),
                )
                values |= {name: values[name] + behind_s for name in ("at", "since") if values[name]}
                if series in tolerated:  # an expectation decides how many failures are too many
                    values |= {"failed": 0, "failing": 0}
                if series.probe in LAYERS:
                    layers[series.destination][series.probe] = Measurement(**values)
                else:
                    others[series] = Measurement(**values)
            unmet = [_parse_unmet(source, each, behind_s) for each in document.get("unmet", ())]
            webhook_error = str(document.get("webhook", {}).get("error", ""))
            waiting = list(map(str, document.get("waiting", ())))
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise UnreachableError(UNPARSABLE, scope=source) from error
        return cls(layers, others=others, unmet=unmet, waiting=waiting, webhook_error=webhook_error)


def read_results(
    source: str, ask: Callable[[str], Any], now: float, usual_s: Mapping[str, float | None] | None = None
) -> AgentResults:
    """Return an agent's results with the state of each path. ``ask`` returns one of the agent's pages."""
    return evaluate_paths(source, AgentResults.parse(source, ask("/recent"), now), usual_s or {})


def evaluate_paths(source: str, results: AgentResults, usual_s: Mapping[str, float | None]) -> AgentResults:
    """Return the results with the state of each path. Only a path with a usual latency can count as slow."""
    paths = {
        name: _evaluate(Path(source, name, "ok", usual_s=usual_s.get(name)), layers)
        for name, layers in results.layers.items()
    }
    return replace(results, paths=paths)


def _parse_unmet(source: str, entry: Any, behind_s: float) -> Unmet:
    series = Series(
        source=source, destination=str(entry["to"]), service=str(entry["service"]), probe=str(entry["probe"])
    )
    return Unmet(series, str(entry["expectation"]), detail=str(entry["detail"]), since=entry["since"] + behind_s)


def _evaluate(path: Path, layers: Mapping[str, Measurement]) -> Path:
    measured = [(name, layers[name]) for name in LAYERS if name in layers]
    for place, (name, lowest) in enumerate(measured):
        failing = [each for _, each in measured[place:] if each.failing]
        if lowest.failing and sum(each.failing for each in failing) >= MIN_FAILURES:
            since = min(each.since for each in failing)
            return replace(path, state="down", layer=name, reason=lowest.reason, since=since, loss=1.0, at=lowest.at)
    name, highest = measured[-1]
    path = replace(path, layer=name, median_s=highest.median_s, at=highest.at)
    name, lossy = max(measured, key=lambda each: each[1].loss)
    if lossy.is_lossy:
        return replace(path, state="lossy", layer=name, loss=lossy.loss)
    if path.usual_s and (path.median_s or 0) > thresholds.get_slow_limit_s(path.usual_s, thresholds.MEDIAN_MARGIN_S):
        return replace(path, state="slow", loss=lossy.loss)
    return replace(path, loss=lossy.loss)
