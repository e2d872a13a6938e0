"""Test the capture program that runs in the gateway's pod."""

from __future__ import annotations

import errno
import os
import select
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from diagnosis.capture.traffic import Wire, hello, record, tls
from fakes.local_pods import adapt_command
from linux_only import needs_linux
from meshkit.diagnosis.capture.capture_container import PROGRAM
from meshkit.diagnosis.capture.pod import capture_program, captured_packets
from meshkit.diagnosis.capture.pod.capture_program import Pump
from meshkit.diagnosis.capture.pod.captured_packets import Packet, RecordReader

SOON_S = 20.0
CANARY = b"canary-77ab"


class Source:
    """A packet source that returns the test's packets instead of reading a socket."""

    def __init__(self, packets: list[Packet]) -> None:
        self._packets = packets
        self._ready, self._tell = os.pipe()
        os.write(self._tell, b"x")

    def fileno(self) -> int:
        return self._ready

    def packets(self) -> Iterator[Packet]:
        while self._packets:
            yield self._packets.pop(0)

    def count_dropped(self) -> int:
        return 7


class Running:
    """The capture program in a thread, with pipes for stdin and stdout."""

    def __init__(self, packets: list[Packet], deadline_s: float = SOON_S) -> None:
        inner_in, self.stdin = os.pipe()
        self.stdout, inner_out = os.pipe()
        os.set_blocking(inner_out, False)
        self._thread = threading.Thread(target=self._run, args=(packets, deadline_s, inner_in, inner_out))
        self._thread.start()

    def _run(self, packets: list[Packet], deadline_s: float, stdin: int, stdout: int) -> None:
        source: Any = Source(packets)
        with suppress(BrokenPipeError):
            Pump(stdin, stdout).run(source, time.monotonic() + deadline_s)
        os.close(stdout)

    def has_ended(self, within_s: float = SOON_S) -> bool:
        self._thread.join(within_s)
        return not self._thread.is_alive()

    def records(self) -> list[Any]:
        """Return all records that the program writes until it ends."""
        reader, found = RecordReader(), list[Any]()
        while select.select([self.stdout], [], [], SOON_S)[0] and (part := os.read(self.stdout, 1 << 16)):
            found += reader.feed(part)
        return found


def test_packets_are_truncated_and_counted() -> None:
    connection = Wire().handshake().say(80, record(hello()))
    connection.send(90, "PA", CANARY)
    run = Running(list(connection.packets))
    os.write(run.stdin, captured_packets.STOP)
    first, *packets, last = run.records()
    assert run.has_ended()
    assert [packet[:3] for packet in packets] == [packet[:3] for packet in connection.packets]
    assert packets[3].data == connection.packets[3].data
    assert not any(CANARY in packet.data for packet in packets)
    assert (first, last) == ({"lost": 7, "buffer": 0}, {"lost": 7, "buffer": 0, "ended": True})


def test_closed_stdin_ends_program() -> None:
    run = Running([])
    os.close(run.stdin)
    assert run.has_ended()
    assert run.records() == [{"lost": 7, "buffer": 0}]


def test_closed_stdout_ends_program(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture_program, "REPORT_S", 0.0)
    run = Running([])
    os.close(run.stdout)
    assert run.has_ended()


def test_missing_heartbeat_ends_program(monkeypatch: pytest.MonkeyPatch) -> None:
    # If the network of meshkit's machine fails, the connection to the pod stays open.
    monkeypatch.setattr(captured_packets, "SILENCE_S", 0.1)
    assert Running([]).has_ended()


def test_heartbeat_keeps_program_running(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(captured_packets, "SILENCE_S", 1.0)
    run = Running([])
    until = time.monotonic() + 1.5
    while time.monotonic() < until:
        os.write(run.stdin, captured_packets.HEARTBEAT)
        assert not run.has_ended(0.1)
    os.write(run.stdin, captured_packets.STOP)
    assert run.records()[-1]["ended"]


def test_deadline_ends_program() -> None:
    assert Running([], deadline_s=0.0).has_ended()


def test_packets_are_dropped_for_slow_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture_program, "MAX_WAITING", 1000)
    run = Running(tls().packets * 50)
    os.write(run.stdin, captured_packets.STOP)
    _, *packets, last = run.records()
    assert packets
    assert len(packets) + last["lost"] - 7 == len(tls().packets) * 50
    assert sum(len(packet.data) for packet in packets) < 5000


@pytest.mark.parametrize("step", [1, 3, 16, 1000])
def test_records_can_arrive_in_any_pieces(step: int) -> None:
    packet = Packet(9, True, 1500, b"abcdef")  # noqa: FBT003 - fields of a tuple
    sent = captured_packets.pack_message(lost=1) + captured_packets.pack_packet(packet, 3)
    reader, found = RecordReader(), list[Any]()
    for place in range(0, len(sent), step):
        found += reader.feed(sent[place : place + step])
    assert found == [{"lost": 1}, packet._replace(data=b"abc")]


@pytest.mark.parametrize(
    "answer",
    [b"sh: python3: not found\n", b"\0" * 16, captured_packets.HEAD.pack(captured_packets.MESSAGE, 1, 0, 0) + b"{"],
)
def test_output_of_other_program_is_rejected(answer: bytes) -> None:
    with pytest.raises(ValueError, match=r"b'|Expecting"):
        list(RecordReader().feed(answer))


def run_command(stdin: bytes) -> subprocess.CompletedProcess[bytes]:
    """Run the pod's command with this Python and without installed packages."""
    argv = adapt_command(PROGRAM.create_loader_command('{"ports": [8443], "longest_s": 20}'))
    return subprocess.run(argv, input=stdin, capture_output=True, timeout=60, check=False)


@needs_linux("the program of a pod")
def test_command_needs_only_stdin() -> None:
    # The program gets all of its code on stdin. It may end with an error because capturing needs CAP_NET_RAW.
    done = run_command(PROGRAM.archive + captured_packets.STOP)
    found: list[Any] = list(RecordReader().feed(done.stdout))
    assert done.returncode == 0, done.stderr
    assert found[0].get("errno") in {errno.EPERM, errno.EACCES} or "ended" in found[-1]


def test_truncated_archive_ends_command() -> None:
    assert run_command(PROGRAM.archive[:500]).returncode == 1
