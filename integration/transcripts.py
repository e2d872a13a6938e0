"""Read the commands and outputs in the docs' ``console`` blocks, and compare these outputs with real ones.

A command follows ``$``, and ends with ``# exit code N`` if it fails. In its output, the line ``...`` stands for any
number of lines, and ``...`` at the end of a line stands for the rest of that line.
"""

from __future__ import annotations

import difflib
import os
import pty
import re
import subprocess
import termios
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ (.*?)(?: +# exit code (\d+))?\n", re.MULTILINE)
GAP = "..."
ROWS_AND_COLUMNS = (50, 120)

_SUFFIX = "[bcdfghjklmnpqrstvwxz2456789]"
"""A character of the suffixes that Kubernetes generates for names."""

VARYING = (
    (r"(?<![\w.])[-+]?\d+(\.\d+)? (µs|ms|s|min)\b", "DURATION"),
    (r"\b\d+(\.\d+){3}\b", "ADDRESS"),
    (r"\bv?\d+(\.\d+){2}\b", "VERSION"),
    (r"\b\d{4}-\d\d-\d\d\b", "DATE"),
    (rf"-{_SUFFIX}{{6,10}}-{_SUFFIX}{{5}}\b", "-SUFFIX"),
    (r"\d+ of \d+ test connections|\d+ real calls?", "COUNT"),  # the hop's sign shows whether they suffice
    (r"\b(\d\d+) of \1\b", "ALL"),  # the number of a trace's attempts depends on their speed
    (r"\b0 of \d\d+\b", "NONE"),
)
"""Patterns for the parts of an output that differ between runs, with their replacements."""


@dataclass(frozen=True)
class Step:
    """A command on a page, with the output and the exit code that the page shows."""

    page: str
    line: int
    command: str
    output: str
    exit_code: int

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


def parse(page: str, text: str) -> list[Step]:
    """Return the steps in all ``console`` blocks of a page's text."""
    steps = []
    for block in BLOCK.finditer(text):
        commands = list(COMMAND.finditer(text, *block.span(1)))
        if not commands or commands[0].start() != block.start(1):
            raise ValueError(f"{page}: a console block doesn't start with a command: {block[1]}")
        ends = [*(command.start() for command in commands[1:]), block.end(1)]
        for command, end in zip(commands, ends, strict=True):
            line = text.count("\n", 0, command.start()) + 1
            steps.append(Step(page, line, command[1], text[command.end() : end], int(command[2] or 0)))
    return steps


def rename(text: str, names: Mapping[str, str]) -> str:
    """Replace whole words, such as the names of clusters."""
    return re.sub(rf"\b({'|'.join(map(re.escape, names))})\b", lambda found: names[found[0]], text)


def run_in_terminal(command: str, folder: Path, environment: Mapping[str, str], timeout_s: float) -> tuple[int, str]:
    """Run a shell command, and return its exit code and the text that stays on the terminal.

    Without a terminal, meshkit would log its progress. A dumb terminal gets no colors and no status line.
    """
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, ROWS_AND_COLUMNS)
    output = bytearray()
    with subprocess.Popen(
        ["timeout", "--verbose", "--kill-after=10", str(timeout_s), "bash", "-ec", command],
        cwd=folder,
        env={**environment, "TERM": "dumb"},
        stdin=subprocess.DEVNULL,
        stdout=theirs,
        stderr=theirs,
    ) as process:
        os.close(theirs)
        with suppress(OSError):  # Linux reports the end of a terminal as EIO
            while data := os.read(ours, 4096):
                output += data
        os.close(ours)
    return process.returncode, output.decode().replace("\r\n", "\n")


def compare(shown: str, real: str) -> str:
    """Return an empty string if a real output matches the shown one, or else their differences.

    Ignore the amount of white space, and the parts in VARYING.
    """
    shown_lines, real_lines = _normalize(shown), _normalize(real)
    if re.fullmatch("".join(map(_to_pattern, shown_lines)), "".join(f"{line}\n" for line in real_lines)):
        return ""
    return "\n".join(difflib.unified_diff(shown_lines, real_lines, "shown", "real", lineterm=""))


def _normalize(text: str) -> list[str]:
    for pattern, replacement in VARYING:
        text = re.sub(pattern, replacement, text)
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def _to_pattern(line: str) -> str:
    if line == GAP:
        return r"(?:.*\n)*"
    return re.escape(line.removesuffix(GAP)) + (r".*\n" if line.endswith(GAP) else r"\n")
