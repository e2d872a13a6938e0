"""Create pods, resolve a name and call a Service until the pod is deleted. Print a line for each attempt.

This program runs in a pod. Its arguments are the Service's host name and port. It never repeats an attempt.
"""

import json
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
PAUSE_S, TIMEOUT_S = 1, 30
HOST, PORT = sys.argv[1:]
TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
API = HTTPSConnection("kubernetes.default.svc", timeout=TIMEOUT_S, context=TLS)


def create_pod() -> None:
    """Create a pod and delete it. A scheduling gate keeps it from starting, because webhooks act before that."""
    pods = f"/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}/pods"
    headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"}
    spec = {"containers": [{"name": "main", "image": "unused"}], "schedulingGates": [{"name": "unused"}]}
    API.request("POST", pods, json.dumps({"metadata": {"generateName": "new-"}, "spec": spec}), headers)
    name = json.loads(_read(API))["metadata"]["name"]
    API.request("DELETE", f"{pods}/{name}", headers=headers)
    _read(API)


def resolve_name() -> None:
    """Resolve the Service's name."""
    socket.gethostbyname(HOST)


def call_service() -> None:
    """Send a request to the Service over a new connection."""
    with closing(HTTPConnection(HOST, int(PORT), timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/")
        assert _read(connection) == b"hello\n"


def _read(connection: HTTPConnection) -> bytes:
    response = connection.getresponse()
    body = response.read()
    assert response.status in (200, 201), body
    return body


def _repeat(attempt: Callable[[], None]) -> None:
    while True:
        try:
            attempt()
            result = "ok"
        except Exception as error:  # noqa: BLE001 - each kind of failure counts
            result = f"failed at {time.strftime('%X')}: {error!r}"
        sys.stdout.write(f"{attempt.__name__} {result}\n")
        time.sleep(PAUSE_S)


for each in (create_pod, resolve_name, call_service):
    threading.Thread(target=_repeat, args=(each,)).start()
