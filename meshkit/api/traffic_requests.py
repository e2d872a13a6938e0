"""Read or follow the failed, abandoned and slow requests of exposed Services."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from typing import NoReturn

from meshkit.api.traffic_selection import Selection, select
from meshkit.base import denials
from meshkit.base.config.duration import parse_option
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.requests import reader
from meshkit.services.expose.requests.listing import RequestReport, create_report
from meshkit.services.expose.requests.model import RecordedRequest

MIN_SINCE_S = 1.0
MAX_SINCE_S = 3600.0
STEP_S = 2.0
SETTLE_S = 3.0
"""The age at which both proxies have recorded a request. A younger one would appear twice, or without its pod."""
CATCH_UP_S = 120.0
"""The least period that each repeated read covers, so that a proxy can be unreadable for a while without a gap."""


def parse_since(since: str | float) -> float:
    """Return the value of ``--since`` in seconds."""
    return parse_option("--since", since, MIN_SINCE_S, MAX_SINCE_S)


def read(context: Context, service: str, since_s: float) -> RequestReport:
    """Return the requests of one Service, or of all. Proxies that can't be read are part of the result.

    Raise ForbiddenError if a permission is missing, and there are no requests to show.
    """
    report = _read_selection(select(context, service), since_s)
    if not any(each.requests for each in report.services):
        denials.require_none((f"the requests of {name}", reason) for name, reason in report.missing.items())
    return report


def follow(context: Context, service: str, since_s: float, show: Callable[[RequestReport], object]) -> NoReturn:
    """Call ``show`` repeatedly with the requests that it hasn't got yet. Summaries also cover earlier ones."""
    selection = select(context, service)
    start = context.clock.monotonic() - since_s
    longest_s = max(since_s, CATCH_UP_S)
    shown = _ShownRequests(keep_s=2 * longest_s)
    while True:
        now = context.clock.monotonic()
        report = _read_selection(selection, min(round(now - start), longest_s))
        services = tuple(replace(each, requests=shown.take_new(each.requests, now)) for each in report.services)
        shown.end_read(now, is_complete=not report.missing)
        show(replace(report, services=services))
        context.clock.sleep(STEP_S)
        if selection.errors:
            selection = select(context, service)


def _read_selection(selection: Selection, since_s: float) -> RequestReport:
    record = reader.read(selection.context, selection.chosen, since_s=since_s)
    unavailable = {**record.unavailable, **{str(place): error for place, error in selection.errors.items()}}
    return create_report(selection.chosen, replace(record, unavailable=unavailable), since_s)


class _ShownRequests:
    """The requests of earlier reads. Their times alone can't tell them, because the proxies' clocks differ."""

    def __init__(self, keep_s: float) -> None:
        self._keep_s = keep_s
        self._complete_until = -math.inf
        self._shown_at: dict[Hashable, float] = {}

    def take_new(self, requests: Sequence[RecordedRequest], now: float) -> tuple[RecordedRequest, ...]:
        new = []
        twins = Counter[Hashable]()
        for each in requests:
            # When a calling proxy becomes unreadable, its past requests return with the serving proxy's times.
            has_returned = not each.calling_proxy and now - each.age_s < self._complete_until
            if each.age_s < SETTLE_S or has_returned:
                continue
            fields = each.key, each.at, each.calling_proxy, each.caller_address, each.duration_s
            twins[fields] += 1
            if (fields, twins[fields]) not in self._shown_at:
                self._shown_at[fields, twins[fields]] = now
                new.append(each)
        return tuple(new)

    def end_read(self, now: float, *, is_complete: bool) -> None:
        if is_complete:
            self._complete_until = now - SETTLE_S
        self._shown_at = {key: at for key, at in self._shown_at.items() if now - at < self._keep_s}
