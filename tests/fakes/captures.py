"""Simulate ephemeral containers with a capture program that sends packets from the test."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs.pod_program import LOADER
from meshkit.diagnosis.capture.capture_container import PROGRAM
from meshkit.diagnosis.capture.pod import captured_packets
from meshkit.diagnosis.capture.pod.captured_packets import Packet

MOMENT_S, MAX_S = 0.01, 60.0
"""``MOMENT_S`` is the interval between empty chunks, in seconds.

If meshkit doesn't stop a program, the program ends after ``MAX_S`` seconds.
"""

Fetch = Callable[[], Iterator[bytes]]


def packet(one: Packet) -> bytes:
    """Return a packet as the program sends it."""
    return captured_packets.pack_packet(one, len(one.data))


def counts(lost: int = 0) -> bytes:
    """Return the program's message about dropped packets."""
    return captured_packets.pack_message(lost=lost)


@dataclass
class Captures:
    """The capture programs in a cluster's gateway pods.

    ``packets`` contains the packets of each pod. For pods in ``raw``, the program sends these bytes instead, and a
    MeshkitError means a lost connection. With ``pod_security``, containers can't have NET_RAW. ``waiting`` is the
    reason why containers don't start.
    """

    packets: dict[str, Sequence[Packet]] = field(default_factory=dict)
    raw: dict[str, Sequence[bytes | MeshkitError]] = field(default_factory=dict)
    lost: int = 0
    pod_security: str = ""
    waiting: str = ""
    requests: dict[str, dict[str, Any]] = field(default_factory=dict)
    stopped: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)

    def admit(self, context: str, pod: Manifest, body: Manifest) -> Manifest:
        """Return the pod's status after the API server and the kubelet have added new containers."""
        before = pod["spec"].get("ephemeralContainers") or []
        after = body["spec"]["ephemeralContainers"]
        if after[: len(before)] != before:
            raise MeshkitError("existing ephemeral containers may not be changed or removed", scope=context)
        added = after[len(before) :]
        if self.pod_security and any("NET_RAW" in c["securityContext"]["capabilities"]["add"] for c in added):
            name = pod["metadata"]["name"]
            raise ForbiddenError(f'{context}: pods "{name}" is forbidden: violates PodSecurity "{self.pod_security}"')
        state = {"waiting": {"reason": self.waiting}} if self.waiting else {"running": {}}
        known = pod.get("status", {}).get("ephemeralContainerStatuses") or []
        return {"ephemeralContainerStatuses": [*known, *({"name": c["name"], "state": state} for c in added)]}

    @contextmanager
    def run(self, pod: str, command: Sequence[str]) -> Iterator[Any]:
        """Run the program in a pod."""
        assert command[3] == LOADER
        self.requests[pod] = json.loads(command[4])
        yield _Program(self, pod)
        self.left.append(pod)


class _Program:
    def __init__(self, captures: Captures, pod: str) -> None:
        self._captures = captures
        self._pod = pod
        self._told = threading.Event()

    def send(self, data: bytes) -> None:
        if data == captured_packets.STOP:
            self._told.set()
            self._captures.stopped.append(self._pod)
        else:
            assert data in (captured_packets.HEARTBEAT, PROGRAM.archive)

    def chunks(self, until: float) -> Iterator[bytes]:
        del until
        if self._pod in self._captures.raw:
            for chunk in self._captures.raw[self._pod]:
                if isinstance(chunk, Exception):
                    raise chunk
                yield chunk
        else:
            yield counts()
            yield b"".join(packet(one) for one in self._captures.packets.get(self._pod, ()))
        deadline = monotonic() + MAX_S
        while not self._told.wait(MOMENT_S) and monotonic() < deadline:
            yield b""
        yield captured_packets.pack_message(lost=self._captures.lost, ended=True)
