"""Turn the lines of Envoy's log into the record of recent requests, and serve it as the page ``/requests``."""

from __future__ import annotations

import json
import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from http import HTTPStatus

from meshkit.base.pod.errors import QueryError
from meshkit.base.pod.server import Page
from meshkit.services.expose.pod import record_lines, record_verdicts
from meshkit.services.expose.pod.endings import Ending
from meshkit.services.expose.pod.outcomes import Result, Results
from meshkit.services.expose.pod.record_baselines import Baselines
from meshkit.services.expose.pod.record_entries import Entry, Side
from meshkit.services.expose.pod.record_lines import RequestLine
from meshkit.services.expose.pod.record_sampling import Levels, Sampler, get_weight
from meshkit.services.expose.pod.record_store import MAX_AGE_S, Store, Stored
from meshkit.services.expose.pod.state import SharedState

ANSWERED_CONNECTIONS = 10
"""A TCP port is expected to answer once this many connections in a row have got an answer, and ended normally."""

PART_ENTRIES = 200


class Recorder:
    """The record of one proxy. It changes too often for snapshots, so it has its own lock."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._lock = threading.Lock()
        self._store = Store()
        self._sampler = Sampler()
        self._baselines = Baselines()
        self._answered = Counter[tuple[str, Side]]()
        self._results = defaultdict[str, Counter[Result]](Counter)
        self._taken_at = time.monotonic()
        self._complete_since = time.monotonic()

    def add_request(self, text: str) -> None:
        """Record a line about an HTTP request. Ignore a damaged line, such as the first one after a restart."""
        with self._lock, suppress(ValueError, KeyError):
            self._add_request(record_lines.parse_request(text))

    def add_connection(self, ending: Ending) -> None:
        """Record a TCP connection."""
        direction, _, path = ending.name.partition(".")
        key, _, datacenter = path.rpartition(".")
        side: Side = "calling" if direction == "to" else "serving"
        entry = record_lines.parse_common(key, side, ending.fields)._replace(kind="connection", datacenter=datacenter)
        if self._is_own(entry):
            return
        with self._lock:
            expects_answer = self._answered[key, side] >= ANSWERED_CONNECTIONS
            if not expects_answer and entry.request_bytes:
                is_normal = entry.response_bytes and (side == "calling" or not ending.counter)
                self._answered[key, side] = self._answered[key, side] + 1 if is_normal else 0
            rtt_s = self._get_rtt_s(entry)
            verdict = record_verdicts.evaluate_connection(entry, ending, rtt_s, expects_answer=expects_answer)
            is_empty = not entry.request_bytes and not entry.response_bytes
            if is_empty and verdict.outcome == "ok" and ending.is_ended_by_caller:
                entry = _mark_unused(entry, was_reset=bool(ending.counter))
            else:
                entry = entry.with_verdict(verdict)
            self._keep(entry, _draw_rank(), is_notable=not is_empty and not entry.response_bytes)

    def add_unused(self, key: str, fields: str, *, was_reset: bool) -> None:
        """Record a connection to an HTTP port on which the caller has sent nothing."""
        port = self._state.get().applied.view.imports_by_key.get(key)
        if port and port["protocol"] != "tcp":
            entry = record_lines.parse_common(key, "calling", fields)
            if not self._is_own(entry):
                with self._lock:
                    self._keep(_mark_unused(entry, was_reset=was_reset), _draw_rank(), is_notable=False)

    def take_results(self) -> Results:
        """Return the results since the last call. Also adapt the sampling, and drop old entries."""
        snapshot = self._state.get()
        keys = snapshot.view.keys
        now = time.monotonic()
        with self._lock:
            results = self._results
            self._results = defaultdict(Counter)
            self._answered = Counter({name: count for name, count in self._answered.items() if name[0] in keys})
            self._store.expire(keys, now)
            sampling = self._sampler.decide(now - self._taken_at)
            self._taken_at = now
            if snapshot.view.sampling.overall:
                self._complete_since = now
        self._state.update_view(sampling=sampling)
        return results

    def create_page(self, query: Mapping[str, str]) -> Page:
        """Return the entries for ``since_s``, ``side`` and ``keys``. None of the last ``complete_s`` was dropped."""
        view = self._state.get().view
        try:
            since_s = min(MAX_AGE_S, max(0.0, float(query.get("since_s", MAX_AGE_S))))
        except ValueError as error:
            raise QueryError("since_s must be a number") from error
        keys = set(query["keys"].split(",")) if "keys" in query else view.keys
        with self._lock:
            now = time.monotonic()
            found, complete_since = self._store.select(keys, query.get("side", ""), now - since_s)
        complete_s = 0.0 if view.sampling.overall else now - max(complete_since, self._complete_since)
        parts = _encode(found, complete_s, now, has_paths=view.records_paths)
        return Page(HTTPStatus.OK, "application/json", map(str.encode, parts))

    def _add_request(self, line: RequestLine) -> None:
        entry = line.entry
        overall = get_weight(self._state.get().applied.view.sampling.overall)
        self._sampler.count_lines(overall)
        levels = Levels(int(entry.id[0]), int(entry.id[1])) if entry.id else Levels()
        rank = int(entry.id[2:10], 16) / (1 << 32) if entry.id else _draw_rank()
        weight = get_weight(levels.notable if line.is_notable else levels.usual)
        if rank * weight >= 1:  # Envoy's filter also infers gRPC statuses
            return
        if entry.side == "calling":
            self._sampler.count_requests(entry.key, weight * overall, is_notable=line.is_notable)
        entry = self._evaluate(line, is_usual_sample=rank * get_weight(levels.usual) < 1)
        self._keep(entry._replace(weight=weight * overall), rank / overall, is_notable=line.is_notable)

    def _evaluate(self, line: RequestLine, *, is_usual_sample: bool) -> Entry:
        now = time.monotonic()
        rtt_s = self._get_rtt_s(line.entry)
        baseline = self._baselines.find(line.entry, now)
        expected = baseline.get_expectation(rtt_s, now)
        entry = line.entry.with_verdict(record_verdicts.evaluate_request(line, expected, rtt_s))
        if entry.outcome in ("ok", "slow") and entry.status and baseline.path.add_status(entry.status):
            entry = entry.with_verdict(record_verdicts.explain_rejection(entry.status))
        if entry.outcome != "failed" and None not in (line.times.received_s, line.times.forwarded_s):
            learn = baseline.add_answer if is_usual_sample and line.answer_s is not None else baseline.add_long_wait
            learn(line.wait_s, now)
        if entry.side == "calling":
            delay_s = 0.0 if entry.outcome == "ok" else line.wait_s - expected.usual_s
            return entry._replace(wait_s=round(line.wait_s - rtt_s, 3), delay_s=round(delay_s, 3), upstream="")
        if line.attempts > 1 and line.connect_s > line.wait_s and entry.outcome in ("slow", "abandoned"):
            entry = entry._replace(upstream="")  # an earlier pod has caused the delay
        return entry._replace(wait_s=round(line.connect_s + line.wait_s, 3))

    def _keep(self, entry: Entry, rank: float, *, is_notable: bool) -> None:
        view = self._state.get().view
        if entry.key not in view.keys:
            return
        if not view.records_paths:
            entry = entry._replace(path="")
        # A serving proxy's entry may explain a failure that only the calling proxy has seen.
        is_notable = entry.outcome != "ok" or (is_notable and entry.side == "serving")
        self._store.add(entry, rank, time.monotonic(), is_notable=is_notable)
        if entry.kind != "unused":
            result = Result(
                entry.side, entry.datacenter, entry.outcome, entry.stage, status=entry.status, reason=entry.reason
            )
            self._results[entry.key][result] += round(entry.weight)

    def _get_rtt_s(self, entry: Entry) -> float:
        """Return the round trip to the serving proxy, or to the farthest one if the datacenter is unknown."""
        snapshot = self._state.get()
        port = snapshot.applied.view.imports_by_key.get(entry.key)
        if entry.side == "serving" or not port:
            return 0.0
        reports = snapshot.get_reports(port).items()
        return max((each.rtt_s or 0.0 for name, each in reports if entry.datacenter in ("", name)), default=0.0)

    def _is_own(self, entry: Entry) -> bool:
        """Return whether a connection is a test from a proxy's pod."""
        return entry.side == "calling" and entry.downstream in self._state.get().view.proxy_addresses


def _draw_rank() -> float:
    return random.random()  # noqa: S311 - no secret


def _mark_unused(entry: Entry, *, was_reset: bool) -> Entry:
    reason = f"the caller {'reset' if was_reset else 'closed'} the connection without a request"
    return entry._replace(kind="unused", stage="caller", reason=reason)


def _encode(found: list[Stored], complete_s: float, now: float, *, has_paths: bool) -> Iterator[str]:
    """Yield the page in parts, so that it takes little memory."""

    def encode_entries(entries: Iterable[Stored]) -> Iterator[str]:
        for each in entries:
            fields = json.loads(each.text) | {"age_s": round(now - each.ended_at, 3), "weight": round(each.weight, 2)}
            yield json.dumps(fields if has_paths else fields | {"path": ""}, separators=(",", ":"))

    yield f'{{"complete_s":{complete_s:.3f},"requests":['
    for start in range(0, len(found), PART_ENTRIES):
        yield ("," if start else "") + ",".join(encode_entries(found[start : start + PART_ENTRIES]))
    yield "]}\n"
