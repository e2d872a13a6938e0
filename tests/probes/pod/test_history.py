"""Test merging results into longer windows, and choosing the windows of a period."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.pod import result_store
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.result_store import History, choose_windows
from meshkit.probes.sample import Sample, Series
from probes.pod.servers import FakeKubernetes
from probes.pod.test_store import _settings

DAY, HOUR = 86400.0, 3600.0
START = 1_800_000_000.0 - 1_800_000_000.0 % DAY


class Clock:
    """A fake clock that moves only when a test changes the time."""

    def __init__(self) -> None:
        self.now = START


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def agent(tmp_path: Path, kubernetes: FakeKubernetes) -> History:
    return create_history(tmp_path, kubernetes)


def create_history(folder: Path, kubernetes: FakeKubernetes) -> History:
    settings = _settings(folder, kubernetes, segment_bytes=16384)
    return History(settings, ConfigMapClient(settings))


def window(begin: float, width_s: float = 60.0, *, rtt_s: float = 0.07, reason: str = "ok") -> Summary:
    summary = Summary(Series("aks", "eks", "gateway", "network"), begin, width_s)
    for _ in range(6):
        summary.add(Sample(reason, phases={"connect": rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
    return summary


def run(agent: History, clock: Clock, seconds: float, **changes: Any) -> None:
    """Add a window each minute, and merge as the agent does."""
    for _ in range(int(seconds / 60)):
        agent.add([window(clock.now, **changes)])
        clock.now += 60
        agent.roll_up(clock.now)


def get_widths(agent: History, clock: Clock, period_s: float) -> Counter[float]:
    return Counter(data["width_s"] for data in agent.since(clock.now - period_s, clock.now))


def count_samples(agent: History, clock: Clock, period_s: float) -> int:
    return sum(sum(data["reasons"].values()) for data in agent.since(clock.now - period_s, clock.now))


def test_longer_periods_have_longer_windows(agent: History, clock: Clock) -> None:
    run(agent, clock, 2 * DAY + 20 * 60)
    assert get_widths(agent, clock, HOUR) == {60.0: 60}
    assert get_widths(agent, clock, DAY) == {900.0: 96, 60.0: 5}
    assert get_widths(agent, clock, 30 * DAY) == {21600.0: 8, 900.0: 1, 60.0: 5}


def test_each_sample_is_counted_once(agent: History, clock: Clock) -> None:
    run(agent, clock, DAY + 7 * HOUR + 11 * 60)
    every = 6 * int((clock.now - START) / 60)
    for period_s in (2 * DAY, 30 * DAY):
        assert count_samples(agent, clock, period_s) == every


def test_merged_windows_replace_deleted_ones(agent: History, clock: Clock) -> None:
    run(agent, clock, 2 * DAY)
    begin = agent._recent.begin
    assert START < begin < clock.now - HOUR
    found = list(agent.since(START, START + HOUR))  # short enough for the results as measured
    assert found[0]["begin"] == START
    assert sum(sum(data["reasons"].values()) for data in found) == 6 * 2 * 24 * 60


def test_merged_latency_is_accurate(agent: History, clock: Clock) -> None:
    for number in range(60):
        run(agent, clock, 60, rtt_s=0.05 * 1.013**number)
    run(agent, clock, 60)
    exact = merge_summaries(window(0.0, rtt_s=0.05 * 1.013**number) for number in range(60))
    merged = merge_summaries(
        Summary.from_json(data) for data in agent.since(START, START + 90 * 900) if data["width_s"] == 900
    )
    (summary,), (found,) = exact.values(), merged.values()
    for quantile in (0.0, 0.5, 0.9, 0.99, 1.0):
        assert found.latency.quantile(quantile) == pytest.approx(summary.latency.quantile(quantile), rel=0.006)
    assert found.latency.mean == pytest.approx(summary.latency.mean, rel=0.006)
    assert found.rtt_source == "kernel"


def test_failures_keep_their_reason(agent: History, clock: Clock) -> None:
    run(agent, clock, 2 * HOUR, reason="timeout_connect")
    found = next(iter(agent.since(clock.now - DAY, clock.now)))
    assert found["reasons"] == {"timeout_connect": 90}


def test_new_pod_continues(tmp_path: Path, kubernetes: FakeKubernetes, agent: History, clock: Clock) -> None:
    run(agent, clock, DAY)
    agent.flush()
    following = create_history(tmp_path, kubernetes)
    following.flush()
    run(following, clock, HOUR)
    assert count_samples(following, clock, 2 * DAY) == 6 * 25 * 60


def test_month_is_complete_with_small_config_maps(agent: History, clock: Clock) -> None:
    # The test adds windows of 15 minutes, because 43,200 windows of one minute would take too long.
    for _ in range(30 * 96):
        agent.add([window(clock.now, 900.0)])
        clock.now += 900
        agent.roll_up(clock.now)
    assert get_widths(agent, clock, 30 * DAY)[21600.0] == 120


class Windows:
    """A fake ``Store`` with windows of one length from ``begin`` to ``end``."""

    def __init__(self, width_s: float, begin: float, end: float) -> None:
        self.width_s, self.begin, self.end = width_s, begin, end

    def since(self, when: float) -> Iterator[dict[str, float]]:
        begin = self.begin
        while begin < self.end:
            if begin + self.width_s > when:
                yield {"begin": begin, "width_s": self.width_s}
            begin += self.width_s


@pytest.mark.parametrize("period_s", [600.0, HOUR, 5 * HOUR, DAY, 10 * DAY, 30 * DAY])
def test_chosen_windows_have_no_gap_and_no_overlap(period_s: float) -> None:
    now = 40 * DAY + 17 * 60
    levels = {
        0.0: Windows(60.0, now - 25 * 60, now),
        900.0: Windows(900.0, 38 * DAY, 40 * DAY + 900),
        21600.0: Windows(21600.0, 0.0, 40 * DAY),
    }
    found = list(choose_windows(levels, now - period_s, now))  # type: ignore[arg-type]
    ends = [one["begin"] + one["width_s"] for one in found]
    assert [one["begin"] for one in found[1:]] == ends[:-1]
    assert ends[-1] == now
    assert found[0]["begin"] <= now - period_s < ends[0]
    assert len(found) <= 3 * result_store.MIN_WINDOWS
