"""Test when probes start and end. Most tests use a virtual clock."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import pairwise
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest

from meshkit.probes import engine
from meshkit.probes.control.agent_runs import RunLength
from meshkit.probes.engine import LATE_LIMIT_S, STARTS_PER_TURN, Engine, get_offset_s
from meshkit.probes.probe import Probe, create_target
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Steps
from meshkit.probes.transport.probe_resources import ProbeResources, Servers
from meshkit.probes.transport.secret_values import SecretValues
from probes.once import SERIES


class World:
    """A clock and an event loop.

    Time passes only while the loop waits, and during the pauses in ``stalls``.
    """

    def __init__(self) -> None:
        self.now, self.wall = 100.0, 1_000_000.0
        self.in_flight = 0
        self.starts: list[float] = []
        self.answer_s = 0.0
        self.handshake_s = 0.0
        self.stalls: dict[float, float] = {}
        self._answers: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0

    def monotonic(self) -> float:
        return self.now

    def time(self) -> float:
        return self.wall + self.now

    def spawn(self, _steps: Steps, record: Sample, _deadline: float, done: Callable[[Sample], None]) -> None:
        self.in_flight += 1
        self.starts.append(self.time())
        if self.handshake_s:
            record.handshake_work_s = self.handshake_s
            record.add_certificate((0, 1))
        self._count += 1
        heapq.heappush(self._answers, (self.now + self.answer_s, self._count, lambda: done(record)))

    def turn(self, until: float) -> None:
        first = self._answers[0][0] if self._answers else until
        self.now = max(self.now, min(until, first))
        for begin in [begin for begin in self.stalls if begin <= self.now]:
            self.now += self.stalls.pop(begin)
        while self._answers and self._answers[0][0] <= self.now:
            self.in_flight -= 1
            heapq.heappop(self._answers)[2]()


@dataclass(frozen=True)
class Nothing:
    """A target without a probe, because the fake event loop never runs it."""

    mechanism: ClassVar[str] = "nothing"

    def observe(self, _resources: Any, _record: Sample) -> Steps:
        yield 0, 0, 0.0


@dataclass
class Run:
    """An engine with a virtual clock, and its results."""

    world: World
    samples: list[Sample] = field(default_factory=list)
    skips: list[tuple[str, int]] = field(default_factory=list)

    def engine(self, **options: Any) -> Engine:
        resources: Any = SimpleNamespace(loop=self.world, servers=Servers(may_repeat=True), secrets=SecretValues())
        return Engine(
            resources, lambda _, s: self.samples.append(s), lambda p, n: self.skips.append((p.id, n)), **options
        )

    @property
    def skipped(self) -> int:
        return sum(starts for _, starts in self.skips)


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Run:
    world = World()
    monkeypatch.setattr(engine, "time", world)
    return Run(world)


def probe(name: str = "p", interval_s: float = 1.0) -> Probe:
    return Probe(name, SERIES, Nothing(), interval_s=interval_s)


def test_slow_answers_do_not_delay_starts(run: Run) -> None:
    run.world.answer_s = 3.7
    run.engine().run([probe()], for_s=10)
    starts = run.world.starts
    assert len(starts) == 10
    assert [b - a for a, b in pairwise(starts)] == pytest.approx([1.0] * 9)
    assert (run.skipped, max(sample.late_s for sample in run.samples)) == (0, pytest.approx(0))


def test_close_starts_share_a_batch(run: Run) -> None:
    run.engine().run([probe(str(number)) for number in range(2000)], for_s=1)
    assert len(set(run.world.starts)) <= 1.1 / engine.BATCH_S
    assert len(run.samples) == 2000
    assert max(sample.late_s for sample in run.samples) <= engine.BATCH_S


def test_batches_do_not_skip_short_intervals(run: Run) -> None:
    run.engine().run([probe("slow"), probe("fast", interval_s=0.001)], count=100)
    assert (len(run.samples), run.skipped) == (200, 0)


def test_late_start_records_delay(run: Run) -> None:
    run.world.stalls[101.5] = 0.8
    first = 100 + get_offset_s(probe(interval_s=1.0))
    run.engine().run([probe()], for_s=5)
    late = [sample.late_s for sample in run.samples if sample.late_s > 0.001]
    assert len(late) == 1
    assert 0 < late[0] <= 0.8
    assert first < 101


def test_missed_starts_are_skipped_after_stall(run: Run) -> None:
    run.world.stalls[105.0] = 60.0
    run.engine().run([probe("one"), probe("two")], for_s=100)
    starts = run.world.starts
    assert not [at for at in starts if 1_000_106 < at < 1_000_165]
    assert len([at for at in starts if 1_000_165 <= at < 1_000_166]) <= 4
    assert len([at for at in starts if 1_000_166 <= at < 1_000_176]) == pytest.approx(20, abs=2)
    assert {name for name, _ in run.skips} == {"one", "two"}
    assert len(run.samples) + run.skipped == pytest.approx(200, abs=2)


def test_only_recent_starts_follow_stall(run: Run) -> None:
    run.world.stalls[100.5] = 8.0
    probes = [probe(f"p{i}", 10.0) for i in range(1000)]
    run.engine().run(probes, for_s=10)
    crowd = [sample for sample in run.samples if sample.late_s > engine.BATCH_S]
    assert 50 < len(crowd) < 1000 / 10 * LATE_LIMIT_S * 1.5
    assert max(sample.late_s for sample in crowd) <= LATE_LIMIT_S
    assert len(run.samples) + run.skipped == 1000


def test_single_start_is_never_too_late(run: Run) -> None:
    run.world.stalls[100.0] = 5.0
    probes = [probe(f"p{i}", 0.2) for i in range(STARTS_PER_TURN + 5)]
    run.engine().run(probes, count=1)
    assert len(run.samples) == len(probes)


def test_limit_of_probes_in_flight_skips_starts(run: Run) -> None:
    run.world.answer_s = 100.0
    run.engine(in_flight_limit=3).run([probe(f"p{i}") for i in range(5)], for_s=1.0)
    assert (len(run.samples), run.skipped) == (3, 2)


def create_https_probes(number):
    target = create_target("http", {"url": "https://shop.test"})
    return [Probe(f"https-{place}", SERIES, target, interval_s=1.0) for place in range(number)]


@pytest.mark.parametrize("handshake_s", [0.001, 0.02])
@pytest.mark.parametrize("answer_s", [0.0, 2.0])
def test_rate_of_tls_probes_follows_their_cost_and_not_their_latency(run, handshake_s, answer_s):
    run.world.handshake_s = handshake_s
    run.world.answer_s = answer_s
    last_second = run.world.time() + 9
    run.engine().run(create_https_probes(1000), for_s=10)
    started = sum(at > last_second for at in run.world.starts)
    assert started * handshake_s == pytest.approx(engine.HANDSHAKE_SHARE, rel=0.1)
    assert run.skipped > 0


def test_too_many_tls_probes_delay_no_other_probe(run):
    plain = Probe("plain", SERIES, Nothing(), interval_s=0.1, timeout_s=7.0)
    run.engine().run([*create_https_probes(1000), plain], for_s=10)
    delays = [sample.late_s for sample in run.samples if sample.timeout_s == plain.timeout_s]
    assert len(delays) == 100
    assert max(delays) <= engine.BATCH_S


def test_probes_that_still_wait_at_the_end_count_as_skipped(run):
    run.engine().run(create_https_probes(1000), for_s=1.1)
    assert len(run.samples) < 300
    assert len(run.samples) + run.skipped >= 1000


def test_run_with_count_spreads_tls_probes_within_its_time_limit(run):
    run.world.handshake_s = 1.0
    probes = create_https_probes(500)
    run.engine().run(probes, count=3)
    starts = run.world.starts
    assert (len(run.samples), run.skipped) == (1500, 0)
    assert 20 < starts.count(starts[0]) < 50
    assert max(sample.late_s for sample in run.samples) <= engine.BATCH_S
    assert starts[-1] - starts[0] < RunLength(count=3).get_timeout_s(probes)


@pytest.mark.parametrize(
    ("mechanism", "values", "expected"),
    [
        ("tcp", {}, False),
        ("tls", {}, True),
        ("grpc", {}, False),
        ("grpc", {"tls": True}, True),
        ("redis", {}, False),
        ("redis", {"tls": True}, True),
        ("postgres", {}, True),
        ("postgres", {"sslmode": "disable"}, False),
    ],
)
def test_probe_reports_whether_it_uses_tls(mechanism, values, expected):
    target = create_target(mechanism, {"host": "shop.test", "port": 443, **values})
    assert Probe("p", SERIES, target).uses_tls is expected


def test_clock_change_does_not_affect_schedule(run: Run) -> None:
    run.engine().run([probe()], for_s=5, stop=lambda: setattr(run.world, "wall", 5.0) is not None)
    assert (len(run.samples), run.skipped) == (5, 0)
    assert max(sample.late_s for sample in run.samples) == pytest.approx(0)


def test_offsets_are_stable_and_spread() -> None:
    offsets = [get_offset_s(probe(f"p{i}", 10.0)) for i in range(1000)]
    assert offsets == [get_offset_s(probe(f"p{i}", 10.0)) for i in range(1000)]
    tenths = [sum(n <= offset < n + 1 for offset in offsets) for n in range(10)]
    assert min(tenths) > 60


@dataclass(frozen=True)
class Silent:
    """A target that never answers."""

    mechanism: ClassVar[str] = "silent"

    def observe(self, _resources: Any, record: Sample) -> Steps:
        record.enter("reply")
        yield WAIT_FOR_KEY, object(), 0.0


@dataclass(frozen=True)
class Instant:
    """A target that answers immediately."""

    mechanism: ClassVar[str] = "instant"

    def observe(self, _resources: Any, record: Sample) -> Steps:
        record.enter("reply")
        record.leave()
        yield from ()


def test_silent_target_delays_no_other_probe() -> None:
    resources, reasons = ProbeResources(), list[tuple[str, str]]()
    probes = [
        Probe("silent", SERIES, Silent(), interval_s=0.01, timeout_s=0.2),
        Probe("quick", SERIES, Instant(), interval_s=0.01, timeout_s=0.2),
    ]
    Engine(resources, lambda probe, sample: reasons.append((probe.id, sample.reason))).run(probes, count=10)
    resources.close()
    assert reasons.count(("quick", "ok")) == reasons.count(("silent", "timeout_reply")) == 10
    assert reasons.index(("silent", "timeout_reply")) >= 10


def test_stop_returns_before_probes_finish() -> None:
    resources, samples = ProbeResources(), list[Sample]()
    engine = Engine(resources, lambda _, sample: samples.append(sample))
    engine.run([Probe("silent", SERIES, Silent(), timeout_s=60)], count=1, stop=lambda: resources.loop.in_flight == 1)
    assert resources.loop.in_flight == 1
    assert not samples
    resources.close()
