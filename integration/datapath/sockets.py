"""Open both ends of TCP connections in a test, and observe what they receive."""

import fcntl
import hashlib
import select
import socket
import struct
import sys
import termios
import threading
import time
from contextlib import ExitStack, suppress
from typing import NamedTuple

WAIT_S = 60
RESET = "ConnectionResetError"
TCP_CLOSE = 7


class Received(NamedTuple):
    """The size and the digest of what one end has read, and how that direction ended."""

    size: int
    digest: str
    ending: str


class Server(ExitStack):
    """A listening socket. Its connections close when the context exits."""

    def __init__(self, port=0, backlog=4096):
        super().__init__()
        self.socket = self.enter_context(socket.create_server(("127.0.0.1", port), backlog=backlog))
        self.socket.settimeout(WAIT_S)
        self.port = self.socket.getsockname()[1]

    def connect(self, port):
        return self.enter_context(socket.create_connection(("127.0.0.1", port), WAIT_S))

    def accept(self):
        connection = self.enter_context(self.socket.accept()[0])
        connection.settimeout(WAIT_S)
        return connection

    def has_new_connection(self):
        return bool(find_ready([self.socket], 0))

    def open_pair(self, port):
        """Return the client's and the server's end of a connection to a port that leads here."""
        pair = self.connect(port), self.accept()
        assert_open(*pair)
        return pair


class Balancer(Server):
    """A Service before the link. New connections go to the port ``target``."""

    def __init__(self, target):
        super().__init__()
        self.target = target
        self._losses = 0
        self._keeps_every = 1
        self._closes = False
        self.accepted = 0
        self.dropped_bytes = 0
        self.largest_read = 1 << 16
        """The balancer closes a connection on which more bytes arrive at once."""
        threading.Thread(target=self._serve, daemon=True).start()

    def lose_node(self, keeps_every=4):
        """Forward nothing more on the open connections, and only one of ``keeps_every`` new ones."""
        self._losses += 1
        self._keeps_every = keeps_every

    def break_every_other(self, *, closes):
        """Close every other new connection, or leave it without an answer."""
        self._keeps_every = 2
        self._closes = closes

    def _serve(self):
        with suppress(OSError):
            for number in range(10_000):
                client = self.accept()
                self.accepted += 1
                if number % self._keeps_every == 0:
                    self._forward(client)
                elif self._closes:
                    client.close()

    def _forward(self, client):
        try:
            server = self.connect(self.target)
        except ConnectionError:  # the gateway is restarting
            client.close()
            return
        for pair in ((client, server), (server, client)):
            threading.Thread(target=self._copy, args=(*pair, self._losses), daemon=True).start()

    def _copy(self, source, target, losses):
        with suppress(OSError):
            while 0 < len(data := source.recv(1 << 16)) <= self.largest_read:
                if losses == self._losses:
                    target.sendall(data)
                else:
                    self.dropped_bytes += len(data)
        if losses == self._losses:
            with suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)


def find_ready(sockets, timeout_s, event=select.POLLIN):
    """Return the sockets with an event. select() would fail once the tests have reserved 1,024 ports."""
    poller = select.poll()
    for each in sockets:
        poller.register(each, event)
    ready = dict(poller.poll(1000 * timeout_s))
    return [each for each in sockets if each.fileno() in ready]


def assert_open(client, server):
    for sender, receiver in ((client, server), (server, client)):
        sender.sendall(b"x")
        assert receiver.recv(1) == b"x"


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def is_closed(connection):
    """Return whether a connection was reset, or has ended in both directions. The next call still gets the error."""
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_CLOSE


def count_unconfirmed(connection):
    """Return the number of sent bytes that the other kernel has not confirmed."""
    return int.from_bytes(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)), sys.byteorder)


def wait_for_confirmation(connection):
    """Wait until the other kernel has confirmed all bytes and the half-close, or the connection has failed."""
    deadline = time.monotonic() + (connection.gettimeout() or WAIT_S)
    while count_unconfirmed(connection) and not is_closed(connection):
        assert time.monotonic() < deadline, "the other end takes no more bytes"
        time.sleep(0.005)


def fill(connection):
    """Send zeros to an end that does not read, until none has fit for half a second. Return how many were sent."""
    count = 0
    while find_ready([connection], 0.5, select.POLLOUT):
        count += connection.send(bytes(1 << 16))
    return count


def call(port):
    """Return what a client receives that sends nothing. On loopback, a reset can already fail its ``connect``."""
    try:
        with socket.create_connection(("127.0.0.1", port), WAIT_S) as client:
            return receive(client)
    except ConnectionResetError:
        return describe(b"", RESET)


def receive(connection, limit=None, pauses=()):
    """Read to the end, or ``limit`` bytes. ``pauses`` has pairs of a position and the seconds to pause there."""
    digest = hashlib.sha256()
    size = 0
    pauses = sorted(pauses, reverse=True)
    while size != limit:
        while pauses and pauses[-1][0] <= size:
            time.sleep(pauses.pop()[1])
        try:
            data = connection.recv(1 << 18 if limit is None else min(limit - size, 1 << 18))
        except OSError as error:
            return Received(size, digest.hexdigest(), type(error).__name__)
        if not data:
            return Received(size, digest.hexdigest(), "end")
        digest.update(data)
        size += len(data)
    return Received(size, digest.hexdigest(), "open")


def describe(data, ending="end"):
    """Return the observation of an end that has read this data."""
    return Received(len(data), hashlib.sha256(data).hexdigest(), ending)
