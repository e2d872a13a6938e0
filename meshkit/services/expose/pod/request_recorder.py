"""Turn Envoy's lines and the relay's endings into the record of recent requests, the page ``/requests``.

Each line passes three stages. Baselines learn how long the answers of each port and path usually take, and whether a
path usually accepts requests. The verdict compares the line with its baseline, and decides how the request or TCP
connection has ended and where, as far as one proxy can tell. The store then keeps a bounded number of entries: the
latest ones of each port are complete, and older ones become a sample.

Both proxies of a request give it the same rank, so their samples keep the same requests, and commands can join them.
"""

from __future__ import annotations

import json
import math
import random
import threading
import time
from array import array
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import NamedTuple

from meshkit.base.model import thresholds
from meshkit.base.model.thresholds import PROCESS_MARGIN_S, SLOW_STEP_S
from meshkit.base.pod.log import QueryError
from meshkit.base.pod.pod_server import Page
from meshkit.services.expose.pod import differing_pods, envoy_lines
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.differing_pods import Answer, RecentAnswers, Status, get_kind
from meshkit.services.expose.pod.envoy_lines import RequestLine
from meshkit.services.expose.pod.envoy_serving import can_compare_pods
from meshkit.services.expose.pod.failure_reasons import NEXT_HOP, NEXT_STAGE, OWN_STAGE, RELAY_FAILURES, find_verdict
from meshkit.services.expose.pod.own_connections import OwnConnections
from meshkit.services.expose.pod.proxy_names import RELAY_FAILURE
from meshkit.services.expose.pod.recent_outcomes import Result, Results
from meshkit.services.expose.pod.record_format import Entry, Levels, Sampler, Side, Stage, Verdict, get_weight
from meshkit.services.expose.pod.relay.relay_contract import Ending
from meshkit.services.expose.pod.request_totals import RequestTotals
from meshkit.services.expose.pod.status_page import DifferingPod
from meshkit.services.expose.pod.usage_record import UsageRecord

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
        path = hash((port, get_kind(entry.method, entry.path)))
        return PathBaseline(_find(self._ports, port, now), _find(self._paths, path, now))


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


HANDSHAKE_ROUND_TRIPS = 2
NO_RESPONSE = "no response until the caller gave up"


def _evaluate_request(line: RequestLine, expected: Expectation, rtt_s: float) -> Verdict:
    """Return the verdict on an HTTP request."""
    status = line.entry.status
    if line.is_tunnel and 0 < status < HTTPStatus.MULTIPLE_CHOICES:  # either end may close a tunnel in any way
        return Verdict()
    if "DPE" in line.flags:
        return Verdict("failed", "caller", "the request is malformed")
    if failure := _find_failure(line):
        return failure
    if line.answer_s is None:
        return _evaluate_abandoned(line, expected)
    return _evaluate_times(line, expected, rtt_s)


def explain_rejection(status: int) -> Verdict:
    """Return the verdict on a request for a path that has stopped accepting requests."""
    return Verdict("failed", "application", f"the application now rejects this path with status {status}")


def _find_failure(line: RequestLine) -> Verdict | None:
    side = line.entry.side
    status = line.entry.status
    origin, _, details = line.error.partition(" ")
    is_own_response = status >= HTTPStatus.OK and line.times.answered_s is None
    if is_own_response or line.details.startswith(("upstream_reset", "overload")):
        return _explain(side, line.details, status)
    # An application that calls another exposure may pass that header on. The serving proxy's entry corrects this.
    if side == "calling" and origin == "destination":
        return _explain("serving", details, status)
    if side == "calling" and origin == "source" and (line.can_overflow or details.startswith(RELAY_FAILURE)):
        return _explain(side, details, status)
    if line.grpc_failure:
        return Verdict("failed", "application", f"the application returned gRPC status {line.grpc_failure}")
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return Verdict("failed", "application", f"the application returned status {status}")
    return None


def _explain(side: Side, details: str, status: int) -> Verdict:
    """Return the verdict on a response that a proxy has created or cut."""
    if known := find_verdict(side, details):
        return known
    if status in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_IMPLEMENTED):
        return Verdict("failed", "caller", "the request is malformed or not supported")
    is_drained = details == "direct_response" and status != HTTPStatus.NOT_FOUND
    reason = "all clusters are drained" if is_drained else "the proxy rejected the request"
    return Verdict("failed", OWN_STAGE[side], reason)


def _evaluate_abandoned(line: RequestLine, expected: Expectation) -> Verdict:
    side = line.entry.side
    if line.times.received_s is None and line.has_small_request:
        return Verdict("abandoned", "caller", "the caller didn't send a complete request")
    if expected.is_long_poll and line.times.forwarded_s is not None and line.wait_s <= expected.limit_s:
        return Verdict()
    usual_s = 0.0 if expected.is_long_poll else expected.usual_s
    if line.connect_s + line.wait_s < usual_s + PROCESS_MARGIN_S:
        if line.entry.status:  # the caller needed only the headers
            return Verdict()
        return Verdict("abandoned", "caller", "the caller left before the response was due")
    if line.times.forwarded_s is None or line.connect_s > line.wait_s:
        return Verdict("abandoned", NEXT_STAGE[side], f"no connection to {NEXT_HOP[side]} in time for the caller")
    reason = "the response stalled until the caller gave up" if line.entry.status else NO_RESPONSE
    return Verdict("abandoned", _get_waiting_stage(side), reason)


def _evaluate_times(line: RequestLine, expected: Expectation, rtt_s: float) -> Verdict:
    side = line.entry.side
    handshake_s = HANDSHAKE_ROUND_TRIPS * rtt_s
    if line.has_small_request and (line.times.received_s or 0.0) > rtt_s + SLOW_STEP_S:
        return Verdict("slow", "caller", "the caller sent the request slowly")
    if line.connect_s > handshake_s + SLOW_STEP_S:
        return Verdict("slow", NEXT_STAGE[side], f"connecting to {NEXT_HOP[side]} was slow")
    # If the relay has no free lane, the wait includes a handshake.
    if not expected.is_long_poll and line.wait_s > expected.limit_s + handshake_s:
        return Verdict("slow", _get_waiting_stage(side), "the response was slow")
    return Verdict()


def _evaluate_connection(entry: Entry, ending: Ending, rtt_s: float, *, expects_answer: bool) -> Verdict:
    """Return the verdict on a TCP connection. Some protocols have no answers, or always end with a reset."""
    side = entry.side
    if failure := RELAY_FAILURES.get(ending.reason):
        return Verdict("failed", *failure)
    if expects_answer and side == "serving" and ending.reason and not ending.is_ended_by_caller:
        return Verdict("failed", "application", "the application reset the connection")
    if expects_answer and entry.request_bytes and not entry.response_bytes:
        return _evaluate_silence(entry, ending, rtt_s)
    if ending.connect_s > (HANDSHAKE_ROUND_TRIPS + 1) * rtt_s + SLOW_STEP_S:
        return Verdict("slow", NEXT_STAGE[side], f"connecting to {NEXT_HOP[side]} was slow")
    return Verdict(reason="the connection ended with a reset" if ending.reason else "")


def _evaluate_silence(entry: Entry, ending: Ending, rtt_s: float) -> Verdict:
    if not ending.is_ended_by_caller:
        return Verdict("failed", _get_waiting_stage(entry.side), "the connection ended without a response")
    if entry.duration_s < (HANDSHAKE_ROUND_TRIPS + 1) * rtt_s + PROCESS_MARGIN_S:
        return Verdict("abandoned", "caller", "the caller left before the response was due")
    return Verdict("abandoned", _get_waiting_stage(entry.side), NO_RESPONSE)


def _get_waiting_stage(side: Side) -> Stage:
    return "application" if side == "serving" else ""


MAX_ENTRIES = 6000
MAX_GROUP_ENTRIES = 2000
MAX_AGE_S = 3600.0
DEFAULTS = Entry._field_defaults


class Stored(NamedTuple):
    """An entry as JSON, which takes half the memory. It is in each sample whose weight is below ``1 / rank``."""

    ended_at: float
    rank: float
    weight: float
    text: str


class GroupName(NamedTuple):
    """The entries that compete for space. Good requests never replace notable ones."""

    key: str
    side: str
    is_notable: bool


@dataclass
class Group:
    """Entries, oldest first. None that has ended after ``thinned_until`` was dropped."""

    entries: list[Stored] = field(default_factory=list)
    thinned_until: float = -math.inf

    def thin(self) -> None:
        """Keep the newer half, and at most half of the rest with higher weights (priority sampling)."""
        middle = (len(self.entries) + 1) // 2
        older = self.entries[:middle]
        cutoff = sorted(each.rank for each in older)[middle // 2]
        self.thinned_until = max(self.thinned_until, older[-1].ended_at)
        kept = (each for each in older if each.rank < cutoff)
        self.entries[:middle] = [each._replace(weight=max(each.weight, 1 / cutoff)) for each in kept]


class Store:
    """The entries of all ports. If space runs out, the largest group shrinks."""

    def __init__(self) -> None:
        self._groups: dict[GroupName, Group] = {}
        self._size = 0

    def add(self, entry: Entry, rank: float, now: float, *, is_notable: bool) -> None:
        """Store an entry. ``rank`` is random, below ``1 / entry.weight``, and the same in both proxies."""
        fields = {name: value for name, value in entry._asdict().items() if value != DEFAULTS.get(name)}
        group = self._groups.setdefault(GroupName(entry.key, entry.side, is_notable), Group())
        group.entries.append(Stored(now, rank, entry.weight, json.dumps(fields)))
        self._size += 1
        if self._size > MAX_ENTRIES or len(group.entries) > MAX_GROUP_ENTRIES:
            largest = max(self._groups.values(), key=lambda each: len(each.entries))
            self._size -= len(largest.entries)
            largest.thin()
            self._size += len(largest.entries)

    def expire(self, keys: Collection[str], now: float) -> None:
        """Drop old entries, and those of ports that no longer exist."""
        self._groups = {name: group for name, group in self._groups.items() if name.key in keys}
        for group in self._groups.values():
            while group.entries and now - group.entries[0].ended_at > MAX_AGE_S:
                del group.entries[0]
        self._size = sum(len(group.entries) for group in self._groups.values())

    def select(self, keys: Collection[str], side: str, since: float) -> tuple[list[Stored], float]:
        """Return entries, and the time since which no notable one is missing. An empty ``side`` selects both."""
        groups = {name: each for name, each in self._groups.items() if name.key in keys and side in ("", name.side)}
        found = [each for group in groups.values() for each in group.entries if each.ended_at >= since]
        return found, max([since, *(group.thinned_until for name, group in groups.items() if name.is_notable)])


ANSWERED_CONNECTIONS = 10
"""A TCP port is expected to answer once this many connections in a row have got an answer, and ended normally."""

ID_DIGITS = 16
"""The start of a stream's ID is enough to join its entries, and not enough to resume the stream."""

PART_ENTRIES = 200


class Recorder:
    """The record of one proxy. It changes too often for snapshots, so it has its own lock."""

    def __init__(self, state: SharedState) -> None:
        self.own_connections = OwnConnections()
        self.usage = UsageRecord(state, self.own_connections)
        self.totals = RequestTotals()
        self._state = state
        self._lock = threading.Lock()
        self._store = Store()
        self._sampler = Sampler()
        self._baselines = Baselines()
        self._answers = RecentAnswers()
        self._answered = Counter[tuple[str, Side]]()
        self._results = defaultdict[str, Counter[Result]](Counter)
        self._taken_at = time.monotonic()
        self._complete_since = time.monotonic()

    def add_request(self, text: str) -> None:
        """Record a line about an HTTP request. Ignore a damaged line, such as the first one after a restart."""
        with self._lock, suppress(ValueError, KeyError):
            self._add_request(envoy_lines.parse_request(text))

    def add_connection(self, ending: Ending) -> None:
        """Record a TCP connection."""
        key = ending.key
        side = ending.side
        entry = Entry(
            key,
            side,
            at=ending.at,
            duration_s=ending.duration_s,
            kind="connection",
            id=ending.stream_id[:ID_DIGITS],
            datacenter=ending.datacenter,
            downstream=ending.downstream,
            upstream=ending.upstream,
            request_bytes=ending.request_bytes,
            response_bytes=ending.response_bytes,
        )
        self._count_use(entry)
        if self._is_own(entry) or self.own_connections.take(entry):
            return
        with self._lock:
            expects_answer = self._answered[key, side] >= ANSWERED_CONNECTIONS
            if not expects_answer and entry.request_bytes:
                is_normal = entry.response_bytes and (side == "calling" or not ending.reason)
                self._answered[key, side] = self._answered[key, side] + 1 if is_normal else 0
            rtt_s = self._get_rtt_s(entry)
            verdict = _evaluate_connection(entry, ending, rtt_s, expects_answer=expects_answer)
            is_empty = not entry.request_bytes and not entry.response_bytes
            if is_empty and verdict.outcome == "ok" and ending.is_ended_by_caller:
                entry = _mark_unused(entry, "reset" if ending.reason else "closed")
            else:
                entry = entry.with_verdict(verdict)
            self._keep(entry, _draw_rank(), is_notable=not is_empty and not entry.response_bytes)

    def add_closed(self, key: str, fields: str) -> None:
        """Record the end of a connection to an HTTP port. It gets an entry only if the caller has sent nothing."""
        port = self._state.get().applied.view.imports_by_key.get(key)
        if not port or port["protocol"] == "tcp":
            return
        entry = envoy_lines.parse_common(key, "calling", fields)
        self._count_use(entry)
        if not entry.request_bytes and not self._is_own(entry):
            with self._lock:
                self._keep(_mark_unused(entry, "ended"), _draw_rank(), is_notable=False)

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

    def find_differing_pods(self) -> dict[str, list[DifferingPod]]:
        """Return the pods that reject or redirect requests that their siblings accept, by served port."""
        view = self._state.get().applied.view
        ports = {each["key"]: each for each in view.exports if can_compare_pods(view, each)}
        now = time.monotonic()
        with self._lock:
            recent = self._answers.select(ports, now)
        found = {key: differing_pods.report(each, view.find_pod_names(ports[key]), now) for key, each in recent.items()}
        return {key: pods for key, pods in found.items() if pods}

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
        is_usual_sample = rank * get_weight(levels.usual) < 1
        if entry.side == "serving" and is_usual_sample and line.times.answered_s is not None:
            self._add_answer(entry, weight=get_weight(levels.usual) * overall)
        entry = self._evaluate(line, is_usual_sample=is_usual_sample)
        self._keep(entry._replace(weight=weight * overall), rank / overall, is_notable=line.is_notable)

    def _add_answer(self, entry: Entry, weight: float) -> None:
        status = Status(entry.status, entry.grpc_status)
        kind = get_kind(entry.method, entry.path)
        self._answers.add(entry.key, Answer(time.monotonic(), kind, entry.upstream, status, weight))

    def _evaluate(self, line: RequestLine, *, is_usual_sample: bool) -> Entry:
        now = time.monotonic()
        rtt_s = self._get_rtt_s(line.entry)
        baseline = self._baselines.find(line.entry, now)
        expected = baseline.get_expectation(rtt_s, now)
        entry = line.entry.with_verdict(_evaluate_request(line, expected, rtt_s))
        if entry.outcome in ("ok", "slow") and entry.status and baseline.path.add_status(entry.status):
            entry = entry.with_verdict(explain_rejection(entry.status))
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
            self.totals.add(entry, self._state.get())

    def _count_use(self, entry: Entry) -> None:
        if entry.side == "calling" and (entry.request_bytes or entry.response_bytes):
            self.usage.add(entry.key, entry.downstream, entry.at, entry.at + entry.duration_s)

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


def _mark_unused(entry: Entry, verb: str) -> Entry:
    reason = f"the caller {verb} the connection without a request"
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
