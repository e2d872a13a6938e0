"""Analyze a capture file or a live capture, and write its packets to a pcap file."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.capture.live.run import Capture, OnUpdate
from meshkit.diagnosis.capture.pcap_reader import read_file
from meshkit.diagnosis.capture.pcap_writer import CaptureWriter
from meshkit.diagnosis.capture.session import Result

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
