"""Merge results into windows that end at multiples of their length, usually at full minutes."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from time import monotonic, time

from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.series import Series


class OpenWindow:
    """The current window. Its start comes from the wall clock, and its length from the monotonic clock.

    So the length is correct even if the wall clock changes, but windows may overlap or leave a gap.
    """

    def __init__(
        self, width_s: float, *, wall: Callable[[], float] = time, steady: Callable[[], float] = monotonic
    ) -> None:
        self._steady = steady
        self._begin = wall()
        self._opened = steady()
        self._ends = self._opened + width_s - self._begin % width_s
        self._summaries: dict[Series, Summary] = {}

    @property
    def remaining_s(self) -> float:
        """Seconds until the window is complete. The value is 0 or negative afterwards."""
        return self._ends - self._steady()

    def add(self, results: Iterable[Summary]) -> None:
        """Merge results into the window."""
        for result in results:
            known = self._summaries.setdefault(result.series, result)
            if known is not result:
                known.merge(result)

    def get_summaries(self) -> list[Summary]:
        """Return the window's summaries, one for each series."""
        width_s = max(0.001, self._steady() - self._opened)
        for summary in self._summaries.values():
            summary.begin = self._begin
            summary.width_s = width_s
        return list(self._summaries.values())
