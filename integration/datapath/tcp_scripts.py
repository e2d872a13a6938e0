"""Create and play seeded scripts for both ends of a TCP connection, with the standard library alone.

A script has writes, pauses, half-closes, resets, and closes during the other end's upload. Two rules make its outcome
on a direct connection deterministic:

- A reset discards unconfirmed bytes, so an end resets only after the other kernel has confirmed all of its bytes.
- Linux reports a reset only once, to the reader or to the writer. An end observes a reset if either has got it.
"""

import random
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

from datapath.sockets import RESET, describe, receive, reset, wait_for_confirmation

NOISE = random.Random(0).randbytes(51_000_000)  # noqa: S311 - test data
EDGES = (0, 1, 16 << 10, 64 << 10, 128 << 10, 256 << 10, 512 << 10, 1 << 20)
"""Sizes near which records, buffers and windows end."""


@dataclass(frozen=True)
class Role:
    """What one end does in addition to its writes and pauses."""

    reads: str = "to the end"
    """The other values are "all bytes" and "some bytes"."""
    writes_after_reading: bool = False
    after_writing: str = ""
    """The other values are "half-closes" and "uploads", which continues until the connection fails."""
    ending: str = "closes"
    """The other values are "resets" and "closes with unread bytes", which also causes a reset."""


WAITS = Role()
CLOSES = Role(reads="all bytes")
HALF_CLOSES = Role(after_writing="half-closes")
UPLOADS = Role(after_writing="uploads")

CLEAN_PAIRS = (
    (HALF_CLOSES, HALF_CLOSES),
    (HALF_CLOSES, CLOSES),
    (HALF_CLOSES, WAITS),
    (HALF_CLOSES, Role(writes_after_reading=True)),
    (CLOSES, CLOSES),
    (CLOSES, WAITS),
)
RESETTING_PAIRS = (
    (WAITS, Role(reads="all bytes", ending="resets")),
    (WAITS, Role(reads="all bytes", after_writing="half-closes", ending="resets")),
    (HALF_CLOSES, Role(writes_after_reading=True, ending="resets")),
    (UPLOADS, Role(reads="some bytes", ending="resets")),
    (UPLOADS, Role(reads="some bytes", ending="closes with unread bytes")),
    (UPLOADS, Role(reads="some bytes", after_writing="half-closes", ending="closes with unread bytes")),
)


@dataclass(frozen=True)
class Side:
    """The script of one end. ``writes`` has a pause, an offset in NOISE and a size for each write."""

    role: Role
    writes: tuple[tuple[float, int, int], ...]
    read_pauses: tuple[tuple[int, float], ...]
    read_limit: int | None

    @property
    def size(self):
        return sum(size for _, _, size in self.writes)

    def describe_start(self, size, ending):
        """Return the observation of an end that has read the first bytes of this one."""
        return describe(b"".join(NOISE[offset : offset + count] for _, offset, count in self.writes)[:size], ending)


def create_script(seed, large=0, pairs=CLEAN_PAIRS + RESETTING_PAIRS):
    """Return the client's and the server's side. One of them also writes ``large`` bytes."""
    chance = random.Random(seed)  # noqa: S311 - test data

    def choose_size():
        if chance.random() < 0.3:
            return max(0, chance.choice(EDGES) + chance.randint(-1, 1))
        return int(2 ** chance.uniform(0, 21))

    def create_side(role, own_sizes, other_sizes):
        writes = [(chance.choice((0, 0, 0.01, 0.1)), chance.randrange(1_000_000), size) for size in own_sizes]
        size = sum(other_sizes)
        once = [(chance.randint(0, size), 0.3)]
        slow = [(position, 0.005) for position in range(0, size, max(size // 100, 1))]
        limits = {"to the end": None, "all bytes": size, "some bytes": chance.randint(0, size)}
        return Side(role, tuple(writes), tuple(chance.choice(([], [(0, 0.5)], once, slow))), limits[role.reads])

    sizes = [[choose_size() for _ in range(chance.randint(0, 4))] for _ in range(2)]
    if large:
        chance.choice(sizes).append(large)
    client, server = chance.sample(chance.choice(pairs), 2)
    return create_side(client, *sizes), create_side(server, *reversed(sizes))


def predict(own, other):
    """Return what an end observes on a direct connection."""
    if own.read_limit is not None:
        return other.describe_start(own.read_limit, "open")
    has_end = other.role.ending == "closes" or other.role.after_writing == "half-closes"
    return other.describe_start(other.size, "end" if has_end else RESET)


def play(script, client, server):
    """Return what the client and the server have received."""
    with ThreadPoolExecutor(2) as pool:
        return tuple(pool.map(play_side, (client, server), script))


def play_side(connection, own):
    """Play one end's script, and return what that end has received."""
    with connection, ThreadPoolExecutor(1) as pool:
        reading = pool.submit(receive, connection, own.read_limit, own.read_pauses)
        if own.role.writes_after_reading:
            reading.result()
        failure = write(connection, own)
        received = reading.result()
        if own.role.ending != "closes":
            wait_for_confirmation(connection)
        if own.role.ending == "resets":
            reset(connection)
        elif own.role.ending == "closes with unread bytes":
            wait_for_bytes(connection)
    return received._replace(ending=failure) if failure else received


def write(connection, own):
    """Play an end's writes. Return the name of an error that the reader may have missed, or an empty string."""
    try:
        for pause_s, offset, size in own.writes:
            time.sleep(pause_s)
            if size:
                connection.sendall(memoryview(NOISE)[offset : offset + size])
        while own.role.after_writing == "uploads":
            connection.sendall(memoryview(NOISE)[: 1 << 16])
    except BrokenPipeError:  # the reader gets the end, or has got the reset
        return ""
    except OSError as error:
        return type(error).__name__
    if own.role.after_writing == "half-closes":
        with suppress(OSError):  # the reader gets the reset
            connection.shutdown(socket.SHUT_WR)
    return ""


def wait_for_bytes(connection):
    with suppress(ConnectionError):
        connection.recv(1, socket.MSG_PEEK)
