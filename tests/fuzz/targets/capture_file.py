"""Read capture files, and show their results."""

from __future__ import annotations

import json
from contextlib import suppress
from io import BufferedReader, BytesIO

from diagnosis.capture.files import FILES, ICMP_ERRORS
from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.capture.capture_session import CaptureSession, read_stream
from meshkit.report import capture_output

SEEDS = [*FILES.values(), ICMP_ERRORS]
WORDS = [b"\n\r\r\n", b"\x81\0", b"\x86\xdd", b"\x65\x58", b"\x2c", b"\2\0\0\0", b"\3\0\0\0", b"\5\0\0\0", b"\x16\3\1"]


def read(data: bytes) -> None:
    with suppress(MeshkitError):
        result = read_stream(BufferedReader(BytesIO(data)), "file", CaptureSession("file"))
        json.dumps(capture_output.as_json(result), allow_nan=False)
        assert [*capture_output.as_tables(result, connections=True), *capture_output.remarks(result)]
