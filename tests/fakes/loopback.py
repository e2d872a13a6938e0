"""Simulate ports on the loopback interface of pods, and the pods' lists of sockets."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime
from email.utils import format_datetime

from fakes.clock import START
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.clusters.backends.client_protocols import Reply
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.envoy_admin import ADMIN_PORT

Pages = dict[str, str]


class Loopback:
    """Responses on the loopback interface of each pod.

    ``admin`` contains the pages of Envoy's admin interface, and ``common`` those of all pods. ``replies`` contains the
    responses to requests, and ``tables`` the lines of /proc/net/tcp. ``date`` is the time that the Envoys report.
    """

    def __init__(self, context: str) -> None:
        self._context = context
        self.admin: dict[str, Pages] = {}
        self.common: Pages = {envoy_admin.REFUSAL_STATS: '{"stats": []}', "/certs": '{"certificates": []}'}
        self.replies: dict[str, Reply] = {}
        self.tables: dict[str, list[str]] = {}
        self.sent: list[bytes] = []
        self.date: datetime | None = START
        self.counted: Callable[[], None] = lambda: None

    def get(self, pod: str, port: int, path: str) -> str:
        pages = self.common | self.admin.get(pod, {})
        if path not in pages:
            raise UnreachableError(f"pod {pod}: port {port} does not answer", scope=self._context)
        return pages[path]

    def send(self, pod: str, port: int, payload: bytes, timeout_s: float) -> Reply:
        del timeout_s
        if port == ADMIN_PORT:
            date = f"date: {format_datetime(self.date, usegmt=True)}\r\n" if self.date else ""
            return Reply(f"HTTP/1.1 200 OK\r\n{date}\r\n".encode(), ended=False, took_s=0.01)
        self.sent.append(payload)
        self.counted()
        return self.replies.get(pod, Reply(b"", ended=True, took_s=0.01))

    def sockets(self, pod: str) -> FileContent:
        return FileContent(self._context, self.tables.get(pod))


class FileContent:
    """The lines that ``cat`` prints. Without ``lines``, the command fails."""

    def __init__(self, context: str, lines: list[str] | None) -> None:
        self._context = context
        self._lines = lines

    def send(self, data: bytes) -> None:
        raise AssertionError(data)

    def lines(self, until: float, stopped: Callable[[], bool]) -> Iterator[bytes]:
        del until, stopped
        if self._lines is None:
            raise MeshkitError('exec: "cat": executable file not found in $PATH', scope=self._context)
        return iter([line.encode() for line in self._lines])
