"""Create the view of the last day's events, with a time line for each cluster and a list."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.report.formatting import format_period
from meshkit.report.html.markup import Markup, scroll, sign, table, tag
from meshkit.ui.event_history import Event
from meshkit.ui.live_overview import Overview
from meshkit.ui.views.view_parts import clock, heading, view
from meshkit.ui.world import DAY_S

MARKS = {"✘": "failed", "?": "silent", "!": "warning", "+": "own"}
"""The CSS class for each event's sign."""

WIDTH = 1000.0
HEIGHT = 20.0
MIN_WIDTH = 4.0
TICKS = 4


def events(seen: Overview, found: Sequence[Event], missing: str) -> Markup:
    """Return the view of the events, which are sorted from new to old. ``missing`` is why some events can't be read."""
    text = "Outages, warnings and changes in the last 24 hours. Times are in UTC."
    notice = tag("p", missing or "No events.", class_="card notice") if missing or not found else None
    rows = [(_time(event), [sign(event.sign), " ", _link(event)], _describe(event)) for event in found]
    lists = table(("time", "where", "what"), rows)
    return view("Events", "/events", heading("Events", text), notice, _lanes(seen, found), lists, kind="events")


def _describe(event: Event) -> Markup:
    return tag("div", event.text, [tag("div", tag("small", line)) for line in event.details])


def _link(event: Event) -> Markup:
    return tag("a", event.subject, href=event.link)


def _time(event: Event) -> Markup:
    if event.begin == event.end:
        return tag("span", clock(event.begin))
    end = f"for {format_period(max(event.end - event.begin, 1))}" if event.end else "until now"
    return tag("span", clock(event.begin), tag("small", f" {end}"))


def _lanes(seen: Overview, found: Sequence[Event]) -> Markup | None:
    """Return a time line for each cluster that has events."""
    lanes = []
    for name in seen.clusters:
        marks = [_mark(event, seen.now) for event in reversed(found) if name in event.clusters]
        if marks:
            line = tag(
                "svg", marks, viewBox=f"0 0 {WIDTH:g} {HEIGHT:g}", preserveAspectRatio="none", aria_hidden="true"
            )
            lanes.append(tag("tr", tag("th", tag("a", name, href=f"/cluster/{name}"), scope="row"), tag("td", line)))
    if not lanes:
        return None
    times = [tag("span", clock(seen.now - DAY_S * (TICKS - tick) / TICKS)) for tick in range(TICKS)]
    axis = tag("tr", tag("th"), tag("td", tag("div", times, tag("span", "now"), class_="axis")))
    return scroll(tag("table", tag("tbody", lanes, axis), class_="lanes"), "time line")


def _mark(event: Event, now: float) -> Markup:
    begin = _get_position(event.begin, now)
    end = _get_position(event.end or now, now)
    width = max(end - begin, MIN_WIDTH)
    title = tag("title", f"{clock(event.begin)} {event.subject}: {event.text}")
    return tag("rect", title, class_=MARKS[event.sign], x=min(begin, WIDTH - width), width=width, height=HEIGHT)


def _get_position(at: float, now: float) -> float:
    """Return the x coordinate of a time. The lane starts a day ago, and ends now."""
    return WIDTH * (1 - min(now - at, DAY_S) / DAY_S)
