"""Store results for a month. Merge older results into windows of 15 minutes and 6 hours.

The size of the ConfigMaps is fixed. With many clusters or much jitter, they contain shorter periods.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any

from meshkit.probes.evaluation.summary import Summary, merge_summaries
from meshkit.probes.pod import config
from meshkit.probes.pod.config_maps import ConfigMapClient
from meshkit.probes.pod.store import Store

ROLL_UPS = {"-15m": 900.0, "-6h": 21_600.0}
"""Length of the merged windows in seconds, by the suffix of their ConfigMaps."""

MIN_WINDOWS = 90
"""Longer windows replace shorter windows if the requested period contains at least this many longer windows."""

Json = dict[str, Any]


class History:
    """Stores an agent's results. Only one thread may call ``roll_up``. All threads may call the other methods."""

    def __init__(self, settings: config.ConfigMapSource, api: ConfigMapClient) -> None:
        self._recent = Store(settings, api)
        self._merged = {width_s: Store(enlarge(settings), api, suffix) for suffix, width_s in ROLL_UPS.items()}
        self._merged_until = dict.fromkeys(self._merged, 0.0)

    @property
    def dropped(self) -> int:
        """Number of summaries that were too large to store."""
        return sum(store.dropped for store in self._stores)

    @property
    def unreadable(self) -> dict[str, str]:
        """The ConfigMaps that can't be read and are left unchanged, each with the reason."""
        return {name: problem for store in self._stores for name, problem in store.unreadable.items()}

    @property
    def flushed_at(self) -> float:
        """Time of the last successful ``flush`` in Unix seconds."""
        return self._recent.flushed_at

    @property
    def _stores(self) -> Sequence[Store]:
        return self._recent, *self._merged.values()

    def add(self, summaries: Sequence[Summary]) -> None:
        """Add the summaries of a window."""
        self._recent.add([summary.as_json() for summary in summaries])

    def since(self, when: float, now: float) -> Iterator[Json]:
        """Yield the JSON of summaries that end after ``when``, with longer windows for longer periods."""
        levels = {0.0: self._recent, **self._merged}
        return choose_windows(levels, when, now)

    def roll_up(self, until: float) -> None:
        """Merge the windows of all periods that ended before ``until`` and are not merged yet."""
        source = self._recent
        for width_s, store in self._merged.items():
            begin = max(self._merged_until[width_s], store.end)
            end = until - until % width_s
            if begin < end:
                windows = map(Summary.from_json, source.since(begin))
                for start, group in groupby(windows, lambda w: (w.begin + w.width_s / 2) // width_s * width_s):  # noqa: B023
                    if begin <= start < end:
                        store.add(merge_windows(group, start, width_s))
                self._merged_until[width_s] = end
            source = store

    def flush(self) -> None:
        """Store changes in ConfigMaps. Raise MeshkitError if that fails."""
        for store in self._stores:
            store.flush()


class LoadedWindows:
    """Windows of one length that were read without an agent. It has the part of ``Store`` that reads."""

    def __init__(self, windows: Sequence[Json]) -> None:
        self._windows = windows
        self.begin: float = min((window.get("begin", 0.0) for window in windows), default=math.inf)

    def since(self, when: float) -> Iterator[Json]:
        """Yield the windows that end after ``when``."""
        return (window for window in self._windows if window.get("begin", 0.0) + window.get("width_s", 0.0) > when)


def enlarge(settings: config.ConfigMapSource) -> config.ConfigMapSource:
    """Return the settings of the ConfigMaps for merged windows."""
    return replace(
        settings,
        segments=count_merged_segments(settings.segments),
        segment_bytes=min(3 * settings.segment_bytes, config.MAX_SEGMENT),
    )


def count_merged_segments(segments: int) -> int:
    """Return the number of ConfigMaps for merged windows of one length.

    ``segments`` is the number of ConfigMaps for unmerged windows.
    """
    # These ConfigMaps are up to three times as large. With 0.2 ms of jitter, a series needs 22 bytes per window, so the
    # results of 200 clusters fit for a month.
    return max(2, segments * 3 // 4)


def choose_windows(levels: Mapping[float, Store | LoadedWindows], when: float, now: float) -> Iterator[Json]:
    """Yield summaries that end after ``when`` and don't overlap. ``levels`` are sorted by the length of their windows.

    Use longer windows for longer periods, and for times whose shorter windows have been deleted.
    """
    begin = when
    finer = [*levels.values()]
    for width_s in reversed(list(levels)):
        level = finer.pop()
        is_wanted = width_s <= (now - when) / MIN_WINDOWS
        end = math.inf if is_wanted or not finer else min(each.begin for each in finer)
        if end <= begin:
            continue
        following = begin
        for window in level.since(begin):
            start = window.get("begin", 0.0)
            width = window.get("width_s", 0.0)
            if (begin == when or start + width / 2 >= begin) and start < end:
                following = max(following, start + width)
                yield window
        begin = following


def merge_windows(windows: Iterable[Summary], begin: float, width_s: float) -> list[Json]:
    """Merge windows into one short summary per series, without phases. The error of latency quantiles is up to 0.5%."""
    merged = []
    for summary in merge_summaries(windows).values():
        kept = {name: getattr(summary, name) for name in ("reasons", "resent", "skipped", "rtt_source", "fault")}
        merged.append(Summary(summary.series, begin, width_s, **kept).as_json())
        if summary.latency.count:
            merged[-1][summary.latency_of] = {"buckets": summary.latency.get_coarse_buckets()}
    return merged
