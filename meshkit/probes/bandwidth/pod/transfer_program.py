"""Run the sender or the receiver. The request is a JSON line on stdin, and the events are JSON lines on stdout.

The program ends when stdin closes, and at the latest after the request's ``lifetime_s``.
"""

from __future__ import annotations

import errno
import json
import math
import os
import signal
import statistics
import sys
import threading
from typing import Any

from meshkit.probes.bandwidth.pod import transfer_receiver, transfer_sender, transfer_sockets
from meshkit.probes.bandwidth.pod.transfer_sender import Sender, Target, Test, TransferError

IDLE_S = 1.0


def main() -> None:
    """Run the role in the first argument: ``send`` or ``receive``."""
    request = json.loads(sys.stdin.buffer.readline())
    signal.alarm(math.ceil(request["lifetime_s"]) + 1)
    threading.Thread(target=_exit_with_stdin, daemon=True).start()
    try:
        if sys.argv[1] == "send":
            _send(request)
        else:
            _receive(request)
    except TransferError as error:
        _emit("error", kind=error.kind, text=str(error))


def _send(request: dict[str, Any]) -> None:
    target = Target(**request["target"])
    with transfer_sender.connect(target, [transfer_sockets.PING]) as (ping,):
        idle = Sender(
            test=Test(min(IDLE_S, request["seconds"]), max_bytes=1), ping=ping, data=[], announce=lambda _: None
        ).run()
    _emit("idle", **idle)
    rtt_s = statistics.median(idle["rtts"] or [0.0])
    test = Test(
        seconds=request["seconds"], max_bytes=request["max_bytes"], max_in_flight=request["max_in_flight"], rtt_s=rtt_s
    )
    for count in request["connections"]:
        with transfer_sender.connect(target, [transfer_sockets.PING, *[transfer_sockets.DATA] * count]) as (
            ping,
            *data,
        ):
            result = Sender(test, ping, data, _emit).run()
        _emit("result", connections=count, **result)


def _receive(request: dict[str, Any]) -> None:
    try:
        server = transfer_receiver.Receiver(transfer_receiver.Settings(**request))
    except OSError as error:
        kind = "in_use" if error.errno == errno.EADDRINUSE else "not_listening"
        raise TransferError(kind, os.strerror(error.errno or 0).lower()) from error
    _emit("listening", port=server.port)
    server.run()


def _emit(event: str, **fields: Any) -> None:
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()


def _exit_with_stdin() -> None:
    while os.read(0, 4096):
        pass
    os._exit(0)
