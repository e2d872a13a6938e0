"""Read a list of tasks from each line of stdin, and write their results as one line to stdout."""

from __future__ import annotations

import json
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from meshkit.diagnosis.trace.plain.pod import held_connections, request_exchange, stub_resolver, trace_messages

HEARTBEAT_S = 2
MAX_THREADS = 48
ABANDONED_S = 600
"""Time without tasks after which the program ends, because a lost connection doesn't always close stdin."""

RUNNERS: dict[str, Callable[[Any], object]] = {
    "Request": request_exchange.send,
    "Question": stub_resolver.resolve,
    "Traceroute": held_connections.find_routers,
    "Burst": held_connections.hold,
}


def main() -> None:
    """Run tasks until stdin ends. The first argument is the container's name."""
    threading.Thread(target=_keep_container, args=(sys.argv[1],), daemon=True).start()
    threading.Thread(target=held_connections.METER.run, daemon=True).start()
    with ThreadPoolExecutor(MAX_THREADS) as pool:
        for line in sys.stdin:
            signal.alarm(0)
            running = []
            for kind, fields, pause_s in json.loads(line):
                running.append(pool.submit(RUNNERS[kind], getattr(trace_messages, kind)(**fields)))
                time.sleep(pause_s)
            sys.stdout.write(json.dumps([vars(each.result()) for each in running]) + "\n")
            sys.stdout.flush()
            signal.alarm(ABANDONED_S)


def _keep_container(name: str) -> None:
    """Send heartbeats to the container's main process, which exits without them."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        while True:
            with suppress(OSError):
                sender.sendto(b".", f"\0{name}")
            time.sleep(HEARTBEAT_S)
