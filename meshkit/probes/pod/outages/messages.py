"""Create the messages about outages, in Slack's format and in that of Alertmanager's webhooks."""

from __future__ import annotations

import hashlib
import html
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from meshkit.base.pod.prometheus import Labels
from meshkit.base.redaction import redact, shorten
from meshkit.probes.evaluation.layers import LAYERS
from meshkit.probes.outages import texts
from meshkit.probes.outages.outage import Outage
from meshkit.probes.outages.records import Episode
from meshkit.probes.series import Series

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
        command = self._create_command(texts.find_command(outage) or "probe results")
        if self.federation and series.probe in LAYERS and outage.ended is None:
            ends = f"{self.cluster}/mesh-probe-{self.cluster} {series.target}"
            command = f"{command}; {self._create_command(f'trace {ends}')}"
        noun = "Outage" if outage.severity == "critical" else "Warning"
        title = f"{noun}: {texts.format_paths(outage.lowest)} ({outage.layer})"
        return Message(labels, title, self._describe(outage, now), command, outage.began)

    def create_last(self, first: Message, outage: Outage | None, outages: int, now: float) -> Message:
        """Return the message for the end of an alert with a number of outages. ``outage`` is the last of them."""
        lines = self._describe(outage, now) if outage else ["the agent has no record of the outage's end"]
        if outages > 1:
            lines.append(f"This was the last of {outages} outages since {texts.format_moment(first.began, 0)} UTC.")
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
        details = [f"  {line}" for line in texts.list_details(outage, now, with_command=False)]
        if pairs := sorted({pair for each in outage.episodes for pair in self.labels.get(each.series, ())}):
            details.append(f"  labels: {', '.join(map('='.join, pairs))}")
        return [redact(line) for line in (texts.describe(outage, now, has_mesh=bool(self.federation)), *details)]

    def _create_labels(self, name: str, severity: str) -> dict[str, str]:
        labels = {"alertname": name, "severity": severity, "src_cluster": self.cluster}
        return labels | ({"federation": self.federation} if self.federation else {})

    def _create_command(self, words: str) -> str:
        return f"meshkit {words} {self.selection}".rstrip()


def _format_time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
