"""Read the output of credential plugins, and hide what could be a secret in their error messages."""

from __future__ import annotations

import os
import re
import selectors
import subprocess
import time

from meshkit.redaction import messages

MAX_BYTES = 1 << 20
"""The maximum size of a plugin's stdout and of its stderr. A credential has a few kilobytes."""

LINES_SHOWN, LINE_LENGTH = 20, 500
HIDDEN = "..."

_PEM = re.compile(r"-----BEGIN .*?(-----END [^\n]*|\Z)", re.DOTALL)
_LABELED = re.compile(
    r"""((?:token|secret|passw(?:or)?d|key|credentials?|authorization)\w{0,20}["']?(?:=|: ?(?=["'])|: (?=\S+$))"""
    r"""|\b(?:bearer|basic) |://(?=[^\s/]*@))(?:"[^"]*"|'[^']*'|[^\s@]+)""",
    re.IGNORECASE,
)
_LONG_WORD = re.compile(r"[\w+/=~-][\w+/=~.-]{10,}[\w+/=~-]")
_HARMLESS = re.compile(
    r"[A-Z]?[a-z]{1,19}|[A-Z]{0,4}([A-Z][a-z]{1,15}){2,6}|AADSTS\d+|--[a-z-]+|[a-z]{2,12}_[a-z]{2,12}"
    r"|//[a-z.-]+(/[a-z.-]*)*|(/[a-z._]{1,15})+|[a-z]{1,15}(\.[a-z]{1,15})+"
)
"""A pattern for long words that explain an error: plain words, names of errors, options, simple URLs and paths."""


class TooLargeError(Exception):
    """A plugin has printed more than MAX_BYTES."""


def read(process: subprocess.Popen[bytes], timeout_s: float) -> tuple[bytes, bytes]:
    """Return a process's stdout and stderr after it has ended. Raise TimeoutExpired or TooLargeError."""
    end, out, err = time.monotonic() + timeout_s, bytearray(), bytearray()
    with selectors.DefaultSelector() as selector:
        for stream, buffer in ((process.stdout, out), (process.stderr, err)):
            if stream:
                selector.register(stream, selectors.EVENT_READ, buffer)
        while selector.get_map():
            if (left := end - time.monotonic()) <= 0:
                raise subprocess.TimeoutExpired("plugin", timeout_s)
            for key, _ in selector.select(left):
                if not (part := os.read(key.fd, 1 << 16)):
                    selector.unregister(key.fileobj)
                key.data.extend(part)
            if max(len(out), len(err)) > MAX_BYTES:
                raise TooLargeError
    process.wait(max(0.0, end - time.monotonic()))
    return bytes(out), bytes(err)


def redact(stderr: bytes) -> list[str]:
    """Return the first lines of a plugin's stderr without known secrets and without words that could be secrets."""
    text = messages.replace_remembered(stderr.decode(errors="replace").replace("\0", ""), lambda _: HIDDEN)
    lines = [line.rstrip() for line in _PEM.sub(HIDDEN, text).splitlines() if line.strip()]
    return [_redact_line(line) for line in lines[:LINES_SHOWN]]


def _redact_line(line: str) -> str:
    if len(line) > LINE_LENGTH:
        line = f"{line[:LINE_LENGTH].rpartition(' ')[0]} {HIDDEN}"
    line = _LABELED.sub(rf"\1{HIDDEN}", line)
    line = _LONG_WORD.sub(lambda word: word[0] if _HARMLESS.fullmatch(word[0]) else HIDDEN, line)
    line = line.replace(HIDDEN * 2, HIDDEN)
    return "".join(character if character.isprintable() else "?" for character in line)
