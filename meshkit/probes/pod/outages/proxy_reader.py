"""Ask the proxies of each namespace in turn which Services have failing requests or avoided pods."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.redaction import shorten
from meshkit.probes.outages.detector import MAX_SILENCE_S
from meshkit.probes.outages.records import AVOIDED_PODS, MAX_NUMBER, REQUESTS
from meshkit.probes.reasons import format_one_line

URL = "http://meshkit-proxy.{}.svc:9100/failures"
TIMEOUT_S = 4.0
MAX_BYTES = 1 << 18
MAX_FAILURES = 100
MAX_DETAIL = 160

# The shortest times between two readings of a namespace, and the most readings each second for each kind of namespace.
QUIET_S = 10.0
TROUBLED_S = 5.0
MAX_RATE = 4.0

UNREAD_S = 60.0
"""The time after which commands name proxies that can't be read. Their first start takes less."""

_SERVICE = re.compile(r"[a-z0-9][-a-z0-9]{0,62}/[a-z0-9][-a-z0-9]{0,62}")
_DATACENTER = re.compile(r"[\w-]{1,64}", re.ASCII)


@dataclass(frozen=True)
class Failure:
    """The recent failures of a Service, or of its avoided pods. ``age_s`` is the time since the last one."""

    probe: str
    service: str
    destination: str
    requests: int
    failed: int
    detail: str = ""
    age_s: float = 0.0
    is_failing: bool = False
    is_from_application: bool = False


@dataclass(frozen=True)
class Reading:
    """The failures in a namespace. Only a complete reading shows that other Services have none."""

    namespace: str
    failures: Sequence[Failure] = ()
    is_complete: bool = True
    interval_s: float = QUIET_S


def read_page(namespace: str) -> Mapping[str, Any]:
    """Return the page of a namespace's proxies, or raise ProgramError."""
    response = pod_http.request(URL.format(namespace), timeout_s=TIMEOUT_S, limit=MAX_BYTES)
    if response.status == HTTPStatus.NOT_FOUND:
        raise ProgramError("the proxies are too old; update them with meshkit federate")
    return response.parse_object("the proxy")


class ProxyReader:
    """Reads one namespace at a time, at a rate that doesn't grow with their number. ``now`` is a monotonic clock."""

    def __init__(self, now: Callable[[], float], read: Callable[[str], Mapping[str, Any]] = read_page) -> None:
        self._now = now
        self._read = read
        self._due: dict[str, float] = {}
        self._troubled: set[str] = set()
        self._unread: dict[str, tuple[float, str]] = {}

    @property
    def problems(self) -> dict[str, str]:
        """Why the proxies of namespaces have been unreadable for a while."""
        return {name: why for name, (since, why) in self._unread.copy().items() if self._now() - since >= UNREAD_S}

    @property
    def pause_s(self) -> float:
        """The time until the next reading."""
        return min(max(min(self._due.values(), default=math.inf) - self._now(), 0.5 / MAX_RATE), TROUBLED_S)

    def read_next(self, namespaces: Collection[str]) -> Reading | None:
        """Read the namespace that is due next, if there is one."""
        self._due = {name: self._due.get(name, -math.inf) for name in namespaces}
        self._troubled.intersection_update(self._due)
        self._unread = {name: each for name, each in self._unread.items() if name in self._due}
        name = min(self._due, key=lambda each: self._due[each], default="")
        if not name or self._due[name] > self._now():
            return None
        quiet_s = max(QUIET_S, len(self._due) / MAX_RATE)
        try:
            reading = _parse(name, self._read(name), quiet_s)
        except ProgramError as error:
            self._note_unread(name, str(error))
            # Timeouts must leave half of the time to the other namespaces.
            self._due[name] = self._now() + max(quiet_s, 2 * TIMEOUT_S * len(self._unread))
            return Reading(name, is_complete=False)
        if reading.is_complete:
            self._unread.pop(name, None)
        else:
            self._note_unread(name, "some proxies can't be read, or too many Services fail")
        self._troubled = self._troubled | {name} if reading.failures else self._troubled - {name}
        troubled_s = max(TROUBLED_S, len(self._troubled) / MAX_RATE)
        self._due[name] = self._now() + (troubled_s if reading.failures else quiet_s)
        return reading

    def _note_unread(self, namespace: str, why: str) -> None:
        since, _ = self._unread.get(namespace, (self._now(), ""))
        self._unread[namespace] = since, why


def _parse(namespace: str, page: Mapping[str, Any], interval_s: float) -> Reading:
    try:
        rows = [(REQUESTS, row) for row in page["requests"]] + [(AVOIDED_PODS, row) for row in page["avoided_pods"]]
        failures = [_parse_failure(probe, row) for probe, row in rows[:MAX_FAILURES]]
        return Reading(namespace, failures, bool(page["is_complete"]) and len(rows) <= MAX_FAILURES, interval_s)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ProgramError("the proxy's page is invalid") from error


def _parse_failure(probe: str, row: Mapping[str, Any]) -> Failure:
    """Check each value. A namespace's team controls its proxies, and the name becomes part of a command."""
    has_names = _SERVICE.fullmatch(row["exposure"]) and _DATACENTER.fullmatch(row["destination"])
    if not (has_names and 0 <= row["failed"] <= row["requests"] < MAX_NUMBER and 0 <= row["age_s"] <= MAX_SILENCE_S):
        raise ValueError("a value is out of range")
    return Failure(
        probe,
        service=row["exposure"],
        destination=row["destination"],
        requests=int(row["requests"]),
        failed=int(row["failed"]),
        detail=shorten(format_one_line(str(row["detail"])), MAX_DETAIL),
        age_s=row["age_s"],
        is_failing=bool(row["is_failing"]),
        is_from_application=bool(row["is_from_application"]),
    )
