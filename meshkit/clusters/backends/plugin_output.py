"""Read the output of credential plugins, and hide what could be a secret in their error messages."""

from __future__ import annotations

import os
import re
import selectors
import subprocess
import time
from collections.abc import Iterable

from meshkit.base.redaction import messages

MAX_BYTES = 1 << 20
"""The maximum size of a plugin's stdout and of its stderr. A credential has a few kilobytes."""

LINES_SHOWN = 20
LINE_LENGTH = 500
HIDDEN = "..."

_PEM = re.compile(r"-----BEGIN .*?(-----END [^\n]*|\Z)", re.DOTALL)
_LABELED = re.compile(
    r"""((?:token|secret|passw(?:or)?d|key|credentials?|authorization)\w{0,20}["']?(?:=|: ?(?=["'])|: (?=\S+$))"""
    r"""|\b(?:pass(?:word|wd|phrase|code)|secret|pin|otp)(?:: ?|=| (?=["']))"""
    r"""|\b(?:bearer|basic) |://(?=[^\s/]*@))(?:"[^"]*"|'[^']*'|[^\s@]+)""",
    re.IGNORECASE,
)
_LONG_WORD = re.compile(r"[\w+/=~-][\w+/=~.-]{10,}[\w+/=~-]")
_HARMLESS = re.compile(
    r"[A-Z]?[a-z]{1,19}|[A-Z]{0,4}([A-Z][a-z]{1,15}){2,6}|AADSTS\d+|--[a-z-]+|[a-z]{2,12}_[a-z]{2,12}"
    r"|//[a-z.-]+(/[a-z.-]*)*|(/[a-z._]{1,15})+|[a-z]{1,15}(\.[a-z]{1,15})+"
)
"""A pattern for long words that explain an error: plain words, names of errors, options, simple URLs and paths."""

_COLOR = re.compile(r"\x1b\[[0-9;]*m")
_PRINTED_TOKEN = re.compile(r"""token["']?\s*:\s*["']?([^\s"',}]+)""", re.IGNORECASE)
_SHORT_WORD = re.compile(r"\w[\w!#$%&*+^~-]{2,}\w")
_PLAIN_PART = re.compile(
    r"[a-z]*|[A-Z]+|(?:[a-z]{2,}|[A-Z]{0,4})(?:[A-Z][a-z]{2,})*(?:I[Dd]|URL)?|\d{1,5}s?|AADSTS\d+"
    r"|(?i:x509|oauth2|k8s|ec2|ipv[46]|http2|python3|base64|sha256|v\d(?:(?:alpha|beta)\d)?)"
)
"""A pattern for the parts of a word between dashes or underscores. Other mixes of characters could be passwords."""


class TooLargeError(Exception):
    """A plugin has printed more than MAX_BYTES."""


def read(process: subprocess.Popen[bytes], timeout_s: float) -> tuple[bytes, bytes]:
    """Return a process's stdout and stderr after it has ended. Raise TimeoutExpired or TooLargeError."""
    end = time.monotonic() + timeout_s
    out = bytearray()
    err = bytearray()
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


def redact(stderr: bytes, stdout: bytes = b"", secrets: Iterable[str] = ()) -> list[str]:
    """Return the first lines of a plugin's stderr without known secrets and without words that could be secrets.

    ``secrets`` and the first token in ``stdout`` are hidden however short they are.
    """
    text = _COLOR.sub("", stderr.decode(errors="replace").replace("\0", ""))
    text = messages.replace_remembered(text, lambda _: HIDDEN)
    printed = _PRINTED_TOKEN.findall(stdout.decode(errors="replace"))[:1]
    for secret in sorted({*secrets, *printed}, key=len, reverse=True):
        if secret.strip() and len(secret) <= LINE_LENGTH:
            text = re.sub(rf"(?<![^\W_]){re.escape(secret)}(?![^\W_])", HIDDEN, text)
    lines = [line.rstrip() for line in _PEM.sub(HIDDEN, text).splitlines() if line.strip()]
    return [_redact_line(line) for line in lines[:LINES_SHOWN]]


def _redact_line(line: str) -> str:
    if len(line) > LINE_LENGTH:
        line = f"{line[:LINE_LENGTH].rpartition(' ')[0]} {HIDDEN}"
    line = _LABELED.sub(rf"\1{HIDDEN}", line)
    line = _LONG_WORD.sub(lambda word: word[0] if _HARMLESS.fullmatch(word[0]) else HIDDEN, line)
    line = _SHORT_WORD.sub(lambda word: word[0] if _is_plain(word[0]) else HIDDEN, line)
    line = line.replace(HIDDEN * 2, HIDDEN)
    return "".join(character if character.isprintable() else "?" for character in line)


def _is_plain(word: str) -> bool:
    """Return whether a word looks like language, a small number or the name of an error."""
    is_foreign = word.isalpha() and not word.isascii()
    return is_foreign or all(map(_PLAIN_PART.fullmatch, re.split(r"[-_]", word)))
