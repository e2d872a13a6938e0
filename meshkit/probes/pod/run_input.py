"""Create the input of the agent's command ``run``: the request, and a line whenever one of its secrets changes."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from meshkit.probes.transport.secret_values import Readings


class RunInput:
    """A request, and a function that returns the current secrets of its probes."""

    def __init__(self, request: Mapping[str, Any], get_secrets: Callable[[], Readings] = dict) -> None:
        self._request = request
        self._get_secrets = get_secrets
        self._sent: Readings = {}

    def create_first_line(self) -> bytes:
        """Return the request."""
        self._sent = self._get_secrets()
        secrets = {"secrets": self._sent} if self._sent else {}
        return json.dumps({**self._request, **secrets}).encode() + b"\n"

    def send_update(self, send: Callable[[bytes], None]) -> None:
        """Send the secrets if they have changed. Call this method after each line of output."""
        current = self._get_secrets()
        if current != self._sent:
            self._sent = current
            send(json.dumps({"secrets": current}).encode() + b"\n")
