"""Write truncated packets from the kernel to stdout.

The program ends when it reads the command STOP, when stdin is closed, after 30 s without a heartbeat, or at its
deadline. If the reader is too slow, packets are dropped and counted, so that memory is limited.
"""

from __future__ import annotations

import json
import os
import select
import sys
import time

from meshkit.diagnosis.capture.pod import captured_packets, packet_ring
from meshkit.diagnosis.capture.pod.captured_packets import count_kept_bytes
from meshkit.diagnosis.capture.pod.packet_ring import Ring

STDIN = 0
STDOUT = 1
MAX_WAITING = 4 << 20
"""The maximum size of the output buffer in bytes, which is enough for about 60,000 headers."""

REPORT_S = 1.0
POLL_S = 0.2
END_TIMEOUT_S = 5.0
NICER = 5
"""The value to add to the program's niceness, so that the gateway gets CPU time first."""


def main() -> None:
    """Capture packets and write them to stdout.

    The program's argument is a JSON object with the ports and the maximum duration in seconds.
    """
    request = json.loads(sys.argv[1])
    os.nice(NICER)
    os.set_blocking(STDOUT, False)
    pump = Pump()
    try:
        with Ring(packet_ring.create_filter(request["ports"])) as ring:
            pump.run(ring, time.monotonic() + request["longest_s"])
    except BrokenPipeError:
        pass  # the reader is gone
    except OSError as error:
        pump.end(captured_packets.pack_message(errno=error.errno, error=str(error)))


class Pump:
    """Copy packets from the ring buffer to stdout."""

    def __init__(self, stdin: int = STDIN, stdout: int = STDOUT) -> None:
        self._stdin = stdin
        self._stdout = stdout
        self._waiting = bytearray()
        self._dropped = 0

    def run(self, ring: Ring, deadline: float) -> None:
        """Copy packets until the deadline, or until the reader sends STOP, disconnects or sends no more heartbeats.

        Raise BrokenPipeError if the reader closed stdout.
        """
        heard = time.monotonic()
        reported = 0.0
        while (now := time.monotonic()) < min(deadline, heard + captured_packets.SILENCE_S):
            if now - reported > REPORT_S:
                reported = now
                self._waiting += self._report(ring)
            self._write(0.0)
            ready = select.select([ring.fileno(), self._stdin], [self._stdout] if self._waiting else [], [], POLL_S)[0]
            self._take(ring)
            if self._stdin in ready:
                commands = os.read(self._stdin, 4096)
                if captured_packets.STOP in commands:
                    self.end(self._report(ring, ended=True))
                if captured_packets.STOP in commands or not commands:
                    return
                heard = now

    def end(self, message: bytes) -> None:
        """Write the remaining packets and a last message."""
        self._waiting += message
        self._write(END_TIMEOUT_S)

    def _take(self, ring: Ring) -> None:
        for packet in ring.packets():
            if len(self._waiting) > MAX_WAITING:
                self._dropped += 1
            else:
                self._waiting += captured_packets.pack_packet(packet, count_kept_bytes(packet.data))

    def _report(self, ring: Ring, **more: bool) -> bytes:
        return captured_packets.pack_message(lost=ring.count_dropped() + self._dropped, buffer=self._dropped, **more)

    def _write(self, timeout_s: float) -> None:
        """Write until the buffer is empty, or until the reader reads nothing for ``timeout_s``."""
        while self._waiting and select.select([], [self._stdout], [], timeout_s)[1]:
            del self._waiting[: os.write(self._stdout, self._waiting[: 1 << 16])]
