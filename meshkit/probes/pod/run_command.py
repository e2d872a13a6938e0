"""Run the probes of one request from stdin, and write the results to stdout.

The command line starts this program through pods/exec, and the daemon starts it for the schedule. Requests can contain
private keys, so they are not passed as arguments. After the first output, each further line replaces the secrets. The
end of stdin cancels the run. A thread writes the results, so that a slow reader delays no probe.
"""

from __future__ import annotations

import gc
import json
import os
import queue
import stat
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from time import monotonic, time
from typing import Any, BinaryIO

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.probes.engine import Engine
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.outages.packet_loss import PacketCount
from meshkit.probes.pod.packet_trains import PacketTrains
from meshkit.probes.probe import Probe, parse_probe
from meshkit.probes.reasons import format_one_line
from meshkit.probes.sample import Sample, Series
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.secret_values import Readings, SecretValues
from meshkit.probes.transport.tls_contexts import MeshCertificate

REQUEST_BYTES = 16 << 20


@dataclass(frozen=True)
class AgentRequest:
    """A request to run probes. The agent reads it from a line of JSON."""

    probes: tuple[Probe, ...]
    count: int | None
    for_s: float | None
    window_s: float
    identities: Mapping[str, MeshCertificate]
    identity_directory: Path | None
    single: bool = False
    may_repeat: bool = True
    secrets: Readings = field(default_factory=dict, repr=False)
    private_ports: tuple[int, ...] = ()
    counts_packets: bool = False


def parse(line: bytes) -> AgentRequest:
    """Parse a request from meshkit.

    Raise UsageError if the request is invalid. The error contains no values from the request.
    """
    if len(line) > REQUEST_BYTES:
        raise UsageError(f"the request is larger than {REQUEST_BYTES} bytes")
    try:
        data = json.loads(line)
        identities = data.get("identities", {}).items()
        return AgentRequest(
            probes=tuple(parse_probe(entry) for entry in data["probes"]),
            count=data.get("count"),
            for_s=data.get("for_s"),
            window_s=data.get("window_s", 1.0),
            identities={
                name: MeshCertificate(values["cert"], values["key"], values["roots"]) for name, values in identities
            },
            identity_directory=Path(data["identity_directory"]) if data.get("identity_directory") else None,
            single=bool(data.get("single")),
            may_repeat=bool(data.get("may_repeat", True)),
            secrets=dict(data.get("secrets", {})),
            private_ports=tuple(data.get("private_ports", ())),
            counts_packets=bool(data.get("counts_packets")),
        )
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise UsageError(f"invalid request: {type(error).__name__}") from error


class Collector:
    """Summarizes the samples of each series in consecutive windows. ``single`` gives each sample its own summary."""

    def __init__(self, *, single: bool = False) -> None:
        self._single = single
        self._last_latencies: dict[Series, float | None] = {}
        self._open()

    def _open(self) -> None:
        self._summaries: dict[Series, Summary] = {}
        self._complete: list[Summary] = []
        self._began = time()
        self.opened = monotonic()

    def add(self, probe: Probe, sample: Sample) -> None:
        """Add a sample to the summary of its series."""
        summary = self._find(probe.series)
        summary.add(sample)
        if self._single:
            summary.started_at = time() - sample.age_s
            self._last_latencies[probe.series] = summary.last_latency_s
            self._complete.append(self._summaries.pop(probe.series))

    def skip(self, probe: Probe, starts: int) -> None:
        """Add the number of skipped starts to the summary of the probe's series."""
        self._find(probe.series).skipped += starts

    def close(self) -> list[Summary]:
        """Return the summaries of the current window, and open the next window."""
        width_s = monotonic() - self.opened
        closed = [*self._complete, *self._summaries.values()]
        for summary in closed:
            summary.width_s = width_s
            self._last_latencies[summary.series] = summary.last_latency_s
        self._open()
        return closed

    def _find(self, series: Series) -> Summary:
        summary = self._summaries.get(series)
        if summary is None:
            summary = Summary(series, self._began, 0.0, last_latency_s=self._last_latencies.get(series))
            self._summaries[series] = summary
        return summary


class OutputWriter:
    """Writes lines to stdout in a thread. ``gone`` is set when the reader closes the pipe."""

    def __init__(self, out: BinaryIO) -> None:
        self._out = out
        self._lines: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._write, name="answers", daemon=True)
        self._thread.start()
        self.gone = False

    def put(self, value: Mapping[str, Any]) -> None:
        """Write a value as a line of JSON."""
        self._lines.put(json.dumps(value, separators=(",", ":")).encode() + b"\n")

    def finish(self) -> None:
        """Wait until everything is written or the reader has closed the pipe."""
        self._lines.put(None)
        self._thread.join()

    def _write(self) -> None:
        while (line := self._lines.get()) is not None:
            if not self.gone:
                try:
                    self._out.write(line)
                    if self._lines.empty():
                        self._out.flush()
                except (OSError, ValueError):
                    self.gone = True


class InputReader:
    """Reads the lines after the request, which contain new values of the secrets."""

    def __init__(self, descriptor: int, secrets: SecretValues) -> None:
        self._descriptor = descriptor
        self._secrets = secrets
        self._unread = b""
        self.has_ended = False

    def read(self) -> None:
        """Read what has arrived, without waiting."""
        try:
            data = os.read(self._descriptor, 65536)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        self.has_ended = not data
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            with suppress(ValueError, KeyError, TypeError):
                self._secrets.readings = dict(json.loads(line)["secrets"])


def run(stdin: int, out: BinaryIO) -> int:
    """Run one request. The exit code shows only whether the request was valid."""
    answers = OutputWriter(out)
    try:
        request = parse(_read_line(stdin))
        resources = ProbeResources(request.identity_directory, request.identities, may_repeat=request.may_repeat)
        resources.secrets.readings = request.secrets
        resources.private_ports = request.private_ports
        try:
            _run_probes(request, resources, answers, stdin)
        finally:
            resources.close()
    except MeshkitError as error:
        answers.put({"error": format_one_line(error.message)})
        return error.exit_code
    finally:
        answers.finish()
    return 0


def _run_probes(request: AgentRequest, resources: ProbeResources, answers: OutputWriter, stdin: int) -> None:
    """Run the probes until they are done or the other side closes stdin or stdout. Write a line for each window."""
    collector = Collector(single=request.single)
    updates = InputReader(stdin, resources.secrets)
    if request.counts_packets:
        _add_trains(request, resources, answers)

    def write_window() -> None:
        summaries = collector.close()
        starts = {"starts": [round(summary.started_at, 3) for summary in summaries]} if request.single else {}
        answers.put({"windows": [summary.as_json() for summary in summaries], **starts})

    def must_stop() -> bool:
        if monotonic() - collector.opened >= request.window_s:
            write_window()
        return updates.has_ended or answers.gone

    os.set_blocking(stdin, False)
    if not stat.S_ISREG(os.fstat(stdin).st_mode):  # the end of a file doesn't cancel the run
        resources.loop.listen(stdin, updates.read)
    gc.freeze()  # the probes live long, so garbage collection can skip them
    engine = Engine(resources, collector.add, collector.skip)
    engine.run(request.probes, count=request.count, for_s=request.for_s, stop=must_stop)
    write_window()
    answers.put({"end": True})


def _add_trains(request: AgentRequest, resources: ProbeResources, answers: OutputWriter) -> None:
    """Send trains of packets over the connections of the network probes, and write a line for each train."""

    def write(series: Series, count: PacketCount) -> None:
        answers.put({"train": count._asdict(), "series": asdict(series)})

    for probe in request.probes:
        if probe.series.probe == NETWORK and isinstance(probe.target, TcpTarget):
            trains = PacketTrains(resources.loop, partial(write, probe.series))
            resources.servers[probe.target.host, probe.target.port].take_over = trains.take


def _read_line(descriptor: int) -> bytes:
    """Return the first line, up to the size limit."""
    with os.fdopen(descriptor, "rb", closefd=False) as file:
        line = file.readline(REQUEST_BYTES + 1)
    if not line.endswith(b"\n") and len(line) <= REQUEST_BYTES:
        raise UsageError("the request does not end with a newline" if line else "no request received on stdin")
    return line
