"""Run the bandwidth tests of one direction.

meshkit starts the receiver and the sender through exec, and reads the sender's events. Meanwhile it reads the
kernel's counters in the containers of the Envoys on the path. In a mesh, the sender's own connection ends at its
sidecar, so only the mesh gateway's kernel sees the loss between the clusters. Reading needs ``sh`` and ``cat`` in the
container, which distroless images lack.
"""

from __future__ import annotations

import json
import secrets
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base.config.units import format_rate
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Observer, Started
from meshkit.base.redaction import remember
from meshkit.clusters.backends.client_protocols import Execution, Kube
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.programs.pod_program import Program
from meshkit.probes.bandwidth import bandwidth_report
from meshkit.probes.bandwidth.bandwidth_report import MESH, Evidence, Latency, Measurement
from meshkit.probes.bandwidth.bandwidth_settings import Settings
from meshkit.probes.bandwidth.pod import transfer_sender, transfer_sockets

COUNTERS_TIMEOUT_S = 10.0
MIN_PERIOD_S = 0.2
"""Shortest usable time between two snapshots. The uptime has steps of 10 ms."""

END = "end"
COUNTERS_SCRIPT = f"""\
while read -r _; do
  cat /proc/uptime /proc/net/snmp /proc/net/netstat
  for file in /proc/[0-9]*/task/*/schedstat; do read -r line < "$file" && echo "thread $file $line"; done 2> /dev/null
  echo {END}
done
"""
"""Prints the counters for each line on stdin, and ends with stdin."""


@dataclass(frozen=True)
class Container:
    """A container in a pod."""

    kube: Kube
    namespace: str
    pod: str
    name: str


@dataclass(frozen=True)
class Proxy:
    """An Envoy. ``is_exit`` means that it sends the data to the other cluster."""

    title: str
    container: Container
    is_exit: bool = False


@dataclass(frozen=True)
class Counters:
    """The uptime, the busy seconds of each thread, and the pod's original and retransmitted data segments."""

    at: float
    busy_s: Mapping[str, float]
    segments: int
    retransmitted: int


def parse_counters(lines: Sequence[str]) -> Counters | None:
    """Return the counters in the script's output, or None if some are missing."""
    rows = [line.split() for line in lines if line.strip()]
    try:
        busy_s = {row[1]: (int(row[2]) + int(row[3])) / 1e9 for row in rows if row[0] == "thread"}
        values: dict[str, str] = {}
        for group in ("Tcp:", "TcpExt:"):
            names, numbers = (row for row in rows if row[0] == group)
            values |= zip(names, numbers, strict=True)
        found = Counters(float(rows[0][0]), busy_s, int(values["TCPOrigDataSent"]), int(values["RetransSegs"]))
    except (ValueError, LookupError):
        return None
    return found if busy_s else None


class ProxyReader:
    """Takes snapshots of the proxies' counters. A proxy that can't be read is left out."""

    def __init__(self, proxies: Sequence[Proxy], executions: Mapping[int, Execution]) -> None:
        self._proxies = proxies
        self._executions = dict(executions)

    def take_snapshot(self) -> None:
        """Let all proxies print their counters, without waiting for them."""
        for execution in self._executions.values():
            with suppress(MeshkitError):  # reading fails too
                execution.send(b"\n")

    def add_evidence(self, evidence: Evidence) -> Evidence:
        """Return the evidence with the differences between the last two snapshots."""
        calls = {number: partial(_read_pair, execution) for number, execution in self._executions.items()}
        read, _ = call_all(calls, 2 * COUNTERS_TIMEOUT_S)
        self._executions = {number: self._executions[number] for number in read}
        busy: dict[str, float] = {}
        exits = []
        for number, (first, last) in read.items():
            if last.at - first.at < MIN_PERIOD_S:
                continue
            proxy = self._proxies[number]
            busiest_s = max(busy_s - first.busy_s.get(name, busy_s) for name, busy_s in last.busy_s.items())
            busy[proxy.title] = busiest_s / (last.at - first.at)
            if proxy.is_exit:
                exits.append((last.segments - first.segments, last.retransmitted - first.retransmitted))
        sent = sum(map(sum, exits))
        has_all_exits = len(exits) == sum(proxy.is_exit for proxy in self._proxies)
        return replace(
            evidence,
            retransmitted=sum(again for _, again in exits) / sent if sent and has_all_exits else None,
            proxies_busy=busy,
            has_unread_proxies=len(busy) < len(self._proxies),
        )

    def list_unread(self) -> list[str]:
        """Return the titles of the proxies that can't be read."""
        return [proxy.title for number, proxy in enumerate(self._proxies) if number not in self._executions]


@contextmanager
def open_proxy_reader(proxies: Sequence[Proxy]) -> Iterator[ProxyReader]:
    """Start the script in all proxies' containers, and end it afterwards."""
    turn = threading.Lock()
    with ExitStack() as opened:

        def start(at: Container) -> Execution:
            with ExitStack() as own:
                execution = own.enter_context(
                    at.kube.exec(at.pod, at.namespace, at.name, ["sh", "-c", COUNTERS_SCRIPT])
                )
                execution.send(b"\n\n")
                _read_pair(execution)  # so the script runs before the first test
                with turn:
                    opened.push(own.pop_all())
            return execution

        executions, _ = call_all({number: partial(start, each.container) for number, each in enumerate(proxies)})
        yield ProxyReader(proxies, executions)


def _read_pair(execution: Execution) -> tuple[Counters, Counters]:
    """Return the next two snapshots, or raise MeshkitError."""
    snapshots: list[Counters] = []
    lines: list[str] = []
    for line in execution.lines(time.monotonic() + COUNTERS_TIMEOUT_S, lambda: False):
        if line != END.encode():
            lines.append(line.decode(errors="replace"))
            continue
        counters = parse_counters(lines)
        if counters is None:
            break
        if snapshots:
            return snapshots[0], counters
        snapshots.append(counters)
        lines = []
    raise MeshkitError("the proxy's counters are unavailable")


PROGRAM = Program("bandwidth", "meshkit.probes.bandwidth.pod.transfer_program", ("meshkit/probes/bandwidth/pod/*.py",))
PATIENCE_S = 20.0
"""Seconds for which the sender tries to connect. A new intention must first reach the destination's sidecar."""

START_S = 30.0
PROXY_GAP_S = 0.005
PROXY_SHARE = 0.5
"""If TCP's round trip is below this share of the pings', and shorter by ``PROXY_GAP_S``, TCP ends at a proxy."""

Event = dict[str, Any]


@dataclass(frozen=True)
class Path:
    """The way from a sender to a receiver. ``host`` and ``port`` are the address to which the sender connects."""

    source: str
    destination: str
    route: str
    sender: Container
    receiver: Container
    host: str
    port: int = transfer_sockets.PORT
    receiver_address: str = ""
    receiver_port: int = transfer_sockets.PORT
    proxies: Sequence[Proxy] = ()


@dataclass
class Outcome:
    """The finished tests of a direction, and the error that prevented further ones."""

    measurements: Sequence[Measurement] = ()
    error: MeshkitError | None = None
    notes: list[str] = field(default_factory=list)


def get_lifetime_s(settings: Settings) -> float:
    """Return the seconds after which the programs of a direction end, whatever happens."""
    each_s = PATIENCE_S + transfer_sender.CONNECT_TIMEOUT_S + settings.test_s + transfer_sender.DRAIN_S
    return START_S + (len(settings.connections) + 1) * each_s


def run_tests(path: Path, settings: Settings, observe: Observer) -> Outcome:
    """Run the tests of a direction, and report their progress."""
    outcome = Outcome()
    tests = []
    try:
        with open_proxy_reader(path.proxies) as reader, _start_programs(path, settings) as events:
            for test in _read_tests(path, settings, events, reader, observe):
                tests.append(test)  # noqa: PERF402 - an error must not lose earlier tests
            if unread := reader.list_unread():
                outcome.notes.append(f"can't read the counters of {', '.join(unread)}: this needs sh and cat there")
    except MeshkitError as error:
        outcome.error = error
    outcome.measurements = bandwidth_report.add_limits(tests, is_mesh=path.route == MESH)
    return outcome


@contextmanager
def _start_programs(path: Path, settings: Settings) -> Iterator[Iterator[Event]]:
    """Yield the sender's events."""
    keys = {"sender_secret": secrets.token_hex(16), "receiver_secret": secrets.token_hex(16)}
    remember(*keys.values())
    lifetime_s = get_lifetime_s(settings)
    receiving = {
        "address": path.receiver_address,
        "port": path.receiver_port,
        "max_bytes": settings.test_bytes * len(settings.connections),
        "lifetime_s": lifetime_s,
    }
    sending = {
        "target": {"host": path.host, "port": path.port, "patience_s": PATIENCE_S, **keys},
        "connections": settings.connections,
        "seconds": settings.test_s,
        "max_bytes": settings.test_bytes,
        "max_in_flight": bandwidth_report.MAX_IN_FLIGHT if path.route == MESH else 0,
        "lifetime_s": lifetime_s,
    }
    with _execute(path, path.receiver, "receive", receiving | keys) as listening:
        next(listening)
        with _execute(path, path.sender, "send", sending) as events:
            yield events


@contextmanager
def _execute(path: Path, at: Container, role: str, request: dict[str, Any]) -> Iterator[Iterator[Event]]:
    """Start the program, and yield its events. Reading raises MeshkitError if the program fails or has ended."""
    with PROGRAM.execute(at.kube, role, pod=at.pod, namespace=at.namespace, container=at.name) as execution:
        execution.send(json.dumps(request).encode() + b"\n")

        def read() -> Iterator[Event]:
            for line in execution.lines(time.monotonic() + request["lifetime_s"], lambda: False):
                event = json.loads(line)
                if event["event"] == "error":
                    raise _create_error(path, event["kind"], event["text"])
                yield event
            raise MeshkitError(f"the program in pod {at.pod} ended early", hint="run the command again")

        yield read()


def _read_tests(
    path: Path, settings: Settings, events: Iterator[Event], reader: ProxyReader, observe: Observer
) -> Iterator[Measurement]:
    scope = f"{path.source} to {path.destination}"
    observe(Started("idle latency", scope))
    began = time.monotonic()
    idle = Latency(tuple(next(events)["rtts"]))
    text = f"round trip of {idle.median_s * 1e3:.1f} ms" if idle.median_s else ""
    observe(Finished("idle latency", time.monotonic() - began, scope, text=text))
    for count in settings.connections:
        task = f"{count} connection{'s' if count > 1 else ''}"
        observe(Started(task, scope, expected_s=settings.test_s))
        began = time.monotonic()
        while (event := next(events))["event"] != "result":
            reader.take_snapshot()  # after the warm-up, and at the end of the load
        test = _create_measurement(path, idle, event)
        if path.proxies:
            test = replace(test, evidence=reader.add_evidence(test.evidence))
        text = "" if test.bits_per_second is None else format_rate(test.bits_per_second)
        observe(Finished(task, time.monotonic() - began, scope, text=text))
        yield test


def _create_measurement(path: Path, idle: Latency, result: Event) -> Measurement:
    measured_s = result["measured_s"]
    return Measurement(
        source=path.source,
        destination=path.destination,
        connections=result["connections"],
        bits_per_second=8 * result["arrived_bytes"] / measured_s if measured_s else None,
        measured_s=measured_s,
        sent_bytes=result["sent_bytes"],
        is_capped=result["is_capped"],
        idle=idle,
        loaded=Latency(tuple(result["rtts"])),
        evidence=_create_evidence(path, idle, result),
    )


def _create_evidence(path: Path, idle: Latency, result: Event) -> Evidence:
    """Return the programs' evidence. Leave out TCP's counters if they are about the connection to a proxy."""
    evidence = Evidence(sender_busy=result["sender_busy"], receiver_busy=result["receiver_busy"])
    if path.route == MESH:
        return evidence
    tcp = result["tcp"]
    shortest_s = idle.get_quantile(0) or 0.0
    if result["path"]["min_rtt_s"] < min(PROXY_SHARE * shortest_s, shortest_s - PROXY_GAP_S):
        return replace(evidence, has_unread_proxies=True)
    if not tcp["segments"] or not tcp["busy_us"]:
        return evidence
    return replace(
        evidence,
        retransmitted=tcp["retransmitted"] / tcp["segments"],
        receive_window_limited=tcp["receive_window_us"] / tcp["busy_us"],
        send_buffer_limited=tcp["send_buffer_us"] / tcp["busy_us"],
        starved=result["starved"],
        congestion_control=result["path"]["congestion_control"],
    )


def _create_error(path: Path, kind: str, reason: str) -> MeshkitError:
    there = path.destination
    if kind == "in_use":
        return MeshkitError(f"another bandwidth measurement is sending to {there}", hint="wait until it has ended")
    if kind == "no_data":
        return MeshkitError(reason, hint="check whether the path drops large packets, with a probe of mechanism path")
    if kind in ("broken", "not_listening"):
        what = "a connection broke during the test" if kind == "broken" else f"can't start the receiver in {there}"
        return MeshkitError(f"{what}: {reason}", hint="run the command again")
    if path.route == MESH:
        return MeshkitError(f"can't connect through the mesh: {reason}", "find the broken layer: meshkit probe matrix")
    hint = f"allow TCP port {path.port} from {path.source} to {there} in firewalls and NetworkPolicies"
    return MeshkitError(f"can't connect to {path.host}, port {path.port}: {reason}", hint=hint)
