"""Define the names and messages that commands share with the observer, which reads pods for users without rights."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

NAME = "meshkit-observer"
"""The name of the Deployment and its objects, and the audience of the callers' tokens."""

NAMESPACE = "meshkit-observer"
LABELS = {"meshkit.dev/observer": "true"}
SELECTOR = "meshkit.dev/observer=true"
PORT = 9100

ON_CALL = "meshkit-on-call"
TEAM = "meshkit-team"
"""The two roles. Each may request tokens for a ServiceAccount of its own name, which has no rights."""

VERSION = 1
"""Increase this number when commands need a page that earlier observers refuse. Keep relaying the earlier pages."""

CERTIFICATE = "/certificate"
"""The path that stands for the certificate with which a Consul server answers."""

# Why the observer has no response: it doesn't relay the request, it can't work itself, the pod doesn't exist, the pod
# can't be reached, the pod has closed the connection, or the pod stays silent.
REFUSED = "refused"
BROKEN = "broken"
ABSENT = "absent"
UNREACHABLE = "unreachable"
CLOSED = "closed"
SILENT = "silent"

CLOSED_BY_POD = re.compile(r"reset by peer|broken pipe", re.IGNORECASE)
"""A pattern for the container runtime's errors about a connection that the pod accepted and then closed."""

MAX_TIMEOUT_S = 14.0
"""The observer must report a silent pod before the command's own port forward times out."""


@dataclass(frozen=True)
class Request:
    """GET requests to a pod's port, on one connection. Without paths, the observer only opens the connection.

    The observer answers in JSON lines. Each response is a line with ``status``, ``headers`` and ``took_s``, and any
    number of lines with ``text``. A line with ``failure`` and ``reason`` ends the answer early.
    """

    pod: str
    namespace: str
    port: int
    paths: Sequence[str]
    timeout_s: float = MAX_TIMEOUT_S
    tokens: Sequence[str] = field(default=(), repr=False)
