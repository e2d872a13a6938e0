"""Run probes from all sources at the same time, and create the report.

A ``PreparedRun`` has running agents, and a ``ProbePlan`` with the probes of each source. It works the same way with and
without a mesh. meshkit runs a command in the source's agent through exec, or the agent's program on this machine. Both
read a request from stdin and write one result per line to stdout. So runs need no open port, and process lists show no
secrets.

A source that fails counts as missing, and the others continue. After Ctrl-C, ``RunInterrupted`` carries the results
so far. The report compares each series with its expectations, and the results of all agents with each other.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import IO, Any

from meshkit.base.errors import DeadlineError, LostConnectionError, MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.clusters.session import AnySession
from meshkit.probes import probe_report
from meshkit.probes.control import agent_reader, run_warnings
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.control.probe_credentials import Credentials
from meshkit.probes.engine import MAX_PAUSE_S
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.pod.prober import RunInput
from meshkit.probes.probe import Probe, group_expectations, list_references
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import LOCAL
from meshkit.probes.sample import Series
from meshkit.probes.target_json import find_references

IDENTITY = "/identity"
GRACE_S = 15.0
"""Additional time in seconds to start the agent's program and to transfer requests and results."""

WINDOW_S = 1.0

RESUMED = "lost the connection to the probe agent; the probes continue, and their results have a gap"
INTERRUPTED = "the run was interrupted, so these are only the results so far"

OnWindows = Callable[[Sequence[Summary]], None]
GetIdentity = Callable[[str, str], Mapping[str, str]]
"""A function that returns ``cert``, ``key`` and ``roots`` for a source and the name of an identity."""


class RunInterrupted(KeyboardInterrupt):
    """Ctrl-C during a run, with the results so far. ``PreparedRun.run`` adds the report if there are any."""

    def __init__(self, windows: Sequence[Summary], missing: Mapping[str, str]) -> None:
        super().__init__()
        self.windows = windows
        self.missing = missing
        self.report: ProbeReport | None = None


@dataclass(frozen=True)
class ProbePlan:
    """The probes by source. ``identities`` maps each source to the names of the client certificates that it needs.

    ``entries`` maps probe IDs to the name of their specification. ``floors`` are minimum possible round-trip times.
    """

    probes: Mapping[str, tuple[Probe, ...]]
    identities: Mapping[str, frozenset[str]] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    entries: Mapping[str, str] = field(default_factory=dict)
    floors: Mapping[tuple[str, str], float] = field(default_factory=dict)
    pods: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    """The agents' pods by source (default: the installed mesh probes)."""
    credentials: Credentials = field(default_factory=Credentials, kw_only=True, compare=False)


@dataclass(frozen=True)
class RunLength:
    """The length of a run: the number of probes of each series, or the duration.

    Without a number and a duration, the run ends when it is stopped. ``grace_s`` is the additional time after which a
    source counts as missing (default: ``GRACE_S``). Without ``may_repeat``, a server that counts connections gets
    only one probe.
    """

    count: int | None = None
    for_s: float | None = None
    window_s: float = WINDOW_S
    grace_s: float | None = None
    may_repeat: bool = True

    def get_timeout_s(self, probes: Sequence[Probe]) -> float:
        """Return the maximum duration of a source's probes in seconds, or infinity for a run without a limit."""
        last = max((probe.longest_s for probe in probes), default=0.0)
        last += GRACE_S if self.grace_s is None else self.grace_s
        if self.for_s is not None:
            return self.for_s + last
        if self.count is not None:
            interval_s = max((probe.interval_s for probe in probes), default=0.0)
            handshakes_s = MAX_PAUSE_S * sum(probe.uses_tls for probe in probes)
            return self.count * max(interval_s, handshakes_s) + last
        return float("inf")


Allow = Callable[[RunLength, list[str]], AbstractContextManager[None]]
"""A function that opens the probes' network path for the length of a run. It adds its problems to a list of notes."""


@dataclass(frozen=True)
class PreparedRun:
    """Agents that are ready to probe. ``missing`` contains the reason for each cluster without an agent."""

    session: AnySession
    plan: ProbePlan
    missing: Mapping[str, str] = field(default_factory=dict)
    federation: str = ""
    get_identity: GetIdentity = lambda *_: {}
    allow: Allow = lambda *_: nullcontext()

    def run(self, length: RunLength, *, on_windows: OnWindows = lambda _: None) -> ProbeReport:
        """Send the probes, and return the report. ``on_windows`` receives new results from one thread at a time."""
        began = time.time()
        notes = list(self.plan.notes)
        try:
            with self.allow(length, notes):
                windows, lost = collect_windows(
                    self.session, self.plan, length, on_windows=on_windows, get_identity=self.get_identity
                )
        except RunInterrupted as interrupt:
            if interrupt.windows:
                interrupt.report = self._report(interrupt.windows, interrupt.missing, began, (INTERRUPTED, *notes))
            raise
        return self._report(windows, lost, began, notes)

    def _report(
        self, windows: Sequence[Summary], lost: Mapping[str, str], began: float, notes: Sequence[str]
    ) -> ProbeReport:
        return create_report(
            self.federation,
            windows,
            get_expectations(self.plan),
            began=began,
            missing={**self.missing, **lost},
            floors=self.plan.floors,
            notes=notes,
        )


@dataclass(frozen=True)
class _Part:
    """The probes that one start of the agent's program runs."""

    probes: Sequence[Probe]
    length: RunLength

    def subtract(self, windows: Sequence[Summary]) -> _Part | None:
        """Return what is left after these results, or None. No series gets more probes than the count."""
        if self.length.for_s is not None:
            measured_s = max(each.begin + each.width_s for each in windows) - min(each.begin for each in windows)
            left_s = self.length.for_s - measured_s
            return _Part(self.probes, replace(self.length, for_s=left_s)) if left_s > 0 else None
        if self.length.count is None:
            return self
        sent: Counter[Series] = Counter()
        for each in windows:
            sent[each.series] += each.sent
        probes = [probe for probe in self.probes if sent[probe.series] < self.length.count]
        if not probes:
            return None
        left = self.length.count - max(sent[probe.series] for probe in probes)
        return _Part(probes, replace(self.length, count=left))


@dataclass
class _Run:
    """The state of a run, which the threads of all sources share."""

    session: AnySession
    plan: ProbePlan
    length: RunLength
    on_windows: OnWindows
    get_identity: GetIdentity
    windows: list[Summary] = field(default_factory=list)
    missing: dict[str, str] = field(default_factory=dict)
    stop: threading.Event = field(default_factory=threading.Event)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def check_source(self, source: str) -> None:
        """Raise UsageError if a source lacks a secret. ``run_source`` reports an unreachable source."""
        probes = self.plan.probes[source]
        with suppress(UnreachableError):
            for probe in probes:
                self.plan.credentials.check(self.session, source, dict(find_references(probe.target)))

    def run_source(self, source: str) -> None:
        """Run the probes of a source. If the source fails, store the reason."""
        try:
            self._read_source(source)
        except MeshkitError as error:
            with self.lock:
                if not self.stop.is_set():  # stopping a source makes it fail
                    self.missing[source] = error.text
        except BaseException:
            self.stop.set()
            raise

    def _read_source(self, source: str) -> None:
        """Run a source's probes. After a lost connection, start the rest of them."""
        part: _Part | None = _Part(self.plan.probes[source], self.length)
        while part:
            part = repeat(partial(self._read_part, source, part))

    def _read_part(self, source: str, part: _Part) -> _Part | None:
        """Run probes, and return what is left if the connection is lost after some results."""
        secrets = self.plan.credentials.follow(self.session, source, list_references(part.probes))
        request = RunInput(self._create_request(source, part), secrets)
        until = time.monotonic() + part.length.get_timeout_s(part.probes)
        received: list[Summary] = []
        ended = False
        try:
            for line in self._send(source, request, until):
                ended = self._add_line(source, line, received) or ended
        except LostConnectionError:
            if not received:
                raise
            rest = None if ended else part.subtract(received)
            if rest:
                self.session.observe(Note(RESUMED, source))
            return rest
        if not ended and not self.stop.is_set():
            raise UnreachableError("the probe agent ended before the run was complete", scope=source)
        return None

    def _send(self, source: str, request: RunInput, until: float) -> Iterator[bytes]:
        if source == LOCAL:
            return run_locally(request, until, self.stop.is_set)
        cluster = self.session.get_cluster(source)
        name = self.plan.pods.get(source) or agent_reader.find_agent_pod(self.session, cluster)
        pod = Ref("Pod", name, cluster.namespace)
        return run_in_pod(self.session.kube[source], pod, request, until, self.stop.is_set)

    def _create_request(self, source: str, part: _Part) -> dict[str, Any]:
        request: dict[str, Any] = {
            "probes": [probe.as_json() for probe in part.probes],
            "count": part.length.count,
            "for_s": part.length.for_s,
            "window_s": self.length.window_s,
        }
        if not self.length.may_repeat:
            request["may_repeat"] = False
        if source != LOCAL:
            names = sorted(self.plan.identities.get(source, ()))
            request["identity_directory"] = IDENTITY
            request["identities"] = {name: self.get_identity(source, name) for name in names}
        return request

    def _add_line(self, source: str, line: bytes, received: list[Summary]) -> bool:
        """Add the results in a line of the agent's output, also to ``received``. Return True for the last line."""
        try:
            answer = json.loads(line)
            ended = "end" in answer
            windows = [Summary.from_json(wire) for wire in answer.get("windows", ())]
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise MeshkitError("can't parse the output of the probe agent", scope=source) from error
        if "error" in answer:
            raise MeshkitError(str(answer["error"]), scope=source)
        received += windows
        if windows:
            with self.lock:
                self.windows.extend(windows)
                self.on_windows(windows)
        return ended


def collect_windows(
    session: AnySession,
    plan: ProbePlan,
    length: RunLength,
    *,
    on_windows: OnWindows = lambda _: None,
    get_identity: GetIdentity = lambda *_: {},
) -> tuple[Sequence[Summary], Mapping[str, str]]:
    """Run probes. Return the results, and why sources are missing. After Ctrl-C, raise RunInterrupted."""
    run_warnings.check_local_mechanisms(plan.probes.get(LOCAL, ()))
    run = _Run(session, plan, length, on_windows, get_identity)
    call_each(run.check_source, plan.probes)
    # All sources must measure at the same time, and a run can be endless.
    calls = {source: partial(run.run_source, source) for source in plan.probes}
    try:
        call_all(calls, cancel=run.stop.set, limit=len(calls))
    except KeyboardInterrupt as interrupt:
        raise RunInterrupted(tuple(run.windows), dict(run.missing)) from interrupt
    return run.windows, run.missing


def get_expectations(plan: ProbePlan) -> dict[Series, tuple[str, ...]]:
    """Return the expected results of each series."""
    return group_expectations(probe for probes in plan.probes.values() for probe in probes)


COMMAND = ("python3", "-X", "pycache_prefix=/tmp/python", AGENT.path, "run")
"""Python's image has no compiled modules. Compiling them takes over half of the time until the first probe."""


def run_in_pod(
    kube: Kube, pod: Ref, request: RunInput, until: float, is_stopped: Callable[[], bool]
) -> Iterator[bytes]:
    """Run the requested probes in an agent's pod, and yield the output lines."""
    with kube.exec(pod.name, pod.namespace, AGENT_CONTAINER, COMMAND) as execution:
        execution.send(request.create_first_line())
        for line in execution.lines(until, is_stopped):
            yield line
            with suppress(MeshkitError):  # the program has ended, or reading reports the lost connection
                request.send_update(execution.send)


def run_locally(request: RunInput, until: float, is_stopped: Callable[[], bool]) -> Iterator[bytes]:
    """Run the requested probes on this machine with the agent's program, and yield the output lines."""
    argv = [sys.executable, "-m", "meshkit.probes.pod", "run"]
    # In its own session, the child gets no Ctrl-C from the terminal, which would look like a crash.
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as child:
        watch = threading.Thread(target=_stop_in_time, args=(child, until, is_stopped), daemon=True)
        watch.start()
        if child.stdin and child.stdout:
            _write(child.stdin, request.create_first_line())
            for line in child.stdout:
                yield line
                request.send_update(partial(_write, child.stdin))
            with suppress(BrokenPipeError):
                child.stdin.close()
    if time.monotonic() > until:
        raise DeadlineError("the probes did not end in time", scope=LOCAL)


def _write(pipe: IO[bytes], line: bytes) -> None:
    with suppress(BrokenPipeError):  # the program ended early, and its output contains the reason
        pipe.write(line)
        pipe.flush()


def _stop_in_time(child: subprocess.Popen[bytes], until: float, is_stopped: Callable[[], bool]) -> None:
    while child.poll() is None:
        if is_stopped() or time.monotonic() > until:
            child.terminate()
            return
        with suppress(subprocess.TimeoutExpired):
            child.wait(0.25)


NOT_PERMITTED = "not_permitted"


def create_report(  # noqa: PLR0913 - the parts of a report
    federation: str,
    windows: Sequence[Summary],
    expected: Mapping[Series, Sequence[str]],
    *,
    began: float,
    missing: Mapping[str, str],
    floors: Mapping[tuple[str, str], float],
    notes: Sequence[str] = (),
) -> ProbeReport:
    """Return a report that compares each series with its expected results, and all agents' results with each other."""
    summaries = merge_summaries(windows)
    verdicts: list[expect.Verdict] = []
    for series, texts in expected.items():
        if series.source in missing:
            continue
        summary = summaries.get(series, Summary(series, began, 0.0))
        for text in texts:
            verdicts += expect.evaluate(summary, expect.parse(text))
    unhealthy = probe_report.find_unhealthy_agents(summaries.values())
    accuracy = run_warnings.describe_accuracy({series.source for series in summaries})
    return ProbeReport(
        federation,
        began,
        ended=time.time(),
        windows=tuple(windows),
        verdicts=tuple(verdicts),
        target_statuses=probe_report.evaluate_targets(summaries.values(), unhealthy),
        unhealthy=unhealthy,
        missing=dict(missing),
        floors=dict(floors),
        notes=(*notes, *accuracy, *_explain_permissions(summaries.values(), federation), *_explain_udp(summaries)),
    )


def _explain_udp(summaries: Mapping[Series, Summary]) -> Iterator[str]:
    if any(key.probe == "udp" and each.is_down and "timeout_reply" in each.reasons for key, each in summaries.items()):
        yield "udp probes need an echo service. Other UDP servers don't reply, even if the packets arrive"


def _explain_permissions(summaries: Iterable[Summary], federation: str) -> Iterator[str]:
    """Yield a note for each source that is not permitted to send some probes.

    The note describes how to fix the problem.
    """
    in_cluster = (
        "set probe.agent.netRaw: true for this datacenter in mesh.yaml, then run meshkit federate -f mesh.yaml"
        if federation
        else "use a namespace whose policies allow the capability NET_RAW, or probe with tcp"
    )
    for source in sorted({summary.series.source for summary in summaries if NOT_PERMITTED in summary.reasons}):
        name, fix = ("this machine", "run meshkit as root") if source == LOCAL else (source, in_cluster)
        yield f"{name} has no permission to send raw packets: {fix}"
