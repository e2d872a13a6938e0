"""Find and pause the processes of the lab's pods and nodes."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from os import kill
from pathlib import Path

ENVOY = "/usr/local/bin/envoy"


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    """Pause a process until the context exits. Its connections stay open, but the process does not respond."""
    kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        kill(pid, signal.SIGCONT)


def list_processes(word: str) -> list[int]:
    """Return the IDs of the processes whose command contains this word."""
    return [
        int(entry.name)
        for entry in Path("/proc").iterdir()
        if entry.name.isdigit() and word in read_command(int(entry.name))
    ]


def read_command(pid: int) -> str:
    """Return the command of a process, or an empty string if it has ended."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return ""


def find_network(address: str) -> str:
    """Return the path of the network namespace that has this address."""
    found = program_at("", address)
    assert found, f"no process has the address {address}"
    return f"/proc/{found}/ns/net"


def envoy_of(address: str) -> int:
    """Return the process ID of the Envoy in the pod with this address. Fail if it is not running."""
    found = program_at(ENVOY, address)
    assert found, f"no Envoy has the address {address}"
    return found


def program_at(words: str, address: str) -> int:
    """Return the ID of a process in the pod with this address whose command contains these words, or 0."""
    for pid in list_processes(words):
        with suppress(OSError):  # the process has just ended
            if f"|-- {address}\n" in Path(f"/proc/{pid}/net/fib_trie").read_text():
                return pid
    return 0
