"""Follow an agent's outages from their first bad probe to their last message, without any input or output.

The ``Recorder`` keeps the episodes of all series until their outages are over. The ``Ledger`` adds those of real
requests and the recent evidence, groups them into outages, and passes these to the notifier. ``outage_tasks`` does all
the reading, storing and sending.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.outages import outage_grouping
from meshkit.probes.outages.episode_detection import Observation, SeriesTracker, WindowTracker
from meshkit.probes.outages.outage_records import Episode, Evidence, Kind, Outage, Records
from meshkit.probes.outages.outage_settings import RESOLVE_AFTER_S, Webhook
from meshkit.probes.outages.packet_loss import TRAIN_PAUSE_S, PacketCount
from meshkit.probes.outages.path_tracking import PathTracker
from meshkit.probes.outages.target_addresses import get_address
from meshkit.probes.pod.live_results import STATISTICS_PROBES, STATISTICS_S, ExpectationState, Job
from meshkit.probes.pod.outages.failing_requests import Reading, RequestTracker
from meshkit.probes.pod.outages.outage_notifications import Sender, is_over, is_settled
from meshkit.probes.pod.outages.outage_storage import Ongoing
from meshkit.probes.probe import Probe
from meshkit.probes.reasons import REASONS, format_one_line
from meshkit.probes.sample import Series

UNMET_S = 60.0
"""The time for which an expectation must be unmet. Until then, another kind of episode can still explain it."""
FOUND_BY_TRACKERS = (expect.REACHABLE, expect.REFUSED, expect.RESOLVES)


class Recorder:
    """Finds the episodes of the agent's probes, of the CronJobs and of expectations. Not thread-safe."""

    def __init__(self, episodes: Iterable[Episode], jobs_until: Mapping[str, float], now: Callable[[], float]) -> None:
        self.episodes = list(episodes)
        self.jobs_until = dict(jobs_until)
        """The start of the last evaluated job, by series."""
        self._now = now
        self._probes: dict[Series, Sequence[Probe]] = {}
        self._intervals: dict[Series, float] = {}
        self._trackers: dict[Series, SeriesTracker] = {}
        self._job_trackers: dict[Series, WindowTracker] = {}
        self._paths: dict[str, PathTracker] = {}
        self._troubled: dict[Series, float] = {}
        self._followed_at: dict[Series, float] = {}

    def set_schedule(self, own: Mapping[Series, Sequence[Probe]], jobs: Sequence[Job]) -> None:
        """Follow these probes and CronJobs. The episodes of changed entries continue, and others are cut off."""
        of_jobs = {series: job for job in jobs for series in job.schedule.series if series not in own}
        kept = {series: each for series, each in self._trackers.items() if own.get(series) == self._probes[series]}
        self._followed_at = {series: self._followed_at[series] if series in kept else self._now() for series in own}
        self._probes = {series: job.schedule.by_series[series] for series, job in of_jobs.items()} | dict(own)
        self._intervals = {series: job.interval_s for series, job in of_jobs.items()}
        self._intervals |= {series: min(each.interval_s for each in probes) for series, probes in own.items()}
        self._trackers = {
            series: kept.get(series) or SeriesTracker(probes, partial(self._create, series))
            for series, probes in own.items()
        }
        self._job_trackers = {
            series: WindowTracker(job.schedule.expected.get(series, ()), partial(self._create, series))
            for series, job in of_jobs.items()
        }
        self._set_paths(kept)
        for episode in self.episodes:
            if not episode.is_closed and not episode.is_from_proxies and episode.series not in kept:
                self._resume(episode)
        self.jobs_until = {str(series): self._add_jobs(series, job) for series, job in of_jobs.items()}

    def add(self, series: Series, result: Observation | PacketCount) -> None:
        """Add a probe of the agent, or the train of packets that followed one."""
        tracker = self._trackers.get(series)
        if tracker is None:
            return
        if isinstance(result, PacketCount):
            self._paths[series.destination].add_train(tracker, result)
        elif series.probe in LAYERS:
            self._paths[series.destination].add_probe(tracker, result)
        else:
            tracker.add(result)

    def may_have_other_cause(self, episode: Episode) -> bool:
        """Return whether the next probes or trains can still show that a fault of a link explains an episode."""
        path = self._paths.get(episode.series.destination) if episode.series.probe in LAYERS else None
        if path:
            return path.loss.is_suspect and not path.loss.episode
        return not self._paths.keys().isdisjoint(episode.served_by.split())

    def set_expectations(self, states: Sequence[ExpectationState]) -> None:
        """Start and end the episodes of unmet expectations, unless failures, loss or latency explain them."""
        now = self._now()
        lasting = {}
        for episode in (each for each in self.episodes if not each.is_from_proxies):
            if episode.kind != "unmet":
                self._troubled[episode.series] = max(episode.ended or now, self._troubled.get(episode.series, 0.0))
            elif not episode.ended:
                lasting[episode.series, episode.reason] = episode
        for state in (*states, *self._list_unusable()):
            if state.is_met or state.series not in self._probes or state.expectation.startswith(FOUND_BY_TRACKERS):
                continue
            found = lasting.pop((state.series, state.expectation), None) or self._begin_unmet(state, now)
            if found:
                found.last = max(now, found.began)
                found.detail = format_one_line(state.detail)
        met = {(state.series, state.expectation) for state in states}
        for key, episode in lasting.items():
            # With new probes, expectations count as met until enough of them have missed.
            followed_at = self._followed_at.get(episode.series, 0.0)
            if episode.last >= followed_at or now - followed_at > self._get_memory_s(episode.series):
                episode.cut_off()
                episode.is_cut_off = key not in met and episode.reason != expect.HAS_RESULTS

    def cut_off_stale(self) -> None:
        """Close the episodes of series that are no longer measured."""
        for series in {each.series for each in self.episodes if not each.is_closed}:
            if tracker := self._trackers.get(series) or self._job_trackers.get(series):
                tracker.cut_off_before(self._now())
        for path in self._paths.values():
            path.cut_off_before(self._now())

    def _set_paths(self, kept: Collection[Series]) -> None:
        """Follow the layers' paths. The episodes of packets belong to the series of the network."""
        before = self._paths
        self._paths = {}
        for series in (each for each in self._trackers if each.probe in LAYERS):
            name = series.destination
            if name not in self._paths:
                network = replace(series, probe=NETWORK)
                new = PathTracker(partial(self._create_for_packets, network))
                self._paths[name] = before[name] if network in kept else new
                self._paths[name].layers = []
            self._paths[name].layers.append(self._trackers[series])

    def _begin_unmet(self, state: ExpectationState, now: float) -> Episode | None:
        is_explained = now - self._troubled.get(state.series, 0.0) < self._get_memory_s(state.series)
        if is_explained or now - state.since < UNMET_S:
            return None
        episode = self._create(state.series, "unmet", state.since)
        episode.reason = state.expectation
        return episode

    def _get_memory_s(self, series: Series) -> float:
        """Return the time for which a bad probe can keep an expectation unmet."""
        if series in self._job_trackers:
            return UNMET_S
        return UNMET_S + max(STATISTICS_S, STATISTICS_PROBES * self._intervals[series])

    def _list_unusable(self) -> Iterator[ExpectationState]:
        for series, tracker in self._trackers.items():
            probe = tracker.unusable
            if probe and self._now() - probe.began > 2 * self._intervals[series]:
                detail = REASONS[probe.reason]
                yield ExpectationState(series, expect.HAS_RESULTS, is_met=False, detail=detail, since=probe.began)

    def _resume(self, episode: Episode) -> None:
        series = episode.series
        if series not in self._probes:
            episode.cut_off()
        elif episode.kind == "unmet":
            return
        elif series in self._trackers:
            (self._paths[series.destination] if episode.is_of_packets else self._trackers[series]).resume(episode)
        elif episode.ended or episode.is_of_packets or self._job_trackers[series].episode:  # now a CronJob's entry
            episode.cut_off()
        else:
            self._job_trackers[series].resume(episode)

    def _add_jobs(self, series: Series, job: Job) -> float:
        """Evaluate the new jobs of a series, and return the start of the last one. At first, only the last is new."""
        windows = job.latest.get(series, ())
        until = self.jobs_until.get(str(series))
        new = list(windows)[-1:] if until is None else [each for each in windows if each.begin > until]
        for window in new:
            self._job_trackers[series].add(window)
        return new[-1].begin if new else until or 0.0

    def _create(self, series: Series, kind: Kind, began: float) -> Episode:
        host, port = get_address(self._probes[series][0].target)
        episode = Episode(
            series,
            kind,
            began=round(began, 3),
            last=round(began, 3),
            noticed=self._now(),
            precision_s=self._intervals[series],
            host=host,
            port=port,
        )
        self.episodes.append(episode)
        return episode

    def _create_for_packets(self, series: Series, kind: Kind, began: float) -> Episode:
        episode = self._create(series, kind, began)
        episode.is_of_packets = True
        episode.precision_s *= math.ceil(TRAIN_PAUSE_S / episode.precision_s)
        return episode


RECENT_S = 1800.0
"""The time for which a change can still become the coincidence of a new outage."""
MAX_NEW_EVIDENCE = 30
MAX_CLOSED = 1000
"""The number of closed episodes that can wait for the ends of their outages."""
CAUSE_S = 30.0
"""The time for which a message can wait for a fault of a link. The default schedule shows one within that time."""
EVIDENCE_S = outage_grouping.AFTER_S + 15.0
"""The time after an outage's start in which the agent looks for coincidences."""


class Ledger:
    """The outages that are not over yet, and the recent evidence. Not thread-safe."""

    def __init__(self, stored: Ongoing, changes: Iterable[Evidence], now: Callable[[], float]) -> None:
        self.recorded_since = stored.recorded_since
        self.recorder = Recorder(stored.records.episodes, stored.jobs_until, now)
        self.notifier = stored.notifier
        self._requests = RequestTracker(stored.records.episodes, now)
        self._evidence = {*stored.records.evidence, *changes}
        self._now = now
        self._taken = {each.key for each in stored.records.episodes}
        self._outages = self._find_outages()

    @property
    def ongoing(self) -> Ongoing:
        """What the agent needs after a restart."""
        records = Records(self.recorder.episodes, _list_evidence(self._outages))
        return Ongoing(self.recorded_since, records, self.notifier, self.recorder.jobs_until)

    @property
    def has_new_outage(self) -> bool:
        """Whether an outage has just begun."""
        return any(self._now() - each.began < EVIDENCE_S for each in self._outages)

    @property
    def unreachable(self) -> dict[str, float]:
        """The clusters to which a layer is down, with the start of the latest such episode."""
        failing = (each for each in self.recorder.episodes if each.kind == "down" and not each.ended)
        return {each.series.destination: each.began for each in failing if each.series.probe in LAYERS}

    def take_new_targets(self) -> list[Episode]:
        """Return the episodes of the user's own probes that no earlier call has returned."""
        own = [each for each in self.recorder.episodes if each.series.probe not in LAYERS and not each.is_from_proxies]
        new = [each for each in own if each.key not in self._taken]
        self._taken = {each.key for each in own}
        return new

    def add_reading(self, source: str, reading: Reading) -> None:
        """Add what the proxies of a namespace report."""
        self.recorder.episodes += self._requests.add(source, reading)

    def add_evidence(self, found: Iterable[Evidence]) -> list[Evidence]:
        """Add and return the latest of the unknown evidence. Each outage gets an effect only once."""
        unreachable = self.unreachable
        effects = (each for each in self._evidence if each.kind == "effect")
        repeated = {(each.scope, each.text) for each in effects if each.at >= unreachable.get(each.scope, 0.0)}
        unknown = (each for each in set(found) - self._evidence if (each.scope, each.text) not in repeated)
        new = sorted(unknown, key=lambda each: (each.at, each.text))[-MAX_NEW_EVIDENCE:]
        self._evidence.update(new)
        return new

    def update(self, webhook: Webhook | None, sender: Sender) -> Records:
        """Create the messages that are due. Remove and return the records of the outages that are over."""
        now = self._now()
        resolve_after_s = webhook.resolve_after_s if webhook else RESOLVE_AFTER_S
        self.recorder.cut_off_stale()
        self._requests.cut_off_stale()
        outages = self._find_outages()
        if webhook is None:
            self.notifier.close_all(outages, sender, now)
        else:
            if webhook.format == "alertmanager":
                outages = [part for each in outages for part in sender.split(each)]
            for outage in outages:
                if self._is_due(outage, now) and (webhook.warnings or outage.severity == "critical"):
                    self.notifier.announce(outage, sender, now)
            self.notifier.resolve(outages, resolve_after_s, sender, now)
        over: list[Outage] = []
        remaining: list[Outage] = []
        for outage in outages:
            (over if is_over(outage, outages, resolve_after_s, now) else remaining).append(outage)
        self._outages = remaining
        return self._remove(over, now)

    def _is_due(self, outage: Outage, now: float) -> bool:
        """Return whether other symptoms of an outage's fault have had the time to show."""
        is_new = 0 <= now - min(each.noticed for each in outage.episodes) < CAUSE_S
        return is_settled(outage, now) and not (is_new and any(map(self.recorder.may_have_other_cause, outage.lowest)))

    def _find_outages(self) -> list[Outage]:
        return outage_grouping.find_outages(Records(self.recorder.episodes, list(self._evidence)))

    def _remove(self, over: Sequence[Outage], now: float) -> Records:
        episodes = self.recorder.episodes
        keys = {each.key for outage in over for each in outage.all_episodes}
        keys.update([each.key for each in episodes if each.is_closed][:-MAX_CLOSED])
        self.recorder.episodes = [each for each in episodes if each.key not in keys]
        recent = {each for each in self._evidence if now - each.at < RECENT_S}
        self._evidence = recent.union(_list_evidence(self._outages))
        return Records([each for each in episodes if each.key in keys], _list_evidence(over))


def _list_evidence(outages: Iterable[Outage]) -> list[Evidence]:
    return list(dict.fromkeys(each for outage in outages for each in (*outage.coincidences, *outage.effects)))
