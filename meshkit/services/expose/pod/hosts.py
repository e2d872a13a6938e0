"""Check the external hosts that have an alternative. Spare the others, because servers log such checks."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from meshkit.base.protocols import blocking, catalog
from meshkit.base.protocols.steps import Hello
from meshkit.services.expose.pod.names import PROXY
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.view import Export

TIMEOUT_S = 5.0
LISTEN_S = 0.25
CAREFUL_S = 10.0
"""The pause between checks of a server that may count connections."""

PATIENT_CHECKS = 20
"""Each of this many checks waits longer for a greeting. MySQL may greet late, and blocks after 100 that don't wait."""

PATIENT_S = 3.0


class HostChecker:
    """Connects to hosts, and leaves as their protocols expect."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._counts: dict[str, int] = {}
        self._greeters: dict[str, float] = {}
        """The time of the next check of each server that has greeted."""

    def __call__(self) -> None:
        """Check each host that is due."""
        view = self._state.get().view
        failed = set()
        for each in view.exports:
            key = each["key"]
            if not (each["host"] and each["has_alternative"]):
                continue
            is_due = time.monotonic() >= self._greeters.get(key, 0)
            works = self._works(each) if is_due else key not in view.failed_hosts
            if not works:
                failed.add(key)
        self._state.update_view(failed_hosts=frozenset(failed))

    def _works(self, export: Export) -> bool:
        try:
            connection = socket.create_connection((export["host"], export["port"]), TIMEOUT_S)
        except OSError:
            return False
        with connection, suppress(OSError, EOFError):
            if export["protocol"] == "tcp":
                return answer_greeting(connection, self._get_patience_s(export), partial(self._spare, export["key"]))
        return True

    def _spare(self, key: str, protocol: str) -> None:
        if protocol in catalog.RISKS:
            self._greeters[key] = time.monotonic() + CAREFUL_S

    def _get_patience_s(self, export: Export) -> float:
        key = export["key"]
        if key in self._greeters or export["port"] in catalog.GREETING_PORTS:
            return CAREFUL_S
        self._counts[key] = self._counts.get(key, 0) + 1
        return PATIENT_S if self._counts[key] % PATIENT_CHECKS == 1 else LISTEN_S


def answer_greeting(connection: socket.socket, wait_s: float, notice: Callable[[str], None] = lambda _: None) -> bool:
    """Leave a server that speaks first, and pass its protocol to ``notice``. Return False if the server refuses."""
    if not (greeting := blocking.listen(connection, wait_s)):
        return True
    notice(catalog.recognize(greeting))
    _, answer = blocking.leave(connection, greeting, Hello(PROXY), TIMEOUT_S)
    return not (answer and answer.outcome == "refused")
