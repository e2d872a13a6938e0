"""Join the entries of calling and serving proxies, and find the stage at which each request failed or waited."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.services.expose.pod.record_format import Entry, Verdict
from meshkit.services.expose.requests import model
from meshkit.services.expose.requests.model import APPLICATION, BETWEEN, CALLER, FAILED, OK, Record, RecordedRequest
from meshkit.services.expose.requests.pages import ProxyPage

SETTLE_S = 1.0
"""The age from which both proxies have logged a request."""

MATCH_S = 2.0
"""The largest difference between the times at which two proxies report the same TCP connection."""


class Seen(NamedTuple):
    """An entry with its proxy."""

    page: ProxyPage
    entry: Entry

    @property
    def began(self) -> float:
        """Return the start by this machine's clock, because the clusters' clocks may differ."""
        return self.page.read_at - self.entry.age_s - self.entry.duration_s


class ServedEntries:
    """The entries of the serving proxies that have no calling entry yet."""

    def __init__(self, pages: Sequence[ProxyPage]) -> None:
        self._groups = defaultdict[tuple[object, ...], list[Seen]](list)
        found = (Seen(page, entry) for page in pages for entry in page.entries if entry.kind != "unused")
        for each in sorted(found, key=lambda each: each.began):
            self._groups[_identify(each.entry, each.entry.datacenter, each.page.datacenter)].append(each)

    def take(self, calling: Seen) -> Seen | None:
        """Remove and return the other side of an entry."""
        entry = calling.entry
        name = _identify(entry, calling.page.datacenter, entry.datacenter)
        if entry.kind == "request":
            # With overflow, each attempt has an entry. Only the last one has reached the caller.
            attempts = self._groups.pop(name, []) if entry.id else []
            if not entry.datacenter:
                attempts = [each for each in attempts if not _was_repeated(each.entry, entry)]
            return max(attempts, key=lambda each: (each.entry.status == entry.status, each.entry.at), default=None)
        group = self._groups[name]
        first = bisect_left(group, calling.began - MATCH_S, key=lambda each: each.began)
        last = bisect_left(group, calling.began + MATCH_S, key=lambda each: each.began)
        best = min(range(first, last), key=lambda index: _get_distance(entry, group[index].entry), default=None)
        return None if best is None else group.pop(best)

    def list_rest(self) -> Iterator[Seen]:
        """Yield the remaining connections, and the last attempt of each remaining request."""
        for group in filter(None, self._groups.values()):
            yield from group[-1:] if group[0].entry.id else group


def join(
    calling: Sequence[ProxyPage], serving: Sequence[ProxyPage], unread: Collection[tuple[str, str]] = ()
) -> Record:
    """Return the requests with addresses instead of names. The serving pages must have been read last.

    ``unread`` has the datacenter and the port of each proxy that couldn't be read.
    """
    served = ServedEntries(serving)
    requests = []
    unused = []
    entries = (Seen(page, entry) for page in calling for entry in page.entries)
    for each in sorted(entries, key=lambda each: (each.entry.outcome == OK, each.entry.at)):
        if each.entry.kind == "unused":
            unused.append(_describe_calling(each))
        elif other := served.take(each):
            requests.append(_combine(each, other))
        elif _is_lost_between(each, serving, unread):
            requests.append(replace(_describe_calling(each), stage=BETWEEN))
        else:
            requests.append(_describe_calling(each))
    for each in served.list_rest():
        if (each.entry.datacenter, each.entry.key) in unread:
            # To a serving proxy, a broken link looks like a caller that leaves.
            alone = each.entry._replace(stage="") if each.entry.stage == CALLER else each.entry
            requests.append(_add_serving(replace(_describe(alone), source=alone.datacenter), each))
    return Record(_sort_settled(requests), unused_connections=_sort_settled(unused))


def _identify(entry: Entry, source: str, destination: str) -> tuple[object, ...]:
    """Return the values that are equal in both proxies."""
    if entry.kind == "request":
        return entry.key, source, entry.id
    return entry.key, source, destination, entry.response_bytes


def _was_repeated(served: Entry, called: Entry) -> bool:
    return served.outcome == FAILED and (served.status != called.status or called.stage == BETWEEN)


def _get_distance(called: Entry, served: Entry) -> tuple[bool, float]:
    seconds = abs(called.at - served.at) + abs(called.duration_s - served.duration_s)
    return served.request_bytes not in (0, called.request_bytes), seconds


def _is_lost_between(calling: Seen, serving: Sequence[ProxyPage], unread: Collection[tuple[str, str]]) -> bool:
    """Return whether a serving proxy would have an entry if the application had caused the failure or the delay."""
    entry = calling.entry
    if entry.stage or entry.outcome == OK or not entry.id:
        return False
    if entry.outcome == model.SLOW and entry.delay_s < 2 * SLOW_RESPONSE_S:  # half of it may have gone unnoticed
        return False
    if any(key == entry.key and entry.datacenter in ("", name) for name, key in unread):
        return False
    pages = [page for page in serving if entry.datacenter in ("", page.datacenter)]
    return bool(pages) and all(page.read_at - page.complete_s <= calling.began for page in pages)


def _combine(calling: Seen, serving: Seen) -> RecordedRequest:
    verdict = _decide(calling.entry, serving.entry)
    is_one_proxy = (calling.page.datacenter, calling.page.pod) == (serving.page.datacenter, serving.page.pod)
    if is_one_proxy and verdict.stage == BETWEEN:
        verdict = verdict._replace(stage=model.CALLING_PROXY)
    return _add_serving(_describe_calling(Seen(calling.page, calling.entry.with_verdict(verdict))), serving)


def _decide(called: Entry, served: Entry) -> Verdict:
    """Return the caller's outcome, with the stage that both entries show together."""
    own = Verdict(called.outcome, called.stage, called.reason)
    is_tcp = called.kind == "connection"
    if called.stage in (CALLER, model.CALLING_PROXY):
        return own
    # A calling proxy sees an application's reset of a TCP connection as a normal end.
    if served.outcome == FAILED and (called.outcome == FAILED or is_tcp):
        return Verdict(FAILED, served.stage, served.reason)
    if called.stage or called.outcome == OK:
        return own
    if is_tcp:
        is_application = served.request_bytes == called.request_bytes
    else:
        is_application = called.outcome != FAILED and called.wait_s - served.wait_s <= called.delay_s / 2
    if is_application and (served.outcome, served.stage) == (called.outcome, APPLICATION):
        return Verdict(served.outcome, served.stage, served.reason)
    return own._replace(stage=APPLICATION if is_application else BETWEEN)


def _describe(entry: Entry) -> RecordedRequest:
    return RecordedRequest(
        at=entry.at,
        age_s=entry.age_s,
        key=entry.key,
        outcome=entry.outcome,
        weight=entry.weight,
        method=entry.method,
        path=entry.path,
        status=entry.status,
        reason=entry.reason,
        duration_s=entry.duration_s,
        trace_id=entry.trace_id,
        stage=entry.stage,
    )


def _describe_calling(calling: Seen) -> RecordedRequest:
    page, entry = calling
    return replace(
        _describe(entry),
        source=page.datacenter,
        destination=entry.datacenter,
        caller=entry.downstream,
        caller_address=entry.downstream,
        calling_proxy=page.pod,
        source_gateway="" if entry.datacenter == page.datacenter else entry.upstream,
    )


def _add_serving(request: RecordedRequest, serving: Seen) -> RecordedRequest:
    page, entry = serving
    return replace(
        request,
        destination=page.datacenter,
        destination_gateway="" if request.source == page.datacenter else entry.downstream,
        serving_proxy=page.pod,
        pod=entry.upstream,
        application_s=entry.wait_s if entry.kind == "request" else None,
        trace_id=request.trace_id or entry.trace_id,
    )


def _sort_settled(requests: Sequence[RecordedRequest]) -> tuple[RecordedRequest, ...]:
    return tuple(sorted((each for each in requests if each.age_s >= SETTLE_S), key=lambda each: each.at))
