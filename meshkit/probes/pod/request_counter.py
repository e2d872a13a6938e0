"""Turn the totals of the proxies into the numbers of new requests, and notice the times for which some are missing.

Each proxy counts since its own start, under a random ID. The agent adds the differences between its readings. An
earlier agent may have stored a proxy's first totals, so these count only if the proxy has started after this agent.

The time between two readings is measured if both are complete, and no proxy has left with its last requests.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from meshkit.probes import request_windows
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.outages.failing_requests import TIMEOUT_S, Count, ProxyTotals, Reading

MAX_ABSENT = 16
"""The number of missing proxies to remember in each namespace. An unready one can return with its failures."""


@dataclass
class _Namespace:
    """The last totals by ID, least recently read first. Unknown proxies are new if they started after ``since``."""

    since: float
    totals: dict[str, Mapping[str, Count]] = field(default_factory=dict)
    present: frozenset[str] | None = None
    """The proxies of the last reading, if it was complete."""
    read_at: float = -math.inf


class RequestCounter:
    """Follows the proxies of a cluster. ``now`` is a monotonic clock. Not thread-safe.

    A namespace's team controls its proxies. So only those exposures count that ``is_called`` accepts for a namespace.
    """

    def __init__(self, source: str, now: Callable[[], float], is_called: Callable[[str, str], bool]) -> None:
        self._source = source
        self._now = now
        self._is_called = is_called
        self._namespaces: dict[str, _Namespace] = {}
        self._measured_until = now()

    def set_namespaces(self, names: Collection[str]) -> None:
        """Set the namespaces whose proxies the agent reads."""
        if set(names) != self._namespaces.keys():
            self._namespaces = {name: self._namespaces.get(name) or _Namespace(since=self._now()) for name in names}
            self._measured_until = self._now()

    def add(self, reading: Reading) -> list[Summary]:
        """Return the requests and the measured time that a reading adds."""
        namespace = self._namespaces[reading.namespace]
        proxies = {each.id: each for each in reading.totals if each}
        is_complete = reading.is_complete and bool(proxies) and all(reading.totals)
        is_known = all(self._find_earlier(namespace, each) is not None for each in proxies.values())
        has_all = namespace.present is not None and namespace.present <= proxies.keys()
        if not (is_complete and is_known and has_all):
            self._measured_until = self._now()
        found = [summary for each in proxies.values() for summary in self._list_new(reading.namespace, each)]
        self._remember(namespace, list(proxies.values()))
        namespace.present = frozenset(proxies) if is_complete else None
        namespace.read_at = self._now()
        return [*found, request_windows.create_measured_time(self._source, self._take_measured_s())]

    def _find_earlier(self, namespace: _Namespace, proxy: ProxyTotals) -> Mapping[str, Count] | None:
        """Return the part of a proxy's totals that is already counted, or None if that is unknown."""
        # The uptime can be as old as the slowest reading.
        is_new = self._now() - proxy.uptime_s - TIMEOUT_S > namespace.since
        return namespace.totals.get(proxy.id, {} if is_new else None)

    def _list_new(self, name: str, proxy: ProxyTotals) -> Iterator[Summary]:
        earlier = self._find_earlier(self._namespaces[name], proxy)
        if earlier is None:
            return
        for exposure, total in proxy.exposures.items():
            before = earlier.get(exposure, Count(requests=0, failed=0))
            requests = total.requests - before.requests
            failed = total.failed - before.failed
            if requests and 0 <= failed <= requests and self._is_called(name, exposure):
                yield request_windows.create_counts(self._source, exposure, requests=requests, failed=failed)

    def _remember(self, namespace: _Namespace, proxies: Sequence[ProxyTotals]) -> None:
        for each in proxies:
            namespace.totals.pop(each.id, None)
            namespace.totals[each.id] = each.exposures
        for oldest in list(namespace.totals)[: -len(proxies) - MAX_ABSENT]:
            del namespace.totals[oldest]
            namespace.since = self._now()  # if that proxy returns, it must not count as new

    def _take_measured_s(self) -> int:
        """Return the whole seconds that the readings of all namespaces have covered since the last call."""
        covered_until = min(each.read_at for each in self._namespaces.values())
        seconds = math.floor(max(0.0, covered_until - self._measured_until))
        self._measured_until += seconds
        return seconds
