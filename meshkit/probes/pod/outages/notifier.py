"""Decide which outages get a message. A path that fails again before its last message gets no new one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from meshkit.probes.outages.outage import Outage
from meshkit.probes.outages.records import KINDS, Episode
from meshkit.probes.pod.outages.messages import Message, Sender
from meshkit.probes.reasons import OK

MAX_WAITING = 200
"""The number of messages that wait for a receiver. Newer messages replace the oldest."""

# The first message waits for an interval, but at most MAX_SETTLING_S, and then for a timeout. So it has all layers.
MAX_SETTLING_S = 10.0
TIMEOUT_S = 3.0

# The last message also waits for a second good probe or job, unless that takes too long.
CALM_INTERVALS = 1.5
MAX_CALM_S = 7200.0


@dataclass
class Alert:
    """Outages whose first message exists, but not the last. ``keys`` are those of the current episodes."""

    first: Message
    keys: list[str]
    subjects: list[str]
    outages: int = 1

    def includes(self, outage: Outage) -> bool:
        """Return whether an outage has one of the alert's episodes."""
        return not set(self.keys).isdisjoint(each.key for each in outage.all_episodes)

    def is_as_bad_as(self, outage: Outage) -> bool:
        """Return whether the first message has reported a kind that is at least as severe."""
        return self.first.labels["kind"] in KINDS[: KINDS.index(outage.kind) + 1]

    def is_repeated_by(self, outage: Outage) -> bool:
        """Return whether an outage has the same severity, and fails at a layer and on paths that the alert had."""
        is_same = outage.severity == self.first.labels["severity"] and self.is_as_bad_as(outage)
        return is_same and {each.subject for each in outage.lowest} <= set(self.subjects)


@dataclass
class Notifier:
    """The alerts and the messages that the receiver hasn't accepted yet. Not thread-safe."""

    alerts: list[Alert] = field(default_factory=list)
    waiting: list[Message] = field(default_factory=list)
    dropped_at: float = 0.0

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Notifier:
        """Parse the stored form. Raise KeyError or TypeError if it is invalid."""
        alerts = [Alert(**each | {"first": Message(**each["first"])}) for each in data["alerts"]]
        return cls(alerts, [Message(**each) for each in data["waiting"]], float(data.get("dropped_at", 0)))

    def as_json(self) -> dict[str, Any]:
        """Return the stored form."""
        return asdict(self)

    def announce(self, outage: Outage, sender: Sender, now: float) -> None:
        """Create the first message for an outage, unless an alert that is as severe covers it."""
        outage = _put_failures_first(outage)
        if any(alert.is_as_bad_as(outage) and alert.includes(outage) for alert in self.alerts):
            return
        keys = [each.key for each in outage.episodes]
        if found := next((alert for alert in self.alerts if alert.is_repeated_by(outage)), None):
            found.keys += keys
            found.outages += 1
        else:
            self.alerts.append(Alert(sender.create_first(outage, now), keys, subjects=[]))
            self._add(self.alerts[-1].first, now)

    def resolve(self, outages: Sequence[Outage], resolve_after_s: float, sender: Sender, now: float) -> None:
        """Create the last message for each alert whose outages are all over."""
        for alert, own in self._match(outages):
            episodes = [each for outage in own for each in outage.episodes]
            alert.keys = [each.key for each in episodes]
            alert.subjects = sorted({each.subject for each in episodes if not _is_calm(each, resolve_after_s, now)})
            if all(is_over(outage, outages, resolve_after_s, now) for outage in own):
                self._close(alert, own, sender, now)

    def close_all(self, outages: Sequence[Outage], sender: Sender, now: float) -> None:
        """Create the last message for each alert, because the schedule has no webhook any more."""
        for alert, own in self._match(outages):
            self._close(alert, own, sender, now)

    def _match(self, outages: Sequence[Outage]) -> list[tuple[Alert, list[Outage]]]:
        places = {each.key: place for place, outage in enumerate(outages) for each in outage.all_episodes}
        return [
            (alert, [outages[place] for place in sorted({places[key] for key in alert.keys if key in places})])
            for alert in self.alerts
        ]

    def _close(self, alert: Alert, own: Sequence[Outage], sender: Sender, now: float) -> None:
        self.alerts.remove(alert)
        self._add(sender.create_last(alert.first, own[-1] if own else None, alert.outages, now), now)

    def _add(self, message: Message, now: float) -> None:
        self.waiting.append(message)
        if len(self.waiting) > MAX_WAITING:
            del self.waiting[0]
            self.dropped_at = now


def is_settled(outage: Outage, now: float) -> bool:
    """Return whether the other layers have had the time to show an outage."""
    noticed = min(each.noticed for each in outage.episodes)
    return abs(now - noticed) >= min(outage.precision_s, MAX_SETTLING_S) + TIMEOUT_S


def is_over(outage: Outage, others: Sequence[Outage], resolve_after_s: float, now: float) -> bool:
    """Return whether an outage has had no relapse for long enough. A warning isn't over while its path is down."""
    if not is_settled(outage, now) or not all(_is_calm(each, resolve_after_s, now) for each in outage.all_episodes):
        return False
    down = {each.series for other in others for each in other.episodes if each.kind == "down" and not each.ended}
    return outage.kind == "down" or down.isdisjoint(each.series for each in outage.episodes)


def _put_failures_first(outage: Outage) -> Outage:
    """Return an outage whose text names its failed probes, even if its lowest layer is only slow."""
    failed = [each for each in outage.episodes if each.kind == "loss" and each.reason != OK]
    if outage.kind != "slow" or not failed:
        return outage
    return replace(outage, episodes=failed, side_episodes=[each for each in outage.all_episodes if each not in failed])


def _is_calm(episode: Episode, resolve_after_s: float, now: float) -> bool:
    wait_s = max(resolve_after_s, min(CALM_INTERVALS * episode.precision_s, MAX_CALM_S))
    return episode.is_closed and abs(now - episode.ended) >= wait_s  # the clock can be set back
