"""Keep the results of a series in the last day."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.probes.evaluation.summary import Summary, merge_summaries
from meshkit.probes.outages.outage import Outage
from meshkit.report.html.markup import Markup
from meshkit.report.html.timeline import spark

DAY_S = 86_400.0
CHART_POINTS = 24


@dataclass(frozen=True)
class History:
    """The results of a path on one layer in the last day: their median latency and a chart."""

    median_s: float | None
    chart: Markup | None = None

    @classmethod
    def create(cls, windows: Sequence[Summary], outages: Sequence[Outage] = ()) -> History:
        """Create a history from the windows and the outages of one series."""
        merged = next(iter(merge_summaries(windows).values()))
        end = windows[-1].begin + windows[-1].width_s
        return cls(merged.median_s, spark(windows, (end - DAY_S, end), CHART_POINTS, outages))
