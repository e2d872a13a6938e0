"""Run an HTTP service with faults that tests enable by writing to ``/tmp/mode``.

The pod runs this file with ``python3 -c``, so it uses only the standard library. The service reads the mode for each
connection. If the mode changes the address, the service listens on the new address immediately.
"""

from __future__ import annotations

import os
import socket
import threading
import time
from pathlib import Path

MODE = Path("/tmp/mode")  # noqa: S108 - a container of its own
SLOW_S = 120.0
LOOK_S = 0.1


def mode() -> str:
    """Return the enabled fault, or an empty string."""
    try:
        return MODE.read_text().strip()
    except OSError:
        return ""


def place() -> tuple[str, int] | None:
    """Return the address to listen on in the current mode, or None if the service must not listen."""
    port = int(os.environ["PORT"])
    places = {"elsewhere": ("127.0.0.1", port + 1), "pod": (os.environ["POD_IP"], port), "silent": None}
    return places.get(mode(), ("127.0.0.1", port))


def serve(connection: socket.socket) -> None:
    """Answer a request according to the mode."""
    with connection:
        fault = mode()
        if fault == "close":
            return
        request = connection.recv(65536)
        if not request:
            return
        if fault == "slow":
            time.sleep(SLOW_S)
        status = "503 Service Unavailable" if fault in ("error", "relay") else "200 OK"
        body = "no healthy upstream" if fault == "relay" else os.environ["NAME"] + "\n"
        head = f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
        connection.sendall((head + body).encode())


def main() -> None:
    """Listen on the address for the current mode, and change the address with the mode."""
    while True:
        where = place()
        if where is None:
            time.sleep(LOOK_S)
            continue
        with socket.create_server(where) as listener:
            listener.settimeout(LOOK_S)
            while place() == where:
                try:
                    connection, _ = listener.accept()
                except TimeoutError:
                    continue
                connection.settimeout(None)
                threading.Thread(target=serve, args=(connection,), daemon=True).start()


if __name__ == "__main__":
    main()
