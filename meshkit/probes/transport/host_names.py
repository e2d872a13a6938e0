"""Resolve host names like other programs on this machine, with getaddrinfo.

getaddrinfo blocks without a deadline, so it runs in threads. Probes of one name share a lookup. Otherwise a DNS zone
that doesn't answer would use up all threads. The threads are daemon threads, so that Python can exit during a lookup.

International names become ASCII as in curl and dig (UTS 46, nontransitional). Python's codec implements the older
IDNA2003, which turns faß.de into fass.de, a different domain.

The package idna costs too much in an agent. Loading idna 3.20 from the archive blocks the probes' loop for 90 ms, and
probes count as late after 50 ms. It also takes 11 MB in each process, a third of what the agent of a node requests, and
58 KB of the archive. ``idna.encode`` refuses the underscores of names such as ``_a._tcp.例え.test``, which dig accepts.
"""

from __future__ import annotations

import os
import queue
import re
import socket
import stringprep
import threading
import unicodedata
from collections import deque
from collections.abc import Generator
from contextlib import suppress
from functools import lru_cache
from ipaddress import ip_address
from typing import Any

from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Loop, Wait

# Maximum lengths without a final dot (RFC 1035, 2.3.4).
MAX_NAME = 253
MAX_LABEL = 63

_JOINERS = "\u200c\u200d"
_DEVIATIONS = f"ßς{_JOINERS}"
"""Characters that IDNA2003 replaces or removes, and IDNA2008 keeps."""

_FORBIDDEN = re.compile(r"[^-_a-z0-9\x80-\U0010ffff]")


def to_ascii(name: str) -> str:
    """Return an international name in Punycode, and an ASCII name unchanged. Raise ValueError if it is invalid."""
    if name.isascii():
        return name
    if len(name.removesuffix(".")) > MAX_NAME:
        raise ValueError(f"the host name has more than {MAX_NAME} characters")
    mapped = unicodedata.normalize("NFKC", "".join(map(_map, unicodedata.normalize("NFKC", name))))
    return ".".join(map(_encode, mapped.replace("\u3002", ".").split(".")))


def _map(character: str) -> str:
    if character in _DEVIATIONS:
        return character
    return "" if stringprep.in_table_b1(character) else character.casefold()


def _encode(label: str) -> str:
    encoded = label if label.isascii() else f"xn--{label.encode('punycode').decode()}"
    if _FORBIDDEN.search(label) or len(encoded) > MAX_LABEL or not all(c.isprintable() or c in _JOINERS for c in label):
        raise ValueError(f"{label!r} is not a valid part of a host name")
    return encoded


THREADS = 32
"""Maximum number of resolver threads. Threads start when they are needed."""

REASONS = {
    socket.EAI_NONAME: "name_not_found",
    socket.EAI_NODATA: "name_no_data",
    socket.EAI_AGAIN: "dns_failed",
    socket.EAI_FAIL: "dns_failed",
}

Address = tuple[socket.AddressFamily, tuple[Any, ...]]
"""Address family, and the argument for connect()."""


@lru_cache(maxsize=65536)
def parse_address(host: str, port: int) -> Address | None:
    """Return the address if the host is an IP address, or None if it is a name."""
    try:
        family = socket.AF_INET if ip_address(host).version == 4 else socket.AF_INET6  # noqa: PLR2004, the IP version
        shown = socket.inet_ntop(
            family, socket.inet_pton(family, host)
        )  # the notation that the kernel uses for senders
    except (ValueError, OSError):  # OSError for an address with a zone (fe80::1%eth0), which getaddrinfo resolves
        return None
    return family, (shown, port) if family == socket.AF_INET else (shown, port, 0, 0)


class NameResolver:
    """Resolves names for the probes of one loop."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._wakeups, self._waker = os.pipe()
        os.set_blocking(self._wakeups, False)
        os.set_blocking(self._waker, False)
        self._wanted: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._waiting: dict[str, list[object]] = {}
        self._finished: deque[tuple[str, Any]] = deque()
        self._threads = 0
        self._closed = threading.Lock()
        loop.listen(self._wakeups, self._notify_probes)

    def close(self) -> None:
        """Stop the threads. Blocked threads end with the process."""
        self._loop.stop_listening(self._wakeups)
        for _ in range(self._threads):
            self._wanted.put(None)
        with self._closed:
            os.close(self._waker)
            os.close(self._wakeups)
            self._waker = -1

    def resolve(self, record: Sample, host: str, port: int) -> Generator[Wait, Any, list[Address]]:
        """Return the addresses in the order of getaddrinfo (RFC 6724). Record the duration as phase ``resolve``."""
        record.enter("resolve")
        key = object()
        self._start_lookup(host, key)
        try:
            found = yield WAIT_FOR_KEY, key, 0.0
        finally:
            self._stop_waiting(host, key)
        if isinstance(found, socket.gaierror):
            reason = REASONS.get(found.errno or 0, "dns_failed")
            raise ProbeFailed(reason, format_one_line(f"{host}: {found.strerror}")) from found
        if isinstance(found, ValueError):  # includes UnicodeError; also raised for names with a zero byte
            raise ProbeFailed("name_not_found", format_one_line(f"{host!r} is not a valid host name")) from found
        if isinstance(found, BaseException):
            raise found
        if not found:
            raise ProbeFailed("name_no_data", format_one_line(f"{host} has no address"))
        record.leave()
        return list(dict.fromkeys((family, (address[0], port, *address[2:])) for family, *_, address in found))

    def _start_lookup(self, host: str, key: object) -> None:
        waiting = self._waiting.get(host)
        if waiting is not None:
            waiting.append(key)
            return
        self._waiting[host] = [key]
        if self._threads < min(THREADS, len(self._waiting)):
            self._threads += 1
            arguments = (self._wanted, self._finish)
            threading.Thread(target=_resolve_names, args=arguments, name="resolve", daemon=True).start()
        self._wanted.put(host)

    def _stop_waiting(self, host: str, key: object) -> None:
        """Remove a probe that waits for a name. The lookup continues for later probes of this name."""
        waiting = self._waiting.get(host, [])
        if key in waiting:
            waiting.remove(key)

    def _finish(self, host: str, found: Any) -> None:
        """Store the result of a lookup. Resolver threads call this method."""
        self._finished.append((host, found))
        with self._closed, suppress(BlockingIOError):  # a full pipe also wakes the loop
            if self._waker >= 0:
                os.write(self._waker, b"\0")

    def _notify_probes(self) -> None:
        with suppress(BlockingIOError):
            os.read(self._wakeups, 4096)
        while self._finished:
            host, found = self._finished.popleft()
            for key in self._waiting.pop(host, []):
                self._loop.notify(key, found)


def _resolve_names(wanted: queue.SimpleQueue[str | None], finish: Any) -> None:
    while (host := wanted.get()) is not None:
        found: Any
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except Exception as error:  # noqa: BLE001, the waiting probes report it
            found = error
        finish(host, found)
