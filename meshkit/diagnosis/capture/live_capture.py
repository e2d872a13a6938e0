"""Capture packets at all gateways of a datacenter at the same time.

A ``Tap`` runs the capture program in one pod, and sends it heartbeats, without which the program ends by itself. All
taps pass their packets to one session. A pod's error ends only its own tap, and keeps the packets that have arrived.

``run`` and ``read`` are the entry points for a live capture and for a file. Both also write the pcap file.
"""

from __future__ import annotations

import errno
import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Started
from meshkit.base.process.threads import Pool
from meshkit.clusters.backends.client_protocols import Execution, Kube
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.capture import capture_container
from meshkit.diagnosis.capture.capture_container import CaptureTarget
from meshkit.diagnosis.capture.capture_session import NO_LOSSES, CaptureSession, Losses, Result, read_file
from meshkit.diagnosis.capture.pcap_files import CaptureWriter
from meshkit.diagnosis.capture.pod import captured_packets
from meshkit.diagnosis.capture.pod.captured_packets import Packet
from meshkit.mesh.federation.context import Context

POLL_S = 0.5
GRACE_S = 60.0
"""Seconds for starting the capture programs and receiving their last packets, in addition to the requested duration."""

MAX_DURATION_S = 86_400.0
OnUpdate = Callable[[Result, float], None]

HEARTBEAT_S = 5.0
STOP_TIMEOUT_S = 10.0
"""Seconds for the capture program to send its remaining packets after the request to stop."""


@dataclass
class Capture:
    """A capture at several pods. ``failures`` are the pods' errors. Packets that arrived before an error are kept."""

    context: Context
    place: CaptureTarget
    session: CaptureSession
    failures: list[MeshkitError] = field(default_factory=list)
    _stop: threading.Event = field(default_factory=threading.Event)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _taps: list[Tap] = field(default_factory=list)

    def run(self, for_s: float | None, show: OnUpdate) -> Result:
        """Capture packets for ``for_s`` seconds or until Ctrl-C. Pass the current result to ``show`` twice a second."""
        self._taps = self._start()
        longest_s = MAX_DURATION_S if for_s is None else for_s + GRACE_S
        with Pool(len(self._taps)) as pool:
            running = [pool.submit(self._run_tap, tap, longest_s) for tap in self._taps]
            try:
                self._wait(running, for_s, show)
            except KeyboardInterrupt:
                pass  # Ctrl-C ends a capture normally
            finally:
                self._stop.set()
        return self.result()

    def result(self) -> Result:
        """Return the result of the capture up to now."""
        with self._lock:
            by_tap = [tap.losses for tap in self._taps]
            losses = Losses(kernel=sum(each.kernel for each in by_tap), buffer=sum(each.buffer for each in by_tap))
            return self.session.result(losses, [error.message for error in self.failures], self.place.names)

    def _start(self) -> list[Tap]:
        """Start a container in each pod at the same time."""
        dc = self.place.datacenter
        began = time.monotonic()
        self.context.observe(Started(capture_container.TASK, dc.name))
        names = call_each(
            lambda pod: capture_container.ensure_container(self.context, self.place, pod), self.place.pods
        )
        ports = ", ".join(str(port) for port in sorted(self.place.ports))
        text = f"{len(names)} gateway pod{'s' if len(names) > 1 else ''}, ports {ports}"
        self.context.observe(Finished(capture_container.TASK, time.monotonic() - began, dc.name, text=text))
        kube = self.context.kube[dc.name]
        return [
            Tap(kube, pod, dc.namespace, name, self._stop) for pod, name in zip(self.place.pods, names, strict=True)
        ]

    def _run_tap(self, tap: Tap, longest_s: float) -> None:
        try:
            tap.run(self.place.ports, longest_s, self._take)
        except MeshkitError as error:
            if not self._stop.is_set():
                self.failures.append(error)
        except BaseException:
            self._stop.set()  # the pool raises the bug after all taps have ended
            raise

    def _take(self, packet: Packet, pod: str) -> None:
        """Store a packet. If the capture is full or the file can't be written, stop all captures."""
        try:
            with self._lock:
                self.session.take(packet, pod)
                if self.session.is_full:
                    self._stop.set()
        except MeshkitError as error:
            self.failures.append(error)
            self._stop.set()
            raise

    def _wait(self, running: list[Future[None]], for_s: float | None, show: OnUpdate) -> None:
        """Wait until the capture ends. Its duration begins when each capture program has started or failed."""
        began = None
        while not self._stop.is_set() and wait(running, POLL_S).not_done:
            now = time.monotonic()
            started = all(tap.running.is_set() or one.done() for tap, one in zip(self._taps, running, strict=True))
            if began is None and started:
                began = now
            lasted = 0.0 if began is None else now - began
            show(self.result(), lasted)
            if for_s is not None and lasted >= for_s:
                return


@dataclass
class Tap:
    """The capture in one pod.

    ``running`` is set when the capture starts. Set ``stop`` to end the capture. ``losses`` are dropped packets.
    """

    kube: Kube
    pod: str
    namespace: str
    container: str
    stop: threading.Event
    running: threading.Event = field(default_factory=threading.Event)
    losses: Losses = NO_LOSSES

    def run(self, ports: frozenset[int], longest_s: float, take: Callable[[Packet, str], None]) -> None:
        """Capture packets and pass them to ``take``. Raise MeshkitError if the capture program ends too early."""
        options = json.dumps({"ports": sorted(ports), "longest_s": longest_s})
        with capture_container.PROGRAM.execute(
            self.kube, options, pod=self.pod, namespace=self.namespace, container=self.container
        ) as execution:
            reader = captured_packets.RecordReader()
            for chunk in self._receive(execution, time.monotonic() + longest_s):
                for record in self._parse(reader, chunk):
                    if isinstance(record, Packet):
                        take(record, self.pod)
                    elif self._process(record):
                        return
        if not self.stop.is_set():
            raise MeshkitError(
                f"the capture program in pod {self.pod} ended unexpectedly",
                hint="run the command again",
                scope=self.kube.context,
            )

    def _receive(self, execution: Execution, until: float) -> Iterator[bytes]:
        """Yield the data from the capture program. Meanwhile, send the program heartbeats and the request to stop."""
        beat = time.monotonic()
        leave = 0.0
        for chunk in execution.chunks(until):
            yield chunk
            now = time.monotonic()
            if leave and now > leave:
                return
            if self.stop.is_set() and not leave:
                execution.send(captured_packets.STOP)
                leave = now + STOP_TIMEOUT_S
            elif not leave and now - beat > HEARTBEAT_S:
                execution.send(captured_packets.HEARTBEAT)
                beat = now

    def _parse(self, reader: captured_packets.RecordReader, chunk: bytes) -> list[Packet | dict[str, Any]]:
        try:
            return list(reader.feed(chunk))
        except ValueError as error:
            raise MeshkitError(
                f"can't parse capture data from pod {self.pod}",
                hint="check that the image contains Python 3.11 or later",
                detail=str(error),
                scope=self.kube.context,
            ) from error

    def _process(self, message: dict[str, Any]) -> bool:
        """Process a message from the capture program. Return whether it is the last message."""
        if "error" in message:
            if message["errno"] in (errno.EPERM, errno.EACCES):
                hint = "check which admission webhook removes the capability NET_RAW from containers"
            else:
                hint = "capture on the node with tcpdump and open the file with --read"
            raise MeshkitError(
                f"pod {self.pod} can't capture packets: {message['error']}", hint=hint, scope=self.kube.context
            )
        self.running.set()
        buffer = message.get("buffer", 0)
        self.losses = Losses(message["lost"] - buffer, buffer)
        return "ended" in message


Outcome = tuple[Result, Sequence[MeshkitError]]
"""The result of a capture, and errors from pods and from the pcap file."""


def read(path: Path, sni: str, ports: Sequence[int], writer: CaptureWriter | None, count: int) -> Outcome:
    """Analyze a capture file."""
    with writer or nullcontext():
        return read_file(path, sni, ports, writer, count), _close(writer)


def run(capture: Capture, for_s: float | None, writer: CaptureWriter | None, show: OnUpdate) -> Outcome:
    """Capture packets for ``for_s`` seconds (default: until Ctrl-C)."""
    with writer or nullcontext():
        result = capture.run(for_s, show)
        return result, (*capture.failures, *(() if capture.failures else _close(writer)))


def _close(writer: CaptureWriter | None) -> Sequence[MeshkitError]:
    """Close the pcap file. Return an error instead of raising it, so that the result is still shown."""
    try:
        if writer:
            writer.close()
    except MeshkitError as error:
        return (error,)
    return ()
