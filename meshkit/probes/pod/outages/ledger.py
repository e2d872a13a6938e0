"""Follow an agent's outages from their first bad probe to their last message, without any input or output."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from meshkit.probes.evaluation.layers import LAYERS
from meshkit.probes.outages import grouping
from meshkit.probes.outages.outage import Outage
from meshkit.probes.outages.records import Evidence, Records
from meshkit.probes.outages.settings import RESOLVE_AFTER_S, Webhook
from meshkit.probes.pod.outages.messages import Sender
from meshkit.probes.pod.outages.notifier import is_over, is_settled
from meshkit.probes.pod.outages.proxy_reader import Reading
from meshkit.probes.pod.outages.recorder import Recorder
from meshkit.probes.pod.outages.request_tracker import RequestTracker
from meshkit.probes.pod.outages.storage import Ongoing

RECENT_S = 1800.0
"""The time for which a change can still become the coincidence of a new outage."""
MAX_NEW_EVIDENCE = 30
MAX_CLOSED = 1000
"""The number of closed episodes that can wait for the ends of their outages."""
EVIDENCE_S = grouping.AFTER_S + 15.0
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
                if is_settled(outage, now) and (webhook.warnings or outage.severity == "critical"):
                    self.notifier.announce(outage, sender, now)
            self.notifier.resolve(outages, resolve_after_s, sender, now)
        over: list[Outage] = []
        remaining: list[Outage] = []
        for outage in outages:
            (over if is_over(outage, outages, resolve_after_s, now) else remaining).append(outage)
        self._outages = remaining
        return self._remove(over, now)

    def _find_outages(self) -> list[Outage]:
        return grouping.find_outages(Records(self.recorder.episodes, list(self._evidence)))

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
