"""Keep a summary of a series' latest probes."""

from __future__ import annotations

from collections import deque

from meshkit.probes.evaluation.summary import Summary, merge_summaries

PARTS = 6
"""Number of parts in which a window moves. A summary for each probe would need too much memory."""


class SlidingWindow:
    """The probes of the last ``span_s`` seconds, but at least ``min_probes``. It moves only when a probe is added."""

    def __init__(self, span_s: float, min_probes: int) -> None:
        self._span_s = span_s
        self._min_probes = min_probes
        self._merged: Summary | None = None
        self.parts: deque[Summary] = deque()

    def add(self, summary: Summary) -> bool:
        """Add a copy of a summary. Return whether it starts a new part."""
        is_new = not self.parts or not 0 <= summary.begin - self.parts[-1].begin < self._span_s / PARTS
        if is_new:
            self.parts.append(Summary(summary.series, summary.begin, summary.width_s))
        self.parts[-1].merge(summary)
        while self._can_drop_oldest():
            self.parts.popleft()
        self._merged = None
        return is_new

    def _can_drop_oldest(self) -> bool:
        age_s = abs(self.parts[-1].begin - self.parts[0].begin)  # the clock can be set back
        return age_s >= self._span_s and sum(part.sent for part in self.parts) - self.parts[0].sent >= self._min_probes

    @property
    def summary(self) -> Summary | None:
        """The summary of the window's probes, or None before the first probe."""
        if self._merged is None:
            self._merged = next(iter(merge_summaries(self.parts).values()), None)
        return self._merged
