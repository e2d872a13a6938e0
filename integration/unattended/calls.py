"""Read and evaluate the requests of the soak's clients.

The clients' logs are read from the nodes' disks, so no request is missed while a node or an API server is down.
"""

import json
import threading
import time
from collections import Counter
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from unattended.caller_program import TIMEOUT_S

SILENCE_S = TIMEOUT_S + 5
"""The time without any request after which a client counts as down."""

STABLE_S = 10


class Call(NamedTuple):
    """A request. ``error`` is empty if the response was correct."""

    route: str
    began: float
    ended: float
    error: str


class Outage(NamedTuple):
    """The time between two correct responses, in which requests failed or the client was down."""

    route: str
    began: float
    ended: float
    errors: Counter


class CallLog:
    """All requests so far. ``list_files`` returns the clients' current log files."""

    def __init__(self, routes, list_files):
        self.routes = routes
        self._list_files = list_files
        self._offsets = Counter()
        self._calls = []
        self._lock = threading.Lock()

    def read(self, since=0.0):
        """Return the requests that have ended since a time, in the order of their ends."""
        with self._lock:
            for file in self._list_files():
                with suppress(FileNotFoundError):  # the kubelet deletes the logs of old containers
                    self._read_file(file)
            return sorted((each for each in self._calls if each.ended >= since), key=lambda each: each.ended)

    def find_outages(self, since):
        now = time.time()
        calls = self.read(since)
        return [outage for route in self.routes for outage in find_outages(calls, route, since, now)]

    def list_failing(self, since=0.0):
        """Return the routes that have not worked for STABLE_S without a failure. Ignore requests before ``since``."""
        start = time.time() - STABLE_S
        recent = self.read(start) if start >= since else []
        working = {each.route for each in recent if each.ended > start + STABLE_S / 2}
        failed = {each.route for each in recent if each.error}
        return [route for route in self.routes if route in failed or route not in working]

    def _read_file(self, file):
        with file.open("rb") as stream:
            first_line = stream.readline()  # identifies the file, also after the kubelet has rotated it
            stream.seek(self._offsets[first_line])
            for line in stream:
                if not line.endswith(b"\n"):
                    return
                self._offsets[first_line] += len(line)
                if text := line.partition(b" stdout F ")[2]:
                    self._calls.append(Call(*json.loads(text)))


def find_outages(calls, route, since, until):
    """Yield the outages of one route between two times."""
    own = [Call(route, since, since, ""), *(each for each in calls if each.route == route)]
    own.append(Call(route, until, until, ""))
    correct = [index for index, each in enumerate(own) if not each.error]
    for before, after in pairwise(correct):
        errors = Counter(each.error for each in own[before + 1 : after])
        if errors or own[after].began - own[before].ended > SILENCE_S:
            yield Outage(route, own[before].ended, own[after].ended, errors)
