"""Notify a webhook when an outage begins and when it is over.

The ``Notifier`` decides which outages get a message. It first lets the other layers show the same fault, and a path
that fails again before its last message gets no new one. The ``Sender`` creates the messages, in Slack's format and in
that of Alertmanager's webhooks.

The ``Receiver`` sends them. Its URL is a secret, so errors contain no part of it, and no text from the receiver.
"""

from __future__ import annotations

import base64
import hashlib
import html
import json
import os
import socket
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.prometheus import Labels
from meshkit.base.pod.timed_http import ServerVerification
from meshkit.base.redaction import redact, shorten
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_records import KINDS, Episode, Outage
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.sample import Series

MAX_SLACK_TEXT = 3000
"""The limit for the text of a section block (https://api.slack.com/reference/block-kit/blocks#section)."""
NO_END = "0001-01-01T00:00:00Z"
"""What Alertmanager sends as the end of a firing alert."""


@dataclass(frozen=True)
class Message:
    """A notification. Both messages of an alert have the same labels and start, and the last one has an end."""

    labels: dict[str, str]
    title: str
    lines: list[str]
    command: str
    began: float
    ended: float = 0.0

    def as_slack(self) -> dict[str, Any]:
        """Return the body for an incoming webhook. Text from targets can't become a link, a mention or markup."""
        body = html.escape("\n".join(self.lines), quote=False)
        title = html.escape(self.title, quote=False)
        command = f"Run: {html.escape(self.command, quote=False)}"
        parts = (title, shorten(body, MAX_SLACK_TEXT), command)
        quoted = "\n".join(parts[1:]).replace("`", "'")
        return {
            "text": f"{title}\n```\n{quoted}\n```",  # for previews, and for receivers without blocks
            "blocks": [
                {"type": "section", "text": {"type": "plain_text", "text": part, "emoji": False}} for part in parts
            ],
            "unfurl_links": False,
            "unfurl_media": False,
        }

    def as_alertmanager(self) -> dict[str, Any]:
        """Return version 4 of the body that Alertmanager sends to its webhook receivers."""
        status = "resolved" if self.ended else "firing"
        annotations = {
            "summary": self.title,
            "description": "\n".join([*self.lines, f"Run: {self.command}"]),
            "command": self.command,
        }
        group = ", ".join(f"{name}={json.dumps(value)}" for name, value in sorted(self.labels.items()))
        alert = {
            "status": status,
            "labels": self.labels,
            "annotations": annotations,
            "startsAt": _format_time(self.began),
            "endsAt": _format_time(self.ended) if self.ended else NO_END,
            "generatorURL": "",
            "fingerprint": hashlib.sha256(group.encode()).hexdigest()[:16],
        }
        return {
            "version": "4",
            "receiver": "meshkit",
            "status": status,
            "alerts": [alert],
            "groupKey": f"{{}}:{{{group}}}",
            "groupLabels": self.labels,
            "commonLabels": self.labels,
            "commonAnnotations": annotations,
            "externalURL": "",
            "truncatedAlerts": 0,
        }


@dataclass(frozen=True)
class Sender:
    """The cluster that sends messages. ``selection`` has the options with which commands find its schedule."""

    cluster: str
    federation: str
    selection: str
    labels: Mapping[Series, Labels] = field(default_factory=dict)

    def split(self, outage: Outage) -> list[Outage]:
        """Return one part of an outage for each set of labels, because receivers route alerts by their labels."""
        parts: dict[Labels, list[Episode]] = {}
        for episode in outage.episodes:
            parts.setdefault(self.labels.get(episode.series, ()), []).append(episode)
        sides: dict[Labels, list[Episode]] = {labels: [] for labels in parts}
        for episode in outage.side_episodes:
            labels = self.labels.get(episode.series, ())
            (sides[labels] if labels in sides else parts.setdefault(labels, [])).append(episode)
        return [replace(outage, episodes=own, side_episodes=sides.get(labels, ())) for labels, own in parts.items()]

    def create_first(self, outage: Outage, now: float) -> Message:
        """Return the message for the start of an outage."""
        series = outage.lowest[0].series
        labels = self._create_labels("MeshProbeOutage", outage.severity) | {
            "dst_cluster": series.destination,
            "service": series.service,
            "probe": series.probe,
            "layer": outage.layer,
            "kind": outage.kind,
            "began": _format_time(outage.began),  # a path can have two alerts at once
            **dict(self.labels.get(series, ())),
        }
        if outage.kind == "unmet":
            labels["expectation"] = outage.reason
        command = self._create_command(outage_texts.find_command(outage) or "probe results")
        if self.federation and series.probe in LAYERS and outage.ended is None:
            ends = f"{self.cluster}/mesh-probe-{self.cluster} {series.target}"
            command = f"{command}; {self._create_command(f'trace {ends}')}"
        noun = "Outage" if outage.severity == "critical" else "Warning"
        title = f"{noun}: {outage_texts.format_paths(outage.lowest)} ({outage.layer})"
        return Message(labels, title, self._describe(outage, now), command, outage.began)

    def create_last(self, first: Message, outage: Outage | None, outages: int, now: float) -> Message:
        """Return the message for the end of an alert with a number of outages. ``outage`` is the last of them."""
        lines = self._describe(outage, now) if outage else ["the agent has no record of the outage's end"]
        if outages > 1:
            lines.append(
                f"This was the last of {outages} outages since {outage_texts.format_moment(first.began, 0)} UTC."
            )
        state = "Closed without recovery"
        if outage and outage.ended and not outage.is_cut_off:
            state = "Resolved" if first.labels["severity"] == "critical" else "Warning resolved"
        return replace(
            first,
            title=f"{state}: {first.title.partition(': ')[2]}",
            lines=lines,
            command=self._create_command("probe results"),
            ended=outage.until if outage else now,
        )

    def create_test(self, now: float) -> Message:
        """Return a message that reports no outage."""
        return Message(
            labels=self._create_labels("MeshProbeTest", "info"),
            title=f"Test: meshkit can send notifications from {self.cluster}",
            lines=["This is a test. Outages of scheduled probes will appear here."],
            command=self._create_command("probe results"),
            began=now,
        )

    def _describe(self, outage: Outage, now: float) -> list[str]:
        details = [f"  {line}" for line in outage_texts.list_details(outage, now, with_command=False)]
        if pairs := sorted({pair for each in outage.episodes for pair in self.labels.get(each.series, ())}):
            details.append(f"  labels: {', '.join(map('='.join, pairs))}")
        return [redact(line) for line in (outage_texts.describe(outage, now, has_mesh=bool(self.federation)), *details)]

    def _create_labels(self, name: str, severity: str) -> dict[str, str]:
        labels = {"alertname": name, "severity": severity, "src_cluster": self.cluster}
        return labels | ({"federation": self.federation} if self.federation else {})

    def _create_command(self, words: str) -> str:
        return f"meshkit {words} {self.selection}".rstrip()


def _format_time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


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


def _is_calm(episode: Episode, resolve_after_s: float, now: float) -> bool:
    wait_s = max(resolve_after_s, min(CALM_INTERVALS * episode.precision_s, MAX_CALM_S))
    return episode.is_closed and abs(now - episode.ended) >= wait_s  # the clock can be set back


SEND_TIMEOUT_S = 10.0
MAX_RESPONSE_BYTES = 1 << 20
CA_KEY = "ca.crt"
REJECTIONS = (400, 413, 422)
"""The statuses for a message that the receiver will never accept."""


class RejectedError(MeshkitError):
    """The receiver refuses the content of a message, so a retry would only hold up the later messages."""


@dataclass(frozen=True, repr=False)
class Receiver:
    """A webhook with the values from its Secret."""

    webhook: Webhook
    url: SplitResult
    trust: ServerVerification | None

    @classmethod
    def parse(cls, webhook: Webhook, secret: Mapping[str, Any]) -> Receiver:
        """Return the receiver in a Secret, or raise MeshkitError."""
        url = _parse_url(webhook.url.get_text(secret).strip())
        if url is None:
            raise MeshkitError(f"{webhook.url} is not an http:// or https:// URL in ASCII without spaces")
        ca = replace(webhook.url, key=CA_KEY)
        try:
            return cls(webhook, url, pod_http.trust_ca_text(ca.get_text(secret)) if CA_KEY in secret["data"] else None)
        except (OSError, ValueError, TypeError):
            raise MeshkitError(f"{ca} contains no valid certificate") from None

    def send(self, message: Message) -> None:
        """Send a message. Raise RejectedError, or UnreachableError if a later attempt can succeed."""
        body = message.as_slack() if self.webhook.format == "slack" else message.as_alertmanager()
        headers = {"Content-Type": "application/json", "User-Agent": "meshkit-probe"}
        login, _, headers["Host"] = self.url.netloc.rpartition("@")
        if login:
            pair = unquote_to_bytes(login if ":" in login else f"{login}:")
            headers["Authorization"] = f"Basic {base64.b64encode(pair).decode()}"
        try:
            response = pod_http.request(
                self.url.geturl(),
                "POST",
                body=json.dumps(body).encode(),
                headers=headers,
                trust=self.trust,
                timeout_s=SEND_TIMEOUT_S,
                limit=MAX_RESPONSE_BYTES,
            )
        except ProgramError as error:
            raise UnreachableError(f"can't reach the webhook: {_describe(error.__cause__)}") from None
        if response.status in REJECTIONS:
            raise RejectedError(
                f"the webhook rejected a message in the format {self.webhook.format}: HTTP {response.status}"
            )
        if not HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES:
            raise UnreachableError(f"the webhook returned HTTP status {response.status}")


def _parse_url(text: str) -> SplitResult | None:
    try:
        url = urlsplit(text)
        has_address = bool(url.hostname) and url.port != 0
    except ValueError:
        return None
    is_plain = text.isascii() and text.isprintable() and " " not in text
    return url._replace(path=url.path or "/") if is_plain and has_address and url.scheme in ("http", "https") else None


def _describe(error: BaseException | None) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted, has expired or has another name. A private CA belongs in {CA_KEY}"
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, socket.gaierror):
        return "its host name doesn't resolve"
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower()
    return f"no valid response within {SEND_TIMEOUT_S:g} s"
