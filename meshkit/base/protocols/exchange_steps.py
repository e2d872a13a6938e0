"""Define the steps and the result of an exchange."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from typing import Literal

MAX_BYTES = 65_536
"""The most that an exchange reads for one message."""

MAX_TEXT = 300

Outcome = Literal["served", "login", "refused", "doubtful", "foreign"]
"""``doubtful`` is a refusal that may not apply to the application's own user. ``foreign`` is another protocol."""

TlsMode = Literal["prefer", "require", "verify", "disable"]


@dataclass(frozen=True)
class Send:
    """Send all of these bytes."""

    data: bytes


@dataclass(frozen=True)
class Receive:
    """Wait for data, and pass it to the exchange. No bytes mean that the server has closed the connection."""


@dataclass(frozen=True)
class StartTls:
    """Continue with TLS on the same connection."""


@dataclass(frozen=True)
class Hello:
    """What a client tells the server in its first message. ``user`` and ``database`` are only for PostgreSQL."""

    client: str = "meshkit"
    authority: str = ""
    path: str = "/"
    is_secure: bool = False
    user: str = ""
    database: str = ""
    tls_mode: TlsMode = "prefer"
    padding: int = 0
    asks_role: bool = False
    """Whether to ask Redis if it is a replica."""
    headers: Sequence[tuple[str, str]] = field(default=(), repr=False)


@dataclass(frozen=True)
class Answer:
    """The server's answer. ``text`` is its version or its own error, and ``status`` is the status of HTTP/2."""

    outcome: Outcome
    text: str = ""
    status: int = 0
    replica_set: str = ""
    members: tuple[str, ...] = ()
    """The servers to which clients connect next, as HOST:PORT."""


Step = Send | Receive | StartTls
Exchange = Generator[Step, bytes, Answer]
"""The code that runs an exchange raises the errors of its steps in the generator."""


class Inbox:
    """The bytes that an exchange has received and not used yet. Reading raises EOFError if the server closes."""

    def __init__(self, data: bytes = b"") -> None:
        self.data = data

    def peek(self, count: int) -> Generator[Step, bytes, bytes]:
        """Wait for ``count`` bytes, and return all unused bytes."""
        while len(self.data) < count:
            if not (more := (yield Receive())):
                raise EOFError
            self.data += more
        return self.data

    def take(self, count: int) -> Generator[Step, bytes, bytes]:
        """Return the next ``count`` bytes."""
        data = yield from self.peek(count)
        self.data = data[count:]
        return data[:count]

    def take_line(self) -> Generator[Step, bytes, bytes]:
        """Return the next line without its end, or the start of a line that is too long."""
        while b"\n" not in self.data and len(self.data) < MAX_BYTES:
            yield from self.peek(len(self.data) + 1)
        line, _, self.data = self.data.partition(b"\n")
        return line.rstrip(b"\r")


def decode(data: bytes) -> str:
    """Return a server's text as one printable line. Cut it between words, so that no part of a secret remains."""
    words = "".join(each if each.isprintable() else " " for each in data.decode(errors="replace")).split()
    line = ""
    for word in words:
        if len(line) + len(word) > MAX_TEXT:
            return f"{line} ...".strip()
        line = f"{line} {word}".strip()
    return line
