"""Connect the ledger of outages to the probes, the API server and the webhook.

Each task has its own thread, and holds the lock only while it computes. So a silent server delays nothing else.
``meshkit probe schedule test`` sends its message from the agent's pod too, so that it takes the same network path.
"""

from __future__ import annotations

import json
import math
import sys
import threading
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from time import monotonic, time
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.pod.log import log_event
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.episode_detection import Observation
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.outages.outage_settings import OutageSettings, Webhook
from meshkit.probes.outages.packet_loss import PacketCount
from meshkit.probes.pod import agent_config, agent_schedule
from meshkit.probes.pod.agent_schedule import ProbeSchedule
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.live_results import ExpectationState, Job, merge_labels
from meshkit.probes.pod.outages.failing_requests import ProxyReader, Reading
from meshkit.probes.pod.outages.outage_evidence import ChangeReader, read_effects, read_servers
from meshkit.probes.pod.outages.outage_ledger import RECENT_S, Ledger
from meshkit.probes.pod.outages.outage_notifications import Message, Receiver, RejectedError, Sender
from meshkit.probes.pod.outages.outage_storage import OutageStorage
from meshkit.probes.sample import Series

TICK_S = 1.0
OFTEN_S = 10.0
RARELY_S = 60.0
DROPPED_S = 3600.0
"""The time for which commands warn of a dropped message."""
MAX_UNREAD = 50_000
"""The number of probes that wait while a new agent can't read its stored outages."""


class Pause:
    """The time since some work was last done."""

    def __init__(self) -> None:
        self._began = -math.inf

    def is_over(self, seconds: float) -> bool:
        """Return whether the pause has lasted that long. If so, the next one begins."""
        if monotonic() - self._began < seconds:
            return False
        self._began = monotonic()
        return True


class OutageTasks:
    """The periodic tasks for outages. Each returns the seconds until its next call, or raises MeshkitError."""

    def __init__(self, settings: agent_config.Config, api: ConfigMapClient) -> None:
        self._config = settings
        self._api = api
        self._started_at = time()
        self._storage = OutageStorage(settings.kubernetes, api)
        self._changes = ChangeReader(settings.source, api.read_path)
        self._proxies = ProxyReader(monotonic)
        self._unread: deque[tuple[Series, Observation | PacketCount]] = deque(maxlen=MAX_UNREAD)
        self._lock = threading.Lock()
        self._saving = threading.Lock()
        self._ledger: Ledger | None = None
        self._settings = OutageSettings()
        self._followed: object = None
        self._saved: object = None
        self._receiver: Receiver | None = None
        self._pauses = {name: Pause() for name in ("expectations", "saving", "changes", "effects", "secret")}

    def add(self, results: Sequence[Summary]) -> None:
        """Add summaries of single probes."""
        self._unread.extend((each.series, _observe(each)) for each in results if each.sent)

    def add_train(self, series: Series, count: PacketCount) -> None:
        """Add the result of a train of packets."""
        self._unread.append((series, count))

    def record(
        self, schedule: ProbeSchedule, jobs: Sequence[Job], list_states: Callable[[], Sequence[ExpectationState]]
    ) -> float:
        """Evaluate the new probes and jobs, and create the messages that are due."""
        ledger = self._ledger or self._load()
        states = list_states() if self._pauses["expectations"].is_over(OFTEN_S) else None
        with self._lock:
            self._settings = schedule.outages
            if self._followed != (schedule.digest, jobs):
                ledger.recorder.set_schedule(schedule.by_series, jobs)
                self._followed = schedule.digest, jobs
            for _ in range(len(self._unread)):
                ledger.recorder.add(*self._unread.popleft())
            if states is not None:
                ledger.recorder.set_expectations(states)
            sender = replace(create_sender(self._config, self._settings), labels=merge_labels(schedule, jobs))
            over = ledger.update(self._settings.webhook, sender)
            self._storage.past.add(over.as_json())
            self._ledger = ledger
        return TICK_S

    def save(self, *, is_last: bool = False) -> float:
        """Store each start, end and message at once, and the counts of lasting episodes once a minute."""
        if self._ledger is None:
            return TICK_S
        with self._saving:
            with self._lock:
                ongoing = self._ledger.ongoing
                episodes = [(each.key, each.ended, each.is_closed) for each in ongoing.records.episodes]
                state = episodes, ongoing.records.evidence, ongoing.notifier.as_json(), ongoing.jobs_until
                is_stale = bool(episodes or self._storage.unreadable) and self._pauses["saving"].is_over(RARELY_S)
                lines = ongoing.as_json() if state != self._saved or is_stale or (is_last and episodes) else []
            self._storage.past.flush()  # an episode must be in the ring before it leaves the ongoing ones
            if lines:
                self._storage.save(lines)
                self._saved = state
            self._storage.changes.flush()
        return TICK_S

    def read_changes(self) -> float:
        """Record the changes nearby, also without an outage, because another cluster can have one."""
        if self._ledger and self._pauses["changes"].is_over(OFTEN_S if self._ledger.has_new_outage else RARELY_S):
            found = self._changes.read(self._settings.nearby, since=time() - RECENT_S + RARELY_S)
            with self._lock:
                new = self._ledger.add_evidence(found)
            self._storage.changes.add(Records(evidence=new).as_json())
        return TICK_S

    def read_effects(self, namespaces: Sequence[str]) -> float:
        """Record where the proxies in these namespaces send traffic while a cluster is unreachable."""
        if self._ledger is None:
            return TICK_S
        with self._lock:
            unreachable = self._ledger.unreachable
        if unreachable and self._pauses["effects"].is_over(OFTEN_S / 2 if self._ledger.has_new_outage else RARELY_S):
            found = list(read_effects(self._config.source, namespaces, unreachable))
            with self._lock:
                self._ledger.add_evidence(found)
        return TICK_S

    def read_imports(self, namespaces: Sequence[str]) -> float:
        """Record which other clusters serve the targets of new episodes, if proxies in these namespaces import them."""
        if self._ledger is None:
            return TICK_S
        with self._lock:
            episodes = self._ledger.take_new_targets()
        servers = read_servers(self._config.source, namespaces, {each.host for each in episodes})
        with self._lock:
            for each in episodes:
                each.served_by = " ".join(servers.get(each.host, ()))
        return TICK_S

    def read_requests(self, namespaces: Sequence[str], count: Callable[[Reading], None]) -> float:
        """Record the failing requests and the avoided pods of the next of these namespaces, and count its requests."""
        if self._ledger and (reading := self._proxies.read_next(namespaces)):
            count(reading)
            with self._lock:
                self._ledger.add_reading(self._config.source, reading)
        return self._proxies.pause_s

    def notify(self) -> float:
        """Send the oldest waiting message. Slack accepts one each second."""
        if self._ledger is None:
            return TICK_S
        with self._lock:
            webhook = self._settings.webhook
            notifier = self._ledger.notifier
            message = next(iter(notifier.waiting), None)
        if webhook:
            self._update_receiver(webhook, is_needed=message is not None)
        if message:
            is_sent = self._send(message, can_retry=webhook is not None)
            with self._lock:
                notifier.waiting = [each for each in notifier.waiting if each is not message]
                if not is_sent:
                    notifier.dropped_at = time()
        return TICK_S

    def describe_webhook(self, failure: str) -> dict[str, Any]:
        """Return the number of waiting messages, and the last error. ``failure`` is that of ``notify``."""
        if self._ledger is None or self._settings.webhook is None:
            return {}
        notifier = self._ledger.notifier
        if not failure and time() - notifier.dropped_at < DROPPED_S:
            failure = "in the last hour, the receiver has rejected a message, or the queue was full"
        return {"waiting": len(notifier.waiting), "error": failure}

    def create_page(self, since: float) -> dict[str, Any] | None:
        """Return the records of the outages after ``since``, or None if the stored ones are not loaded yet."""
        if self._ledger is None:
            return None
        with self._lock:
            ongoing = self._ledger.ongoing.records.as_json()
        return {
            "recorded_since": max(self._ledger.recorded_since, self._storage.past.begin),
            "records": [*ongoing, *self._storage.since(since)],
            "unreadable": self._storage.unreadable,
            "unread_namespaces": self._changes.problems,
            "unread_proxies": self._proxies.problems,
        }

    def _load(self) -> Ledger:
        stored = self._storage.load(self._started_at)
        return Ledger(stored, Records.parse(self._storage.changes.since(time() - RECENT_S)).evidence, time)

    def _send(self, message: Message, *, can_retry: bool) -> bool:
        """Return whether the last known receiver has accepted a message. Raise UnreachableError to try again."""
        if self._receiver is None:
            return False
        try:
            self._receiver.send(message)
        except MeshkitError as error:
            if can_retry and not isinstance(error, RejectedError):
                raise
            log_event("notification_dropped", title=message.title, error=error.text)
            return False
        log_event("notification", title=message.title)
        return True

    def _update_receiver(self, webhook: Webhook, *, is_needed: bool) -> None:
        """Read the Secret for each message and once a minute. Without the API server, keep the last URL."""
        is_known = self._receiver is not None and self._receiver.webhook == webhook
        if is_known and not is_needed and not self._pauses["secret"].is_over(RARELY_S):
            return
        try:
            self._receiver = Receiver.parse(webhook, self._api.read_secret(webhook.url.secret))
        except MeshkitError as error:
            if not (is_known and isinstance(error, UnreachableError)):
                self._pauses["secret"] = Pause()
                raise


def create_sender(settings: agent_config.Config, outages: OutageSettings) -> Sender:
    """Return the sender of an agent's messages."""
    return Sender(settings.source, settings.federation if settings.identity else "", outages.selection)


def _observe(summary: Summary) -> Observation:
    began = summary.started_at or summary.begin
    return Observation(
        began=began,
        ended=began + summary.total.total,
        reason=next(iter(summary.reasons)),
        detail=summary.fault,
        latency_s=summary.latency.total,
        is_resent=bool(summary.resent),
        is_from_kernel=summary.latency_of == "rtt" and summary.rtt_source == "kernel",
    )


def send_test_message(settings: agent_config.Config) -> int:
    """Send the message after a line on stdin, and print the error or an empty string as JSON."""
    if not sys.stdin.readline():
        return 1
    problem = ""
    try:
        _send(settings)
    except MeshkitError as error:
        problem = error.text
    sys.stdout.write(json.dumps({"error": problem}) + "\n")
    return 0


def _send(settings: agent_config.Config) -> None:
    api = ConfigMapClient(settings.kubernetes)
    outages = agent_schedule.parse(
        agent_schedule.read_document(api.get(settings.kubernetes.schedule), agent_schedule.PROBES_KEY)
    ).outages
    if outages.webhook is None:
        raise MeshkitError("the schedule has no webhook")
    receiver = Receiver.parse(outages.webhook, api.read_secret(outages.webhook.url.secret))
    message = create_sender(settings, outages).create_test(time())
    receiver.send(message)
    if outages.webhook.format == "alertmanager":  # otherwise, the receiver would keep an incident open
        receiver.send(replace(message, ended=time()))
