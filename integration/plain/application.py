"""A server for the pods of the tests. The port and the URL path select how it behaves."""

import itertools
import os
import socket
import ssl
import struct
import threading
import time
from contextlib import suppress

HTTP, LOOPBACK, BACKLOG, PROXY_PROTOCOL, GREETING, SILENT, FORWARD_PROXY = 8080, 7001, 7002, 7003, 7004, 7005, 7006
TLS, EXPIRED, EXPIRING, MUTUAL, RESETTING, PICKY = 7443, 7444, 7445, 7446, 7007, 7447
COUNTER = itertools.count()
ADMITTED = [0.0]
CHUNKS = {"stream": b"5\r\nhello\r\n", "invalid": b"zz\r\nhello\r\n0\r\n\r\n"}


def limit_rate():
    """Return the status of a server that allows five requests a second."""
    if time.monotonic() - ADMITTED[-1] < 0.2:
        return 503
    ADMITTED.append(time.monotonic())
    return 200


def work(path):
    time.sleep({"slow": 1.3, "hang": 60}.get(path, 0))
    if path == "allocate":
        _ = b"x" * 300_000_000
    end = time.thread_time() + 0.1
    while path == "compute" and time.thread_time() < end:
        pass


def respond(connection, stream):
    while line := stream.readline(3):
        if line != b"GET":
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
            return
        path = stream.readline().split()[0].decode().rpartition("/")[2] or os.environ.get("DEFAULT", "200")
        while stream.readline().strip():
            pass
        if path == "close":
            return
        work(path)
        status = int(path) if path.isdigit() else 500 if path == "flaky" and next(COUNTER) % 4 == 3 else 200
        status = limit_rate() if path == "limited" else status
        body = b"RBAC: access denied" if path == "0403" else b"x" * (200_000 if path == "large" else 5)
        length = f"Content-Length: {len(body) + (path == 'cut')}"
        if path in CHUNKS:
            length = "Transfer-Encoding: chunked"
            body = CHUNKS[path]
        location = {"301": "/200", "303": "/307", "307": "/303", "308": "http://login.test/"}.get(path, "/302")
        connection.sendall(f"HTTP/1.1 {status} X\r\nLocation: {location}\r\n{length}\r\n\r\n".encode() + body)
        if path == "cut":
            return


def handle(connection, port, context):
    with suppress(OSError), connection:
        if context:
            with connection.dup():  # closing with unread data would reset the connection before the alert is read
                try:
                    connection = context.wrap_socket(connection, server_side=True)
                except OSError:
                    time.sleep(0.3)
                    return
        with connection, connection.makefile("rb") as stream:
            if port == RESETTING:
                connection.recv(1)
            elif port in (GREETING, SILENT):
                connection.sendall(b"220 ready\r\n" if port == GREETING else b"")
                stream.read()
            elif port == FORWARD_PROXY:
                status = 200 if b"GET http://outside.test" in connection.recv(9999) else 503
                connection.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)
                stream.read()
            elif port != PROXY_PROTOCOL or stream.readline().startswith(b"PROXY"):
                respond(connection, stream)


def serve(listener, port, context=None):
    with suppress(OSError):
        while True:
            threading.Thread(target=handle, args=(listener.accept()[0], port, context), daemon=True).start()


def answer(query):
    """Resolve names such as 10-0-0-1_10-0-0-2.ok.test to the addresses in their first label."""
    if not query.endswith(b"\4test\0", 0, -4) or os.environ.get("DEFAULT") == "404":
        time.sleep(0.05)
        return query[:2] + b"\x81\x83" + query[4:]
    if b"\5flaky" in query and next(COUNTER) % 3 == 2:
        return b""
    time.sleep(0.35 * (b"\4slow" in query))
    addresses = query[13 : 13 + query[12]].decode().replace("-", ".").split("_") if query[-3] == 1 else []
    records = b"".join(struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(each) for each in addresses)
    return query[:2] + struct.pack("!5H", 0x8180, 1, len(addresses), 0, 0) + query[12:] + records


def serve_dns(server):
    def reply(query, client):
        if response := answer(query):
            server.sendto(response, client)

    while True:
        threading.Thread(target=reply, args=server.recvfrom(512), daemon=True).start()


def main():
    contexts = {}
    for port, name in {TLS: "good", MUTUAL: "good", PICKY: "good", EXPIRED: "expired", EXPIRING: "expiring"}.items():
        contexts[port] = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        contexts[port].load_cert_chain(f"/files/{name}.crt", f"/files/{name}.key")
    contexts[MUTUAL].verify_mode = ssl.CERT_REQUIRED
    contexts[PICKY].sni_callback = lambda *_: ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    with socket.create_server(("", BACKLOG), backlog=1), socket.socket(type=socket.SOCK_DGRAM) as dns:
        dns.bind(("", 53))
        for port in (LOOPBACK, PROXY_PROTOCOL, GREETING, SILENT, FORWARD_PROXY, RESETTING, *contexts, HTTP):
            listener = socket.create_server(("127.0.0.1" if port == LOOPBACK else "", port))
            threading.Thread(target=serve, args=(listener, port, contexts.get(port)), daemon=True).start()
        serve_dns(dns)


if __name__ == "__main__":
    main()
