"""Store outages in ConfigMaps of a fixed size: a ring for past ones, a ring for changes, and one for ongoing ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.probes.outages import outage_records
from meshkit.probes.outages.outage_grouping import BEFORE_S
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.pod import agent_config, result_store
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.outages.outage_notifications import Notifier
from meshkit.probes.pod.result_store import LABELS, Json, Store, create_chunk, create_config_map, read_results

PAST = "-outages"
CHANGES = "-changes"
ONGOING = "-ongoing"
CHANGE_SEGMENTS = 2
MAX_LOOKBACK_S = 86_400.0


@dataclass
class Ongoing:
    """What an agent needs after a restart. ``recorded_since`` is the first start of an agent that records outages."""

    recorded_since: float
    records: Records = field(default_factory=Records)
    notifier: Notifier = field(default_factory=Notifier)
    jobs_until: Mapping[str, float] = field(default_factory=dict)

    @classmethod
    def parse(cls, lines: list[Json], now: float) -> Ongoing:
        """Parse stored lines. Without any, the records begin now."""
        found = Records.parse(lines)
        for line in lines:
            if "notifier" in line:
                return cls(line["begin"], found, Notifier.from_json(line["notifier"]), dict(line["jobs_until"]))
        return cls(now, found)

    def as_json(self) -> list[Json]:
        """Return the stored lines."""
        head = {"begin": self.recorded_since, "notifier": self.notifier.as_json(), "jobs_until": self.jobs_until}
        return [head, *self.records.as_json()]


def check_line(line: Mapping[str, Any]) -> None:
    """Raise KeyError, TypeError, ValueError or AttributeError if a line of these ConfigMaps is invalid."""
    outage_records.check_line(line)
    if "notifier" in line:
        Ongoing.parse([dict(line)], now=0.0)


def count_segments(segments: int) -> dict[str, int]:
    """Return the number of ConfigMaps by their suffix. ``segments`` is their number for unmerged windows."""
    return {PAST: result_store.count_merged_segments(segments), CHANGES: CHANGE_SEGMENTS, ONGOING: 1}


class OutageStorage:
    """The ConfigMaps for outages. Methods raise MeshkitError if the API server is unavailable."""

    def __init__(self, settings: agent_config.ConfigMapSource, api: ConfigMapClient) -> None:
        self.past = Store(result_store.enlarge_settings(settings), api, PAST, check_line)
        self.changes = Store(replace(settings, segments=CHANGE_SEGMENTS), api, CHANGES, check_line)
        self._api = api
        self._name = f"{settings.results}{ONGOING}-0"
        self._problem = ""

    @property
    def unreadable(self) -> dict[str, str]:
        """The ConfigMaps that can't be read and are left unchanged, each with the reason."""
        return self.past.unreadable | self.changes.unreadable | ({self._name: self._problem} if self._problem else {})

    def load(self, now: float) -> Ongoing:
        """Read all ConfigMaps."""
        self.past.flush()
        self.changes.flush()
        stored = read_results(self._api.find(self._name), check_line)
        self._problem = stored.problem
        return Ongoing.parse(stored.summaries, now)

    def save(self, lines: list[Json]) -> None:
        """Replace the ongoing outages, unless their ConfigMap has data that can't be read."""
        item = self._api.find(self._name)
        self._problem = read_results(item, check_line).problem
        if not self._problem:
            labels = LABELS | {"component": f"{LABELS['component']}{ONGOING}"}
            metadata = item.get("metadata") or {"name": self._name, "labels": labels}
            self._api.put(create_config_map(metadata, create_chunk(lines).data))

    def since(self, when: float) -> Iterator[Json]:
        """Yield the lines of the rings for outages after ``when``, with the start of those that began earlier."""
        begin = min((line["begin"] for line in self.past.since(when)), default=when)
        begin = max(min(begin, when) - BEFORE_S, when - MAX_LOOKBACK_S)
        yield from self.past.since(begin)
        yield from self.changes.since(begin)
