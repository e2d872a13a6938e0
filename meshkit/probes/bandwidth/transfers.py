"""Run the tests of one direction: start the receiver and the sender through exec, and read the sender's events."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base.config.units import format_rate
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Observer, Started
from meshkit.base.redaction import remember
from meshkit.clusters.programs.pod_program import Program
from meshkit.probes.bandwidth import limits, proxies
from meshkit.probes.bandwidth.pod import connections, sender, wire
from meshkit.probes.bandwidth.proxies import Container, Proxy, ProxyReader
from meshkit.probes.bandwidth.results import MESH, Evidence, Latency, Measurement
from meshkit.probes.bandwidth.settings import Settings

PROGRAM = Program("bandwidth", "meshkit.probes.bandwidth.pod.program", ("meshkit/probes/bandwidth/pod/*.py",))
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
    port: int = wire.PORT
    receiver_address: str = ""
    receiver_port: int = wire.PORT
    proxies: Sequence[Proxy] = ()


@dataclass
class Outcome:
    """The finished tests of a direction, and the error that prevented further ones."""

    measurements: Sequence[Measurement] = ()
    error: MeshkitError | None = None
    notes: list[str] = field(default_factory=list)


def get_lifetime_s(settings: Settings) -> float:
    """Return the seconds after which the programs of a direction end, whatever happens."""
    each_s = PATIENCE_S + connections.TIMEOUT_S + settings.test_s + sender.DRAIN_S
    return START_S + (len(settings.connections) + 1) * each_s


def run_tests(path: Path, settings: Settings, observe: Observer) -> Outcome:
    """Run the tests of a direction, and report their progress."""
    outcome = Outcome()
    tests = []
    try:
        with proxies.open_reader(path.proxies) as reader, _start_programs(path, settings) as events:
            for test in _read_tests(path, settings, events, reader, observe):
                tests.append(test)  # noqa: PERF402 - an error must not lose earlier tests
            if unread := reader.list_unread():
                outcome.notes.append(f"can't read the counters of {', '.join(unread)}: this needs sh and cat there")
    except MeshkitError as error:
        outcome.error = error
    outcome.measurements = limits.add_limits(tests, is_mesh=path.route == MESH)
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
        "max_in_flight": limits.MAX_IN_FLIGHT if path.route == MESH else 0,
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
    if kind == "foreign" and path.route == MESH:
        text = f"the mesh probe in {there} is from an older version of meshkit"
        return MeshkitError(text, hint="update the mesh probes: meshkit federate")
    if kind == "no_data":
        return MeshkitError(reason, hint="check whether the path drops large packets, with a probe of mechanism path")
    if kind in ("broken", "not_listening"):
        what = "a connection broke during the test" if kind == "broken" else f"can't start the receiver in {there}"
        return MeshkitError(f"{what}: {reason}", hint="run the command again")
    if path.route == MESH:
        return MeshkitError(f"can't connect through the mesh: {reason}", "find the broken layer: meshkit probe matrix")
    hint = f"allow TCP port {path.port} from {path.source} to {there} in firewalls and NetworkPolicies"
    return MeshkitError(f"can't connect to {path.host}, port {path.port}: {reason}", hint=hint)
