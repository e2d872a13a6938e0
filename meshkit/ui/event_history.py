"""List the outages, changes and warnings of the last day."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.diagnosis.support.bundle_collection import get_last_time
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages import outage_texts
from meshkit.ui.live_overview import Overview
from meshkit.ui.world import DAY_S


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
    details: tuple[str, ...] = ()


def list_events(seen: Overview, reported: Sequence[Event]) -> list[Event]:
    """Return the events of the last day, newest first. ``reported`` are the events that the clusters recorded."""
    found = [
        *_find_outages(seen),
        *_find_silent(seen),
        *_find_new_certificates(seen),
        *reported,
    ]
    return sorted((e for e in found if (e.end or seen.now) > seen.now - DAY_S), key=lambda e: -e.begin)


def create_unread(cluster: str, text: str, now: float) -> Event:
    """Return an entry that says which events of a cluster are missing."""
    link = f"/cluster/{cluster}"
    return Event(sign="?", begin=now, end=now, subject=cluster, text=text, clusters=(cluster,), link=link)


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
    for outage in seen.outages:
        series = outage.lowest[0].series
        is_path = series.probe in LAYERS and series.destination in seen.clusters
        yield Event(
            sign=outage_texts.SIGNS[outage.severity],
            begin=outage.began,
            end=outage.recovered or 0.0,
            subject=outage_texts.format_paths(outage.lowest),
            text=outage_texts.describe_fault(outage, has_mesh=not seen.is_plain),
            clusters=tuple(sorted({name for path in outage.paths for name in path})),
            link=f"/path/{series.source}/{series.destination}" if is_path else f"/cluster/{series.source}",
            details=(outage_texts.format_times(outage, seen.now), *outage_texts.list_details(outage, seen.now)),
        )


def _find_silent(seen: Overview) -> Iterator[Event]:
    for name, cluster in seen.clusters.items():
        part = cluster.state if cluster.state.error else cluster.outages
        if part.error:
            yield Event(
                sign="?",
                begin=part.failed_since,
                end=0.0,
                subject=name,
                text=cluster.state.error or f"can't read the cluster's outages: {part.error}",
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
