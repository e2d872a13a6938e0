"""Send requests to the datacenter's Consul servers."""

from __future__ import annotations

import json
from http import HTTPStatus
from pathlib import Path
from typing import Any

from meshkit.base.pod import client
from meshkit.base.pod.errors import ProgramError, StatusError
from meshkit.mesh.keeper.pod.settings import Settings


class ConsulClient:
    """A client that reads the CA and its token for each request, because rotations replace them."""

    def __init__(self, settings: Settings, token_file: str = "") -> None:
        self._settings = settings
        self._token_file = token_file

    def request(self, method: str, path: str, item: Any = None) -> Any:
        """Return the response's JSON. Raise StatusError if Consul refuses, or ProgramError."""
        try:
            trust = client.trust_ca(self._settings.ca_file, self._settings.server_name)
            token = Path(self._token_file).read_text().strip() if self._token_file else ""
        except OSError as error:
            raise ProgramError(f"can't read the CA or the token for Consul: {error}") from error
        headers = {"X-Consul-Token": token} if token else {}
        body = None if item is None else json.dumps(item).encode()
        response = client.request(self._settings.consul_url + path, method, body=body, headers=headers, trust=trust)
        if response.status != HTTPStatus.OK:
            reason = client.format_reason(response.body, token)
            raise StatusError(f"{method} {path}: HTTP {response.status} {reason}", response.status)
        try:
            return json.loads(response.body)
        except ValueError as error:
            raise ProgramError(f"{method} {path}: Consul did not return JSON") from error
