"""Learn how long the answers of each port and path usually take, and whether a path usually accepts requests."""

from __future__ import annotations

import math
import re
from array import array
from collections import OrderedDict
from http import HTTPStatus
from typing import NamedTuple

from meshkit.base.model import thresholds
from meshkit.services.expose.pod.record_entries import Entry

MIN_SAMPLES = 5
FIRST_SAMPLES = 30
MAX_SAMPLES = 90
SAMPLE_PAUSE_S = 20.0
"""After its first samples, a baseline takes them with this pause, so that a fault needs minutes to become usual."""

LEARNING_S = 600.0
"""A younger baseline may have begun during a fault, so the absolute limit for slow responses applies too."""

LONG_POLL_S = 10.0
"""A path is a long poll if a quarter of its requests wait this long."""

REJECTIONS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.METHOD_NOT_ALLOWED, HTTPStatus.TOO_MANY_REQUESTS)
"""Healthy callers get long series of other statuses, such as 404 while they wait for an object."""

SERIES = 10
"""Rejections are failures from this many in a row, if the path has once accepted as many requests in a row."""

MAX_BASELINES = 1000
IDENTIFIER = re.compile(r"/(?!v\d+(?:/|$))[^/\d]*\d[^/]*")
"""A segment of a path that has a digit, and is no version."""


class Expectation(NamedTuple):
    """The usual wait for an answer, and the wait above which it is slow."""

    usual_s: float
    limit_s: float
    is_long_poll: bool = False


class Baseline:
    """Samples of the waits of one port or path."""

    def __init__(self, now: float) -> None:
        self.samples = array("f")
        self.expectation = Expectation(0.0, math.inf)
        self.began_at = now
        self.answered_at = -math.inf
        self._sampled_at = now
        self._accepted = 0
        self._rejected = 0

    def add_status(self, status: int) -> bool:
        """Count an application's answer, and return whether it shows that the path has stopped accepting requests."""
        if self._accepted < SERIES:
            self._accepted = self._accepted + 1 if status < HTTPStatus.BAD_REQUEST else 0
        self._rejected = self._rejected + 1 if status in REJECTIONS else 0
        return min(self._accepted, self._rejected) >= SERIES

    def add(self, wait_s: float, now: float) -> None:
        """Take a sample if one is due."""
        if len(self.samples) >= FIRST_SAMPLES and now - self._sampled_at < SAMPLE_PAUSE_S:
            return
        self._sampled_at = now
        self.samples.append(wait_s)
        del self.samples[:-MAX_SAMPLES]
        ordered = sorted(self.samples)
        median_s = ordered[(len(ordered) - 1) // 2]
        upper_s = ordered[(len(ordered) - 1) * 3 // 4]
        margin_s = max(thresholds.PROCESS_MARGIN_S, thresholds.SLOW_DEVIATIONS * (upper_s - median_s))
        limit_s = thresholds.get_slow_limit_s(median_s, margin_s)
        self.expectation = Expectation(median_s, limit_s, is_long_poll=upper_s >= LONG_POLL_S)


class Baselines:
    """The baselines of the most recently used ports and paths."""

    def __init__(self) -> None:
        self._ports = OrderedDict[int, Baseline]()
        self._paths = OrderedDict[int, Baseline]()

    def find(self, entry: Entry, now: float) -> PathBaseline:
        """Return the baselines for a request."""
        port = hash((entry.key, entry.side, entry.datacenter))
        # The names of gRPC's services have digits too, but no identifiers.
        path = IDENTIFIER.sub(lambda found: found[0] if ".v" in found[0] else "/*", entry.path)
        return PathBaseline(_find(self._ports, port, now), _find(self._paths, hash((port, entry.method, path)), now))


class PathBaseline(NamedTuple):
    """The baseline of a path, and that of its port, which applies while the path is new."""

    port: Baseline
    path: Baseline

    def get_expectation(self, rtt_s: float, now: float) -> Expectation:
        """Return the expectation for the next request. A port that answers nothing hangs, and has no long polls."""
        own = self.path.expectation
        if own.is_long_poll and now - self.port.answered_at < 2 * own.limit_s:
            return own
        absolute = Expectation(rtt_s, rtt_s + thresholds.SLOW_RESPONSE_S)
        known = self.path if len(self.path.samples) >= MIN_SAMPLES else self.port
        usual_s, limit_s, is_long_poll = known.expectation
        if len(known.samples) < MIN_SAMPLES or is_long_poll:
            return absolute
        if now - known.began_at >= LEARNING_S:
            return known.expectation
        return absolute if usual_s > absolute.limit_s else Expectation(usual_s, min(limit_s, absolute.limit_s))

    def add_answer(self, wait_s: float, now: float) -> None:
        """Learn from an answer that is part of the sample of all requests."""
        self.port.answered_at = now
        self.path.add(wait_s, now)
        if not self.path.expectation.is_long_poll:
            self.port.add(wait_s, now)

    def add_long_wait(self, wait_s: float, now: float) -> None:
        """Learn from any other request, but only that a path has been a long poll from the start."""
        if wait_s >= LONG_POLL_S and (not self.path.samples or self.path.expectation.is_long_poll):
            self.path.add(wait_s, now)


def _find(known: OrderedDict[int, Baseline], name: int, now: float) -> Baseline:
    found = known.pop(name) if name in known else Baseline(now)
    known[name] = found
    if len(known) > MAX_BASELINES:
        known.popitem(last=False)
    return found
