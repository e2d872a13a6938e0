"""Start probes at their scheduled times, even if earlier probes have not ended.

If probes waited for earlier answers, a slow target would get fewer probes, which hides its latency (coordinated
omission). Late starts record their delay. Starts that are too late are skipped and counted.

Probes with TLS also have a budget. A handshake takes as much CPU time as dozens of TCP probes, and that work comes a
round trip after the start. If too many probes started together, they would wait for each other until they time out,
although their targets are healthy.
"""

from __future__ import annotations

import hashlib
import heapq
import math
import time
from collections.abc import Callable, Iterable
from functools import partial

from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.evaluation.probe_summary import LATE_S
from meshkit.probes.probe import RETRY_PAUSE_S, Probe, list_references
from meshkit.probes.reasons import REFUSALS, SPARED, ProbeFailed, describe_failure
from meshkit.probes.sample import PEERS, Sample
from meshkit.probes.transport.logins import LoginGuard
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Steps
from meshkit.probes.transport.probe_resources import ProbeResources

HANDSHAKE_SHARE = 0.5
"""Maximum share of the time for handshakes. The other steps of these probes, and all other probes, need the rest."""

BURST_S = 0.2
"""Seconds by which starts may be ahead of the steady rate."""

FIRST_COST_S = 0.003
"""Expected seconds of work for a handshake, until one is measured."""

MAX_COST_S = 0.05
"""The most that one probe counts, so that a paused process doesn't slow down later starts."""

COST_WEIGHT = 1 / 16
"""Weight of the newest probe in the moving average of costs."""

MAX_PAUSE_S = MAX_COST_S / HANDSHAKE_SHARE
"""Maximum seconds that one start delays the next."""


class HandshakeBudget:
    """A token bucket whose rate follows the measured cost of handshakes. ``next_start`` is monotonic time."""

    def __init__(self) -> None:
        self._cost_s = FIRST_COST_S
        self.next_start = 0.0

    def reserve(self, now: float) -> None:
        """Count the start of a probe."""
        self.next_start = max(self.next_start, now - BURST_S) + self._cost_s / HANDSHAKE_SHARE

    def add_cost(self, work_s: float) -> None:
        """Update the expected cost with the work for one probe's handshakes."""
        self._cost_s += COST_WEIGHT * (min(work_s, MAX_COST_S) - self._cost_s)


IN_FLIGHT_LIMIT = 4000
"""Maximum number of unfinished probes. Containers usually have enough source ports and file descriptors for them."""

STARTS_PER_TURN = 64
"""Maximum number of probes to start before the loop handles answers again."""

LATE_LIMIT_S = 1.0
"""Maximum delay of a start in seconds. Later starts are skipped, so that not all probes start at once after a stall."""

# Minimum time between batches of starts: these seconds, or this share of the shortest interval if that is less. Probes
# that become due meanwhile start together, because waking up costs more CPU time than a TCP probe.
BATCH_S = 0.005
BATCH_SHARE = 0.05

PAUSED_S = 0.02
"""Seconds after which the engine checks again whether the probes of a target are paused."""

IDLE_S = 0.25
"""Maximum seconds between two calls of ``stop``."""

Sink = Callable[[Probe, Sample], None]
Skip = Callable[[Probe, int], None]
Due = tuple[float, int, Probe, float]
"""Time of the next start (monotonic), position in the request, probe, and number of remaining starts."""


class Engine:
    """Runs probes. It passes each finished sample to ``sink`` and the number of skipped starts to ``skip``.

    Neither function may block.
    """

    def __init__(
        self,
        resources: ProbeResources,
        sink: Sink,
        skip: Skip = lambda _probe, _starts: None,
        *,
        in_flight_limit: int = IN_FLIGHT_LIMIT,
    ) -> None:
        self._resources = resources
        self._sink = sink
        self._skip = skip
        self._limit = in_flight_limit
        self._handshakes = HandshakeBudget()
        self._guards: dict[str, LoginGuard] = {}

    def run(
        self,
        probes: Iterable[Probe],
        *,
        count: int | None = None,
        for_s: float | None = None,
        stop: Callable[[], bool] = bool,
    ) -> None:
        """Run until each probe has started ``count`` times, ``for_s`` seconds have passed or ``stop`` returns True.

        Then finish the probes in flight, unless ``stop`` returned True.
        """
        loop = self._resources.loop
        probes = list(probes)
        self._guard_logins(probes)
        begin = time.monotonic()
        end = math.inf if for_s is None else begin + for_s
        plain: list[Due] = []
        secure: list[Due] = []  # a queue of their own, so that no other probe waits for the budget of handshakes
        pause_s = BATCH_S
        for place, probe in enumerate(probes):
            when, starts = (begin + get_offset_s(probe), math.inf) if count is None else (begin, count)
            heapq.heappush(secure if probe.uses_tls else plain, (when, place, probe, starts))
            pause_s = min(pause_s, BATCH_SHARE * probe.interval_s)
            if _is_aimed_at_mesh(probe):
                self._resources.servers.exempt(probe.target)
        following = begin
        while (plain or secure or loop.in_flight) and not stop():
            now = time.monotonic()
            if now >= end:
                self._skip_waiting((*plain, *secure), end)
                plain.clear()
                secure.clear()
                following = math.inf
            if now >= following:
                resume = now + pause_s if now + pause_s < end else now
                following = min(
                    self._start_batch(plain, now, resume), self._start_batch(secure, now, resume, self._handshakes)
                )
            if plain or secure or loop.in_flight:
                loop.turn(min(following, now + IDLE_S, end if now < end else math.inf))

    def _guard_logins(self, probes: Iterable[Probe]) -> None:
        secrets = self._resources.secrets
        if not secrets.readings:
            return
        for probe in probes:
            if references := list_references([probe]):
                self._guards[probe.id] = LoginGuard(secrets, references, self._resources.servers.may_repeat)

    def _start_batch(self, due: list[Due], now: float, resume: float, budget: HandshakeBudget | None = None) -> float:
        """Start the probes that are due. Return the time of the next batch. After a start, pause until ``resume``."""
        servers = self._resources.servers
        for started in range(STARTS_PER_TURN):
            if not due:
                return math.inf
            when, place, probe, starts = due[0]
            allowed = max(when, budget.next_start) if budget else when
            if allowed > now:
                return max(allowed, resume) if started else allowed
            guard = self._guards.get(probe.id)
            if (guard and guard.is_trying) or (servers.paused and servers.is_paused(probe.target)):
                heapq.heapreplace(due, (now + PAUSED_S, place, probe, starts))
                continue
            if starts < math.inf:  # a run with a count can take longer instead of skipping starts
                when = allowed
            following = self._start(probe, when, budget, is_last=starts == 1)
            if starts > 1:
                heapq.heapreplace(due, (following, place, probe, starts - 1))
            else:
                heapq.heappop(due)
        return now

    def _skip_waiting(self, due: Iterable[Due], end: float) -> None:
        """Count the starts that are already late at the end of a run, so that no unprobed target goes unnoticed."""
        for when, _, probe, _ in due:
            if end - when > LATE_S:
                self._skip(probe, math.ceil((end - when) / probe.interval_s))

    def _start(self, probe: Probe, when: float, budget: HandshakeBudget | None, *, is_last: bool) -> float:
        """Start a due probe, or skip it if it is too late or too many probes are in flight. Return its next due time.

        The last start of a probe is never too late, so that a delay can't skip a probe with count 1.
        """
        now = time.monotonic()
        missed = int((now - when) / probe.interval_s)
        due = when + missed * probe.interval_s
        late_s = now - due
        dropped = self._resources.loop.in_flight >= self._limit or (late_s > LATE_LIMIT_S and not is_last)
        if missed or dropped:
            self._skip(probe, missed + 1 if dropped else missed)
        if not dropped:
            if budget:
                budget.reserve(now)
            sample = Sample(late_s=late_s, timeout_s=probe.timeout_s)
            steps = self._observe(probe, sample)
            self._resources.loop.spawn(steps, sample, now + probe.timeout_s, partial(self._finish, probe))
        return due + probe.interval_s

    def _observe(self, probe: Probe, sample: Sample) -> Steps:
        if guard := self._guards.get(probe.id):
            return guard.run(partial(probe.target.observe, self._resources, sample), sample)
        return probe.target.observe(self._resources, sample)

    def _finish(self, probe: Probe, sample: Sample, failed: tuple[Sample, ...] = ()) -> None:
        """Pass on a probe's result, or repeat the probe. ``failed`` are its earlier attempts."""
        if sample.certificates:  # earlier failures cost little, and would raise the rate too far
            self._handshakes.add_cost(sample.handshake_work_s)
        if probe.expect:
            expect.apply_to_sample(sample, probe.expect)
        if len(failed) < probe.retries and _should_retry(probe, sample):
            self._retry(probe, (*failed, sample))
            return
        if failed and sample.ok:
            first = describe_failure(failed[0].reason, failed[0].detail)
            sample.detail = f"succeeded at attempt {len(failed) + 1} after: {first}"
            sample.retransmits += len(failed)  # so that retries can't hide loss
        self._sink(probe, sample)

    def _retry(self, probe: Probe, failed: tuple[Sample, ...]) -> None:
        last = failed[-1]
        sample = Sample(late_s=last.late_s, timeout_s=probe.timeout_s, earlier_s=last.age_s + RETRY_PAUSE_S)
        begin = time.monotonic() + RETRY_PAUSE_S

        def run() -> Steps:
            yield WAIT_FOR_KEY, object(), begin
            try:
                yield from self._observe(probe, sample)
            except ProbeFailed as error:
                if error.reason == SPARED:  # the failure must not get lost
                    raise ProbeFailed(last.reason, last.detail) from error
                raise

        self._resources.loop.spawn(run(), sample, begin + probe.timeout_s, partial(self._finish, probe, failed=failed))


def _should_retry(probe: Probe, sample: Sample) -> bool:
    return not (sample.ok or (sample.reason in REFUSALS and expect.REFUSED in probe.expect))


def _is_aimed_at_mesh(probe: Probe) -> bool:
    """Return whether the target is an Envoy or an agent, which never greets. Mesh traces name no destination."""
    return probe.series.probe == NETWORK or probe.series.destination in ("", PEERS)


def get_offset_s(probe: Probe) -> float:
    """Return the delay of a probe's first start in seconds.

    The delay depends on the probe's ID, so that starts are spread evenly.
    """
    digest = hashlib.sha256(probe.id.encode()).digest()
    return int.from_bytes(digest[:4], "big") / 2**32 * probe.interval_s
