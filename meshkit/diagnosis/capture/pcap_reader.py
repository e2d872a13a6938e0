"""Analyze a pcap or pcapng file from tcpdump, Wireshark or meshkit."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from io import BufferedReader
from pathlib import Path

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture import link
from meshkit.diagnosis.capture.pcap_file import (
    MAX_EXPANSION,
    CaptureFile,
    DamagedError,
    ExpansionError,
    UnknownFormatError,
)
from meshkit.diagnosis.capture.pcap_writer import CaptureWriter
from meshkit.diagnosis.capture.session import CaptureSession, Losses, Result

COMPRESSORS = {b"\x28\xb5\x2f\xfd": "zstd", b"\x04\x22\x4d\x18": "lz4", b"\xfd7zX": "xz", b"BZh9": "bzip2"}
"""The programs that decompress other formats than gzip, by the first bytes of their files."""


def read_file(
    path: Path, sni: str = "", ports: Collection[int] = (), writer: CaptureWriter | None = None, count: int = 0
) -> Result:
    """Analyze a capture file. See CaptureSession for the arguments. Raise MeshkitError if the file is invalid."""
    try:
        with path.open("rb") as file:
            return read_stream(file, str(path), CaptureSession(str(path), sni, ports, writer, count))
    except OSError as error:
        raise UsageError(f"can't read {path}: {error.strerror}", hint="pass a readable file with --read") from error


def read_stream(file: BufferedReader, name: str, session: CaptureSession) -> Result:
    """Analyze an open capture file. A file that ends in the middle of a packet gives a result with a note."""
    start = file.peek(4)[:4]
    quoted = shlex.quote(name)
    if not start:
        raise UsageError(f"{name} is empty", hint="create the capture again")
    capture = CaptureFile(file)
    try:
        notes = _take_frames(capture, name, session)
    except UnknownFormatError as error:
        hint = "pass a pcap or pcapng file from tcpdump or Wireshark"
        if start in COMPRESSORS:
            hint = f"decompress the file: {COMPRESSORS[start]} -d < {quoted} > plain.pcap"
        raise UsageError(f"{name} is not a capture file", hint=hint) from error
    except ExpansionError as error:
        text = f"{name} expands to more than the limit of {MAX_EXPANSION} times its size"
        raise UsageError(text, hint=f"decompress the file: gzip -d < {quoted} > plain.pcap") from error
    except DamagedError as error:
        text = f"can't read {name} after packet {session.table.packets}: {error}"
        raise MeshkitError(text, hint=f"copy the readable packets: editcap {quoted} readable.pcapng") from error
    return session.result(Losses(kernel=capture.dropped), notes)


def _take_frames(capture: CaptureFile, name: str, session: CaptureSession) -> list[str]:
    """Pass the file's packets to the session, and return notes about the file."""
    links = set()
    notes = []
    try:
        for frame in capture.read_frames():
            links.add(frame.link)
            session.take(link.extract_packet(frame))
            if session.is_full:
                break
    except EOFError:
        notes.append("the file is cut short, so its last packet is missing")
    if unknown := ", ".join(map(str, sorted(links - link.LINK_TYPES)[:10])):
        if not links & link.LINK_TYPES:
            hint = "use a capture with Ethernet, Linux cooked, loopback, NFLOG, PPP or raw IP packets"
            raise UsageError(f"{name}: unsupported link type {unknown}", hint=hint)
        notes.append(f"packets with the unsupported link type {unknown} count as not IP")
    return notes
