"""Test the open window, the store in ConfigMaps, and the history with its longer windows."""

from __future__ import annotations

import base64
import gzip
import json
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.errors import MeshkitError
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.pod import agent_config, result_store
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.result_store import (
    KEY,
    MAX_BYTES,
    SEGMENT,
    History,
    OpenWindow,
    Store,
    choose_windows,
    read_results,
)
from meshkit.probes.sample import Sample, Series
from probes.pod import tls
from probes.pod.servers import NAMESPACE, TOKEN, FakeKubernetes

SERIES = Series("aks", "eks", "web", "mesh")


class WindowClock:
    """A fake wall clock that tests can change, and a fake monotonic clock."""

    def __init__(self) -> None:
        self.wall, self.steady = 1_800_000_010.0, 50.0

    def open(self) -> OpenWindow:
        """Return a window of one minute that uses both clocks."""
        return OpenWindow(60.0, wall=lambda: self.wall, steady=lambda: self.steady)

    def go(self, seconds: float) -> None:
        """Advance both clocks."""
        self.wall += seconds
        self.steady += seconds


def test_window_ends_with_full_minute() -> None:
    clock = WindowClock()
    window = clock.open()
    assert window.remaining_s == pytest.approx(50)
    window.add([Summary(SERIES, clock.wall, 0.2, {"ok": 1})])
    clock.go(50.1)
    assert window.remaining_s < 0
    window.add([Summary(SERIES, clock.wall, 0.2, {"refused": 1}, skipped=4)])
    (summary,) = window.get_summaries()
    assert (summary.begin, summary.width_s) == (1_800_000_010.0, pytest.approx(50.1))
    assert (summary.reasons, summary.skipped) == ({"ok": 1, "refused": 1}, 4)


@given(st.lists(st.tuples(st.floats(-1e8, 1e8), st.floats(0.01, 200.0)), max_size=30))
def test_clock_changes_do_not_affect_length(steps: list[tuple[float, float]]) -> None:
    clock = WindowClock()
    window, began = clock.open(), clock.steady
    for jump, passing in steps:
        clock.wall = max(0.0, clock.wall + jump)
        window.add([Summary(SERIES, clock.wall, 0.2, {"ok": 1})])
        clock.go(passing)
        (summary,) = window.get_summaries()
        assert summary.width_s == pytest.approx(clock.steady - began)


SIZE = 4096
COUNT = 4


def window(begin: float, series: int = 3) -> list[dict[str, Any]]:
    """Return the JSON of a window of several series with similar values."""
    found = []
    for place in range(series):
        summary = Summary(Series("aks", "eks", f"service-{place}", "mesh"), begin, 60.0)
        for step in range(5):
            rtt_s = 0.07 + (begin * 7 + place * 13 + step * 17) % 101 / 1e4
            summary.add(Sample("ok", phases={"connect": rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
        found.append(summary.as_json())
    return found


def _settings(folder: Path, kubernetes: FakeKubernetes, **changes: Any) -> agent_config.ConfigMapSource:
    account = folder / "account"
    account.mkdir(exist_ok=True)
    (account / "token").write_text(TOKEN)
    (account / "ca.crt").write_text(tls.ca())
    given = {"segments": COUNT, "segment_bytes": SIZE} | changes
    return agent_config.ConfigMapSource(NAMESPACE, server=kubernetes.url, service_account=str(account), **given)


def _store(folder: Path, kubernetes: FakeKubernetes, **changes: Any) -> Store:
    given = _settings(folder, kubernetes, **changes)
    return Store(given, ConfigMapClient(given))


def _begins(wires: Any) -> list[float]:
    return sorted({wire.get("begin", 0.0) for wire in wires})


def _in_cluster(kubernetes: FakeKubernetes) -> list[float]:
    lines = [
        json.loads(line)
        for name, item in kubernetes.maps.items()
        if name.startswith("mesh-probe-results-") and "binaryData" in item
        for line in gzip.decompress(base64.b64decode(item["binaryData"][KEY])).splitlines()
    ]
    return _begins(lines)


def test_store_keeps_newest_results_within_limit(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for number in range(1, 601):
        store.add(window(600.0 * number))
        if number % 100 == 0:
            store.flush()
    held = [item for name, item in kubernetes.maps.items() if name.startswith("mesh-probe-results-")]
    assert len(held) == COUNT
    assert all(len(base64.b64decode(item["binaryData"][KEY])) <= SIZE for item in held)
    begins = _in_cluster(kubernetes)
    assert begins == [600.0 * number for number in range(601 - len(begins), 601)]  # the newest results are complete
    assert len(begins) > 30
    assert store.begin == begins[0]
    assert _begins(store.since(0)) == begins


def test_since_omits_older_results(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for begin in (0.0, 60.0, 120.0):
        store.add(window(begin))
    assert _begins(store.since(60.0)) == [60.0, 120.0]
    assert _begins(store.since(1e9)) == []


def test_new_pod_continues_segments(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    for place in range(COUNT):  # ``federate`` creates them, because the agent may not
        metadata = {"labels": {"app": "mesh-probe", "component": "results"}}
        kubernetes.set(f"mesh-probe-results-{place}", {"metadata": metadata})
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    second = _store(tmp_path, kubernetes)
    second.flush()
    second.add(window(60.0))
    second.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0]
    assert ["binaryData" in item for item in kubernetes.maps.values()].count(True) == 1  # the first one was not full


def test_results_are_merged_with_stored_segments(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    second = _store(tmp_path, kubernetes)
    second.add(window(60.0))
    second.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0]
    assert _begins(second.since(0)) == [0.0, 60.0]


def test_interrupted_flush_is_completed(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for minute in range(60):
        store.add(window(60.0 * minute))
    written = []

    def one_only(method: str, _path: str) -> tuple[int, bytes] | None:
        if method == "GET":
            return None
        written.append(method)
        return None if len(written) == 1 else (500, b"{}")

    healthy, kubernetes.fault = kubernetes.fault, one_only
    with pytest.raises(MeshkitError):
        store.flush()
    assert len(_in_cluster(kubernetes)) < 60
    kubernetes.fault = healthy
    store.flush()
    assert _in_cluster(kubernetes) == _begins(store.since(0))


def test_conflict_loses_no_results(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    one, other = _store(tmp_path, kubernetes), _store(tmp_path, kubernetes)
    for store, begin in ((one, 0.0), (other, 60.0), (one, 120.0), (other, 180.0)):
        store.add(window(begin))
        store.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0, 120.0, 180.0]


@pytest.mark.parametrize(
    "content",
    [
        pytest.param("", id="empty"),
        pytest.param("%%%", id="not base64"),
        pytest.param(base64.b64encode(b"garbage").decode(), id="not gzip"),
        pytest.param(base64.b64encode(gzip.compress(b"not JSON\n[]\n{}\n")).decode(), id="lines that are no summaries"),
        pytest.param(base64.b64encode(gzip.compress(b"x" * 5000 + b"\n")[:30]).decode(), id="cut off"),
        pytest.param(3, id="a number"),
    ],
)
def test_damaged_configmap_does_not_affect_others(tmp_path: Path, kubernetes: FakeKubernetes, content: Any) -> None:
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    labels = {"app": "mesh-probe", "component": "results"}
    metadata = {"labels": labels, "annotations": {SEGMENT: "77"}}
    kubernetes.set("mesh-probe-results-3", {"metadata": metadata, "binaryData": {KEY: content}})
    second = _store(tmp_path, kubernetes)
    second.flush()
    assert _begins(second.since(0)) == [0.0]
    second.add(window(60.0))
    second.flush()
    assert _begins(second.since(0)) == [0.0, 60.0]


def test_decompression_is_limited() -> None:
    bomb = gzip.compress(b" " * (MAX_BYTES + 1) + b"{}\n")
    assert read_results({"binaryData": {KEY: base64.b64encode(bomb).decode()}}).summaries == []


def test_large_window_is_split(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    summaries = window(60.0, series=400)
    store.add(summaries)
    store.add([{"begin": 60.0, "fault": random.Random(1).randbytes(SIZE).hex()}])
    store.flush()
    assert list(store.since(0)) == summaries
    assert len(kubernetes.maps) > 1
    assert store.dropped == 1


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


def create_window(begin: float, width_s: float = 60.0, *, rtt_s: float = 0.07, reason: str = "ok") -> Summary:
    summary = Summary(Series("aks", "eks", "gateway", "network"), begin, width_s)
    for _ in range(6):
        summary.add(Sample(reason, phases={"connect": rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
    return summary


def run(agent: History, clock: Clock, seconds: float, **changes: Any) -> None:
    """Add a window each minute, and merge as the agent does."""
    for _ in range(int(seconds / 60)):
        agent.add([create_window(clock.now, **changes)])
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
    exact = merge_summaries(create_window(0.0, rtt_s=0.05 * 1.013**number) for number in range(60))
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
        agent.add([create_window(clock.now, 900.0)])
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
