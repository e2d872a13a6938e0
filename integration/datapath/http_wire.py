"""Send exact bytes between a client and a server, and record the HTTP/1 messages that each of them reads."""

import hashlib
import queue
import re
import socket
import threading
from contextlib import contextmanager, suppress

from datapath.mesh import WAIT_S
from ports import reserve_port

from meshkit.services.expose.pod.proxy_names import ERROR_HEADER

DATE = "Date: Thu, 01 Jan 2026 00:00:00 GMT"
HOP_BY_HOP = ("connection", "keep-alive", "transfer-encoding")
"""The headers that describe one connection (RFC 9110, section 7.6.1)."""


def build(first, *headers, body=b""):
    """Return a message with exactly these lines. Each character stands for one byte."""
    return "\r\n".join((first, *headers, "", "")).encode("latin-1") + body


def request(line="GET /", *headers, body=None):
    length = () if body is None else (f"Content-Length: {len(body)}",)
    return build(f"{line} HTTP/1.1", "Host: web", *headers, *length, body=body or b"")


def response(status="200 OK", *headers, body=b"ok"):
    length = () if body is None else (f"Content-Length: {len(body)}",)
    return build(f"HTTP/1.1 {status}", DATE, *headers, *length, body=body or b"")


def chunk(*parts, trailers=()):
    """Return a whole chunked body."""
    return b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in parts) + build("0", *trailers)


def summarize(body):
    """Return a short body itself, or else its length and digest."""
    return bytes(body) if len(body) <= 200 else (len(body), hashlib.sha256(body).hexdigest())


class Peer:
    """One end of a connection."""

    def __init__(self, connection):
        connection.settimeout(WAIT_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = connection
        self.file = connection.makefile("rb")
        self.send = connection.sendall

    def close(self):
        self.file.close()
        self.socket.close()

    def read_head(self):
        """Return the first line and the headers by name, in their order for each name. Both are empty at the end."""
        try:
            return {"line": self._read_line(), "headers": self._read_fields()}
        except (EOFError, ConnectionError):
            return {"line": "", "headers": []}

    def read(self, method=""):
        """Return the next request, or the next response to a request with this method."""
        return self.read_rest(self.read_head(), method)

    def read_rest(self, head, method=""):
        """Return a whole message without its hop-by-hop headers. The body is None unless it looks complete."""
        fields = {name.lower(): value.strip().lower() for name, _, value in (h.partition(":") for h in head["headers"])}
        status = head["line"][9:12] if method else ""
        body, trailers = None, []
        with suppress(EOFError, ConnectionError):
            if method == "HEAD" or status.startswith("1") or status in ("204", "304"):
                body = b""
            elif fields.get("transfer-encoding", "").endswith("chunked"):
                body, trailers = b"".join(iter(self._read_chunk, b"")), self._read_fields()
            elif "content-length" in fields:
                body = self.read_exactly(int(fields["content-length"].split(",")[0]))
            elif head["line"]:
                body = self.file.read() if method else b""
        headers = [each for each in head["headers"] if each.partition(":")[0].lower() not in HOP_BY_HOP]
        return {"line": head["line"], "headers": headers, "body": body and summarize(body), "trailers": trailers}

    def read_exactly(self, size):
        data = self.file.read(size)
        if len(data) < size:
            raise EOFError
        return data

    def _read_line(self):
        line = self.file.readline()
        if not line.endswith(b"\n"):
            raise EOFError
        return line.decode("latin-1").rstrip("\r\n")

    def _read_fields(self):
        return sorted(iter(self._read_line, ""), key=lambda line: line.partition(":")[0].lower())

    def _read_chunk(self):
        size = int(self._read_line().partition(";")[0], 16)
        return self.read_exactly(size + 2)[:-2] if size else b""


@contextmanager
def connect(port):
    peer = Peer(socket.create_connection(("127.0.0.1", port), WAIT_S))
    try:
        yield peer
    finally:
        peer.close()


class Server:
    """Calls ``script`` with the connection whenever a request starts, and keeps the results."""

    def __init__(self):
        self.port = reserve_port()
        self.script = None
        self._calls = []
        self._listener = socket.create_server(("127.0.0.1", self.port), backlog=1000)
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def take_results(self):
        """Wait for the calls of the script that have started, and return their results."""
        calls, self._calls = self._calls, []
        return [each.get(timeout=WAIT_S) for each in calls]

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(Peer(self._listener.accept()[0]),), daemon=True).start()

    def _serve(self, peer):
        with suppress(OSError, ValueError):  # a script may close its connection
            while peer.file.peek(1):
                self._call(peer)
        peer.close()

    def _call(self, *arguments):
        result = queue.SimpleQueue()
        self._calls.append(result)
        try:
            result.put(self.script(*arguments))
        except Exception as error:  # noqa: BLE001 - the test compares it with the result that it expects
            result.put(error)


def talk(server, port, client, script):
    """Run a client at a port, and a script in the server. Return the client's result and those of the script."""
    server.script = script
    with connect(port) as peer:
        result = client(peer)
    return result, server.take_results()


def exchange(server, port, case):
    """Send a request and its response. Return what the server and the client have read, by the part of the message."""

    def respond(peer):
        received = peer.read()
        peer.send(case.response)
        if case.closes:
            peer.close()
        return received

    def ask(peer):
        with suppress(ConnectionError):  # a proxy refuses too large headers before their end
            peer.send(case.request)
        return peer.read(case.request.split()[0].decode())

    answer, requests = talk(server, port, ask, respond)
    seen = {"requests": len(requests)} | {f"request {part}": each[part] for each in requests for part in each}
    if error := find_error(answer):
        return seen | {"error": error}
    answer["headers"] = [re.sub(r"^date: .*", "date: NOW", each) for each in answer["headers"]]
    return seen | {f"response {part}": value for part, value in answer.items()}


def find_error(answer):
    """Return the status and the reason if a proxy has created this response."""
    reasons = [each.partition(": ")[2] for each in answer["headers"] if each.startswith(f"{ERROR_HEADER}:")]
    return reasons and f"{answer['line'][9:12]} {reasons[0]}"
