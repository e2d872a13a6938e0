"""Repeat a request until it fails or is often slow, and notice the pods that start, terminate or exit meanwhile.

A watch sends a few requests each second, and collects all evidence again after a problem. Failures during a rollout
last only a moment, so it sends more requests while the Service's endpoints change. It also tests whether a deleted
pod keeps serving until kube-proxy has updated its rules.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from itertools import cycle, islice

from meshkit.base.events import Note
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.concurrent_calls import call_together
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_exit
from meshkit.diagnosis.trace.plain.collect import service_backends
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.experiments import REPEAT_BYTES
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Departure, Exit, Phase, WatchLog
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Lookup, Question, Request, Task

ROUND_S = 1.0
PAUSE_S = 0.2
SHORT_PAUSE_S = 0.04
CAREFUL_PAUSE_S = 10.0
"""The pause for servers that count connections. The penalty of OpenSSH for one connection lasts a second."""
NAT_PAUSE_S = 5.0
"""The pause if each connection holds a NAT port for two minutes. A node may have only 64 ports."""
REFRESH_S = 60.0
DRAIN = timedelta(seconds=1)
"""How long a deleted pod must at least keep serving, because kube-proxy updates its rules once a second."""
DRAIN_CONNECT_S = 0.5
RECENT_DEPARTURE = timedelta(seconds=45)
"""A little more than the default grace period, at whose end a deleted pod stops at the latest."""

Results = Sequence[Attempt | Lookup]
Collect = Callable[[PlainEvidence, Results], PlainEvidence]
"""A function that collects new evidence, from the last evidence and from failures that may not happen again."""


class Watch:
    """One watch. It collects all evidence again once a minute, and after a problem."""

    def __init__(self, session: AnySession, agent: Agent, evidence: PlainEvidence) -> None:
        self._session = session
        self._clock = session.clock
        self._agent = agent
        self._evidence = evidence
        self._log = WatchLog(self._clock.now(), self._clock.now())
        self._endpoints = EndpointWatcher(session, evidence.backend)
        self._addresses = cycle(evidence.addresses)
        self._slow_from_start: set[Phase] = set()

    def run(self, collect: Collect) -> PlainEvidence:
        """Return the last evidence that shows a problem, or else the last evidence."""
        evidence = self._evidence
        if not _is_working(evidence):
            return evidence
        self._log.add([*evidence.lookups, *evidence.attempts], self._clock.now())
        # The first request can be slow once, because it fills caches.
        self._log.delays = {phase: each for phase, each in self._log.delays.items() if each.count >= MIN_SAMPLES}
        self._slow_from_start = set(self._log.delays)
        evidence.watch = self._log
        self._poll_endpoints()
        self._session.observe(Note("the path works; repeating the request until it fails (Ctrl-C stops)"))
        if evidence.risk:
            self._session.observe(Note(f"warning: connecting every {CAREFUL_PAUSE_S:g} s, although {evidence.risk}"))
        elif evidence.needs_nat_ports:
            self._session.observe(Note(f"connecting every {NAT_PAUSE_S:g} s, because each connection holds a NAT port"))
        try:
            return self._repeat(collect, self._clock.monotonic() + evidence.options.watch_s)
        except KeyboardInterrupt:
            for line in self._log.describe():
                self._session.observe(Note(line))
            raise

    def _repeat(self, collect: Collect, end: float) -> PlainEvidence:
        reported = self._evidence
        while (request := self._evidence.request) and _is_working(self._evidence):
            failures = self._await_problem(request, min(end, self._clock.monotonic() + REFRESH_S))
            is_over = self._clock.monotonic() >= end
            if is_over and not (failures or self._log.delays or self._endpoints.has_changed):
                break
            self._refresh(collect, failures)
            if diagnose(self._evidence).verdict != "healthy" or diagnose(reported).verdict == "healthy":
                reported = self._evidence
            if is_over or failures or any(each.is_frequent for each in self._log.delays.values()):
                break
        return reported

    def _refresh(self, collect: Collect, failures: Results) -> None:
        earlier = self._evidence
        now = self._clock.now()
        if failures:
            self._session.observe(Note(f"the path failed at {now:%H:%M:%S} UTC"))
            self._poll_endpoints()
        self._evidence = evidence = collect(earlier, failures)
        counted = set(map(id, failures))
        new: Results = [*evidence.lookups, *evidence.attempts]
        self._log.add([each for each in new if id(each) not in counted], self._clock.now())
        self._addresses = cycle(evidence.addresses)
        if evidence.failures:
            recent = [each.endpoint.pod for each in self._log.departures if now - each.time < RECENT_DEPARTURE]
            evidence.departed = [get_name(pod) for pod in recent if pod] or evidence.departed
            evidence.exited = evidence.exited or find_ended(self._session, earlier.backend)[1]

    def _await_problem(self, request: Request, end: float) -> Results:
        """Return the failures of the first round that has some. Also return if several rounds are slow."""
        request = replace(request, max_bytes=REPEAT_BYTES)
        slow_rounds: Counter[Phase] = Counter()
        while (left_s := end - self._clock.monotonic()) > 0:
            if self._evidence.risk:
                self._clock.sleep(min(CAREFUL_PAUSE_S, left_s))
            elif self._evidence.needs_nat_ports:
                self._clock.sleep(min(NAT_PAUSE_S, left_s))
            results, _ = call_together(partial(self._run_round, request), self._poll_endpoints)
            slow_rounds.update(self._log.add(results, self._clock.now()) - self._slow_from_start)
            if failures := [each for each in results if self._is_failure(each)]:
                return failures
            for phase, count in slow_rounds.items():
                if count >= MIN_SAMPLES:
                    self._log.delays[phase].is_frequent = True
                    return []
        return []

    def _run_round(self, request: Request) -> Results:
        """Send requests and lookups for a second. A slow application gets fewer requests."""
        evidence = self._evidence
        fastest_s = min(each.wait_s for each in evidence.attempts)
        pause_s = min(max(SHORT_PAUSE_S if self._endpoints.is_changing else PAUSE_S, fastest_s), ROUND_S)
        count = 1 if evidence.risk or evidence.needs_nat_ports else round(ROUND_S / pause_s)
        addresses = [request.address] * count if request.is_proxied else islice(self._addresses, count)
        departures = self._list_untested()
        plan: list[tuple[Task, float]] = [(_aim_at(request, each), 0) for each in departures]
        for address in addresses:
            if evidence.lookups and not request.is_proxied:
                plan.append((Question(evidence.target.host), 0))
            plan.append((replace(request, address=address), pause_s))
        results = self._agent.run([task for task, _ in plan], [pause for _, pause in plan])
        for departure in departures:
            departure.kept_serving = results.pop(0).ok
        if resolved := [each.addresses for each in results if isinstance(each, Lookup) and each.addresses]:
            self._addresses = cycle(resolved[-1])
        return results

    def _list_untested(self) -> list[Departure]:
        """Return the deleted pods that should still serve, if the source can reach pods directly."""
        evidence = self._evidence
        if not evidence.direct or evidence.route or evidence.risk:
            return []
        now = self._clock.now()
        return [each for each in self._log.departures if each.kept_serving is None and now - each.time >= DRAIN]

    def _poll_endpoints(self) -> None:
        was_changing = self._endpoints.is_changing
        for endpoint in self._endpoints.poll():
            self._log.add_departure(Departure(endpoint, self._clock.now()))
        if self._endpoints.is_changing and not was_changing and not self._evidence.risk:
            self._session.observe(Note("the endpoints are changing; sending more requests"))

    def _is_failure(self, result: Attempt | Lookup) -> bool:
        """Return whether a result is an error, or a new rejection. The watch itself can exceed a rate limit."""
        if isinstance(result, Lookup):
            return bool(result.error)
        known = {HTTPStatus.TOO_MANY_REQUESTS, *(each.status for each in self._evidence.attempts)}
        return not result.ok or (result.status >= HTTPStatus.BAD_REQUEST and result.status not in known)


def _is_working(evidence: PlainEvidence) -> bool:
    return bool(evidence.request) and not evidence.failures and diagnose(evidence).verdict in ("healthy", "degraded")


def _aim_at(request: Request, departure: Departure) -> Request:
    endpoint = departure.endpoint
    return replace(request, address=endpoint.address, port=endpoint.port, connect_timeout_s=DRAIN_CONNECT_S)


SETTLING_S = 15.0
STARTING_S = 120.0
"""How long a change lasts while an endpoint is not ready. A rollout deletes an old pod when a new one is ready."""


class EndpointWatcher:
    """Reads a Service's EndpointSlices at each poll, and its pods only after a change."""

    def __init__(self, session: AnySession, backend: Backend | None) -> None:
        self.has_changed = False
        self._session = session
        self._backend = backend if backend and backend.service and backend.endpoints is not None else None
        self._slices: Sequence[Manifest] | None = None
        self._changing_until = float("-inf")

    @property
    def is_changing(self) -> bool:
        """Whether the endpoints changed recently."""
        return self._session.clock.monotonic() < self._changing_until

    def poll(self) -> list[Endpoint]:
        """Return the endpoints that were ready at the last poll, and whose pods are now deleted."""
        if not (before := self._backend):
            return []
        objects = Objects(self._session.kube[before.context], before.namespace, {})
        slices = service_backends.list_slices(objects, before.service)
        if slices is None or slices == self._slices:
            return []
        self._slices = slices
        self._backend = after = service_backends.read_backend(
            objects, before.service, before.entrance, before.port, before.transport
        )
        endpoints = set(after.endpoints or ())
        if endpoints != set(before.endpoints or ()):
            self.has_changed = True
            duration_s = SETTLING_S if all(each.is_ready for each in endpoints) else STARTING_S
            self._changing_until = self._session.clock.monotonic() + duration_s
        if after.pods is None:
            return []
        deleted = _index_staying(before.pods or ()).keys() - _index_staying(after.pods).keys()
        return [each for each in before.ready if each.pod and each.pod["metadata"]["uid"] in deleted]


def find_ended(session: AnySession, backend: Backend | None) -> tuple[list[str], dict[str, Exit]]:
    """Return the pods of an earlier snapshot that are now terminating or gone, and the exits in the others."""
    if not backend or not backend.spec.get("selector"):
        return [], {}
    objects = Objects(session.kube[backend.context], backend.namespace, {})
    if (pods := objects.list_pods(backend.namespace, backend.spec["selector"])) is None:
        return [], {}
    staying = _index_staying(pods)
    departed = []
    exited = {}
    for before, port in [(each.pod, each.port) for each in backend.ready if each.pod]:
        if not (after := staying.get(before["metadata"]["uid"])):
            departed.append(get_name(before))
        elif how := find_exit(before, after, port):
            exited[get_name(before)] = how
    return departed, exited


def _index_staying(pods: Sequence[Manifest]) -> dict[str, Manifest]:
    return {pod["metadata"]["uid"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}
