"""Read an agent's last results, and determine the ongoing outages and the state of each path.

The outages are the only source of verdicts on scheduled probes. So ``status``, ``check`` and the page agree with
``probe results`` and with the agents' notifications. The last results only add latencies and times.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from meshkit.base.errors import UnreachableError
from meshkit.clusters.cluster import Cluster
from meshkit.probes.control import recorded_outages
from meshkit.probes.control.agent_reader import UNPARSABLE
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import KINDS, Episode, Kind, Outage, Records, get_share
from meshkit.probes.reasons import INCONCLUSIVE
from meshkit.probes.sample import Series

State = Literal["ok", "slow", "lossy", "down", "unknown"]
WORKING: tuple[State, ...] = ("ok", "slow", "lossy")
STATE_BY_KIND: dict[Kind, State] = {"down": "down", "loss": "lossy", "slow": "slow"}

RECORDS_S = 600.0
"""The age of ended episodes that can still be a part of an ongoing outage."""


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


@dataclass(frozen=True)
class Path:
    """The state of the path from one datacenter to another.

    ``layer`` is the lowest affected layer, or else the highest measured layer. ``since`` is when an outage began.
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
    """The last results of an agent: measurements by destination and layer, and the records of recent outages.

    ``others`` are the measurements of the probes that the user has named.
    """

    layers: Mapping[str, Mapping[str, Measurement]]
    records: Records = field(default_factory=Records)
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


def read_results(cluster: Cluster, ask: Callable[[str], Any], now: float) -> AgentResults:
    """Return an agent's results and recent records. ``ask`` returns one of the agent's pages."""
    results = AgentResults.parse(cluster.name, ask("/recent"), now)
    recorded = recorded_outages.ask_for_records(cluster, ask, now - RECORDS_S)
    if results.count and recorded.since == math.inf:
        hint = "wait for the agent's start, then try again"
        raise UnreachableError("the probe agent has not read its outages yet", hint=hint, scope=cluster.name)
    return replace(results, records=recorded.records)


def find_ongoing(results: Iterable[AgentResults]) -> list[Outage]:
    """Return the outages that go on, oldest first."""
    return find_outages(Records.join([each.records for each in results]), since=math.inf)


def find_lasting(outages: Iterable[Outage]) -> dict[Series, Episode]:
    """Return the worst lasting episode of each series. Failures that loss explains don't count as a broken path."""
    found = [each for outage in outages for each in outage.episodes if not each.ended and each.kind != "unmet"]
    found.sort(key=lambda each: (KINDS.index(each.kind), not each.is_of_packets), reverse=True)
    return {each.series: each for each in found}


def list_paths(results: Mapping[str, AgentResults], outages: Iterable[Outage]) -> Iterator[Path]:
    """Yield each path that the agents probe. ``results`` are those of all agents by cluster."""
    lasting: dict[tuple[str, str], dict[str, Episode]] = defaultdict(dict)
    for series, episode in find_lasting(outages).items():
        lasting[series.source, series.destination][series.probe] = episode
    for source, each in results.items():
        for destination, layers in each.layers.items():
            yield _evaluate(Path(source, destination, "ok"), layers, lasting[source, destination])


def _parse_unmet(source: str, entry: Any, behind_s: float) -> Unmet:
    series = Series(
        source=source, destination=str(entry["to"]), service=str(entry["service"]), probe=str(entry["probe"])
    )
    return Unmet(series, str(entry["expectation"]), detail=str(entry["detail"]), since=entry["since"] + behind_s)


def _evaluate(path: Path, layers: Mapping[str, Measurement], lasting: Mapping[str, Episode]) -> Path:
    name = next(name for name in reversed(LAYERS) if name in layers)
    highest = layers[name]
    path = replace(path, layer=name, median_s=highest.median_s, loss=0.0, at=highest.at)
    episodes = [lasting[name] for name in LAYERS if name in lasting]
    if not episodes:
        return replace(path, state="unknown") if highest.reason in INCONCLUSIVE else path
    worst = min(episodes, key=lambda each: KINDS.index(each.kind))
    since = min(each.began for each in episodes if each.kind == worst.kind)
    path = replace(path, state=STATE_BY_KIND[worst.kind], layer=worst.series.probe, since=since)
    if worst.kind == "down":
        return replace(path, reason=worst.reason, median_s=None, loss=1.0)
    if worst.kind == "slow":
        return replace(path, median_s=worst.latency_s, usual_s=worst.usual_s)
    return replace(path, loss=get_share([worst]))
