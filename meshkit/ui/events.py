"""List the outages, changes and warnings of the last day."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from math import inf
from typing import Any

from meshkit.backends.base.kube import Manifest
from meshkit.health.schedules import UNMET
from meshkit.probes.reasons import REASONS
from meshkit.probes.summary import Summary
from meshkit.support.clusters import get_last_time
from meshkit.ui.history import DAY_S
from meshkit.ui.overview import Overview

# The minimum number and the minimum share of failed probes that make a time window an outage. An outage of 2 minutes is
# over a tenth of a 15-minute window.
MIN_FAILURES = 2
MIN_SHARE = 0.1


@dataclass(frozen=True)
class Event:
    """Something that happened in some clusters. Times are Unix seconds, and ``end`` is 0 while an outage lasts."""

    sign: str
    begin: float
    end: float
    subject: str
    text: str
    clusters: tuple[str, ...]
    link: str = ""


def list_events(seen: Overview, reported: Sequence[Event]) -> list[Event]:
    """Return the events of the last day, newest first. ``reported`` are the events that the clusters recorded."""
    found = [
        *_find_outages(seen),
        *_find_target_outages(seen),
        *_find_unmet(seen),
        *_find_silent(seen),
        *_find_new_certificates(seen),
        *reported,
    ]
    return sorted((e for e in found if (e.end or seen.now) > seen.now - DAY_S), key=lambda e: -e.begin)


def parse_warning(cluster: str, event: Manifest) -> Event:
    """Create an event from a Kubernetes event."""
    at = datetime.fromisoformat(get_last_time(event)).timestamp()
    about = event.get("involvedObject") or {}
    times = event.get("count") or 1
    repeated = f", {times} times" if times > 1 else ""
    text = f"{about.get('name', '')}: {event.get('reason', '')}{repeated}: {event.get('message', '')}"
    return Event(
        sign="!", begin=at, end=at, subject=cluster, text=text, clusters=(cluster,), link=f"/cluster/{cluster}"
    )


def parse_revision(cluster: str, secret: Manifest) -> Event:
    """Create an event from the metadata of a Helm revision's Secret."""
    at = datetime.fromisoformat(secret["creationTimestamp"]).timestamp()
    labels = secret["labels"]
    failed = labels["status"] == "failed"
    if failed:
        verb = "failed to change"
    elif labels["status"].startswith("pending"):
        verb = "started to change"
    else:
        verb = "changed"
    text = f"Helm {verb} {labels['name']} to revision {labels['version']}"
    return Event(
        sign="✘" if failed else "+",
        begin=at,
        end=at,
        subject=cluster,
        text=text,
        clusters=(cluster,),
        link=f"/cluster/{cluster}",
    )


def _find_outages(seen: Overview) -> Iterator[Event]:
    """Yield outages of paths. Combine outages that affect several sources at the same time into one event."""
    sources: dict[tuple[Any, ...], list[str]] = defaultdict(list)
    for source, cluster in seen.clusters.items():
        for destination, history in (cluster.history.value or {}).items():
            path = seen.paths.get((source, destination))
            since = path.since if path and path.state == "down" else inf
            if path and since < inf:
                sources[destination, since // 60 * 60, 0.0, path.reason].append(source)
            for windows in _group_outages(history.windows):
                end = windows[-1].begin + windows[-1].width_s
                if end < since:
                    sources[destination, windows[0].begin, end, windows[0].main_reason].append(source)
    for (destination, begin, end, reason), names in sources.items():
        text = f"probes {'failed' if end else 'fail'}: {REASONS.get(reason, reason)}"
        subject = f"{names[0] if len(names) == 1 else f'{len(names)} clusters'} → {destination}"
        yield Event(
            sign="✘",
            begin=begin,
            end=end,
            subject=subject,
            text=text,
            clusters=(*names, destination),
            link=f"/path/{names[0]}/{destination}",
        )


def _find_target_outages(seen: Overview) -> Iterator[Event]:
    """Yield the outages of the probes that the user has named."""
    for source, cluster in seen.clusters.items():
        if not cluster.results.value:
            continue
        for series, last in cluster.results.value.others.items():
            is_down = last.failing >= MIN_FAILURES
            outages = [(last.since, 0.0, last.reason)] if is_down else []
            history = (cluster.targets.value or {}).get(series)
            for windows in _group_outages(history.windows if history else ()):
                end = windows[-1].begin + windows[-1].width_s
                if not is_down or end < last.since:
                    outages.append((windows[0].begin, end, windows[0].main_reason))
            for begin, end, reason in outages:
                yield Event(
                    sign="✘",
                    begin=begin,
                    end=end,
                    subject=f"{source} → {series.target}",
                    text=f"probe {series.probe} {'failed' if end else 'fails'}: {REASONS.get(reason, reason)}",
                    clusters=(source,),
                    link=f"/cluster/{source}",
                )


def _find_unmet(seen: Overview) -> Iterator[Event]:
    for each in seen.problems:
        if each.code == UNMET.code:
            name = each.datacenter
            yield Event(
                "✘",
                each.since,
                end=0.0,
                subject=each.subject,
                text=each.text,
                clusters=(name,),
                link=f"/cluster/{name}",
            )


def _group_outages(windows: Sequence[Summary]) -> Iterator[list[Summary]]:
    """Yield the consecutive windows of each outage."""
    for is_outage, group in groupby(windows, lambda w: w.failed >= max(MIN_FAILURES, MIN_SHARE * w.sent)):
        if is_outage:
            yield list(group)


def _find_silent(seen: Overview) -> Iterator[Event]:
    for name, cluster in seen.clusters.items():
        if cluster.state.error:
            yield Event(
                sign="?",
                begin=cluster.state.failed_since,
                end=0.0,
                subject=name,
                text=cluster.state.error,
                clusters=(name,),
                link=f"/cluster/{name}",
            )


def _find_new_certificates(seen: Overview) -> Iterator[Event]:
    for dc in seen.state.datacenters:
        for found in dc.certificates:
            begin = found.not_before.timestamp()
            end = f"{found.not_after:%-d %b %Y}"
            text = f"new certificate {found.name}, valid until {end}"
            yield Event(
                sign="+",
                begin=begin,
                end=begin,
                subject=dc.name,
                text=text,
                clusters=(dc.name,),
                link=f"/cluster/{dc.name}",
            )
