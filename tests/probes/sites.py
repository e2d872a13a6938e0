"""Run HTTP servers, proxies and line-based servers whose answers a test chooses."""

import socket
import threading
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.client import parse_headers

from probes import responders


@dataclass
class Request:
    """What a site has received. ``certificate`` is the client's."""

    method: str
    path: str
    headers: object
    body: bytes
    certificate: object


@dataclass
class Site:
    """A running server, and its requests so far."""

    url: str = ""
    port: int = 0
    requests: list = field(default_factory=list)


def reply(status=200, body="", *headers):
    content = body.encode() if isinstance(body, str) else body
    return "\r\n".join([f"HTTP/1.1 {status} X", f"Content-Length: {len(content)}", *headers, "", ""]).encode() + content


def redirect(location, *headers, status=302):
    return reply(status, "", f"Location: {location}", *headers)


def read_request(connection):
    with connection.makefile("rb") as file:
        words = file.readline().decode("latin-1").split()
        if len(words) != 3:
            raise ConnectionError
        headers = parse_headers(file)
        body = file.read(int(headers["Content-Length"] or 0))
        while headers["Transfer-Encoding"] and (chunk := file.read(int(file.readline(), 16) + 2)[:-2]):
            body += chunk
    return Request(*words[:2], headers, body, getattr(connection, "getpeercert", bool)())


@contextmanager
def _serve(handle, context=None):
    site = Site()

    def serve(connection):
        request = read_request(connection)
        site.requests.append(request)
        handle(connection, request)

    with responders.tls(context, serve) if context else responders.tcp(serve) as site.port:
        site.url = f"{'https' if context else 'http'}://127.0.0.1:{site.port}"
        yield site


def serve_site(answer, context=None):
    """Answer with bytes, with the bytes for a path, or with the result of a function of the request."""

    def handle(connection, request):
        chosen = answer[request.path] if isinstance(answer, dict) else answer
        connection.sendall(chosen(request) if callable(chosen) else chosen)

    return _serve(handle, context)


def serve_tunnels(login=None):
    """Answer CONNECT to any name with a tunnel to that port on loopback, if Proxy-Authorization equals ``login``."""

    def handle(connection, request):
        if login and request.headers["Proxy-Authorization"] != login:
            connection.sendall(reply(407))
            return
        with socket.create_connection(("127.0.0.1", int(request.path.rpartition(":")[2]))) as target:
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            back = threading.Thread(target=_copy, args=(target, connection), daemon=True)
            back.start()
            _copy(connection, target)
            back.join()

    return _serve(handle)


def _copy(source, sink):
    with suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def talk(*script):
    """Return a server that sends each bytes object, requires each text, starts TLS at a context, and then closes."""

    def serve(connection):
        for place, step in enumerate(script):
            if isinstance(step, bytes):
                connection.sendall(step)
            elif callable(step):
                step(connection)
            elif not isinstance(step, str):
                with step.wrap_socket(connection, server_side=True) as secure:
                    talk(*script[place + 1 :])(secure)
                return
            elif b"".join(connection.recv(1) for _ in step) != step.encode("latin-1"):
                return

    return serve
