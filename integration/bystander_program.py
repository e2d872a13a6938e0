"""Create pods, resolve a name and call a Service until the pod is deleted. Print a line for each attempt.

This program runs in a pod. Its arguments are the Service's host name and port. It never repeats an attempt.
"""

import json
import socket
import ssl
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
PAUSE_S, TIMEOUT_S = 0.5, 30
HOST, PORT = sys.argv[1:]
TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")


def create_pod() -> None:
    """Create a pod and delete it. A scheduling gate keeps it from starting, because webhooks act before that."""
    pods = f"https://kubernetes.default.svc/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}/pods"
    headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"}
    spec = {"containers": [{"name": "main", "image": "unused"}], "schedulingGates": [{"name": "unused"}]}
    body = json.dumps({"metadata": {"generateName": "new-"}, "spec": spec}).encode()
    name = json.loads(_send(urllib.request.Request(pods, body, headers)))["metadata"]["name"]
    _send(urllib.request.Request(f"{pods}/{name}", headers=headers, method="DELETE"))  # noqa: S310 - HTTPS


def resolve_name() -> None:
    """Resolve the Service's name."""
    socket.gethostbyname(HOST)


def call_service() -> None:
    """Send a request to the Service."""
    assert _send(urllib.request.Request(f"http://{HOST}:{PORT}/")) == b"hello\n"


def _send(request: urllib.request.Request) -> bytes:
    with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=TLS) as response:  # noqa: S310 - HTTP or HTTPS
        return bytes(response.read())


def _repeat(attempt: Callable[[], None]) -> None:
    while True:
        try:
            attempt()
            result = "ok"
        except Exception as error:  # noqa: BLE001 - each kind of failure counts
            result = f"failed at {time.strftime('%X')}: {error!r} {getattr(error, 'read', bytes)()!r}"
        sys.stdout.write(f"{attempt.__name__} {result}\n")
        time.sleep(PAUSE_S)


for each in (create_pod, resolve_name, call_service):
    threading.Thread(target=_repeat, args=(each,)).start()
