"""Test the option --header of ``meshkit trace``."""

import base64
import io
import sys

import pytest

from fakes.evidence import healthy
from meshkit.api.traces import path_resolution, tracers
from meshkit.api.traces.trace_options import read_headers
from meshkit.base.redaction import redact
from meshkit.diagnosis.trace.common.user_headers import MAX_BYTES
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose

TRACE = ("trace", "aks/shop/web", "http://backend")
PRIVATE = "blueberries"


def test_headers_come_from_arguments_files_and_stdin(meshkit, monkeypatch, tmp_path):
    sent = []
    monkeypatch.setattr(path_resolution, "resolve_plain", lambda *_: None)
    monkeypatch.setattr(tracers, "trace", lambda *given, **_: sent.extend(given[-1].headers) or diagnose(healthy()))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"C:3")))
    (tmp_path / "headers").write_bytes(b"A: 1\r\n\r\nA: 2\n")
    options = ("-H", f"@{tmp_path}/headers", "-H@-", "--header=User-Agent:", "-H", "Referer: https://a.example/?b")

    assert meshkit(*TRACE, *options).code == 0
    assert sent == [("A", "1"), ("A", "2"), ("C", "3"), ("User-Agent", ""), ("Referer", "https://a.example/?b")]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ((*TRACE, "-H", PRIVATE), "header 1 doesn't start with a name"),
        ((*TRACE, "-H", "A: 1", "-H", f"B {PRIVATE}: 2"), "header 2 doesn't start with a name"),
        ((*TRACE, "-H", f"A: {PRIVATE}\r\nB: 2"), "invalid character"),
        ((*TRACE, "-H", f"Content-Length: {PRIVATE}"), "describes a body"),
        ((*TRACE, "-H", f"A: {PRIVATE}{'x' * MAX_BYTES}"), "larger than 32 KiB"),
        ((*TRACE, "-H", f"@{PRIVATE}"), "No such file"),
        ((*TRACE, "-H", "@/dev/null"), "contains no header"),
        ((*TRACE, "-H", "A:", PRIVATE), "quote each header"),
        ((*TRACE, "--context", "a,b", "-H", f"A: {PRIVATE}"), "-H ..."),
        (("--header", f"A: {PRIVATE}", *TRACE), "--header ..."),
    ],
)
def test_error_never_quotes_header(meshkit, arguments, words):
    result = meshkit(*arguments)

    assert result.code == 2
    assert words in result.err
    assert PRIVATE not in result.out + result.err


def test_values_leave_later_messages_except_host():
    read_headers({"X-Session": f"Custom {PRIVATE}", "Host": "shop.example"})

    assert redact(f"shop.example rejects {PRIVATE}") == "shop.example rejects <redacted: credential>"


@pytest.mark.parametrize(
    "header",
    [
        f"Cookie: session={PRIVATE}; theme=dark",
        f"Authorization: Basic {base64.b64encode(f'me:{PRIVATE}'.encode()).decode()}",
    ],
    ids=["cookie", "basic"],
)
def test_parts_of_values_leave_later_messages(header):
    read_headers([header])

    assert PRIVATE not in redact(f"the server rejects {PRIVATE}")
