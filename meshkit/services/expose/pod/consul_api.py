"""Send requests to the Consul servers of the proxy's datacenter."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Any

from meshkit.base.pod import client
from meshkit.base.pod.errors import StatusError
from meshkit.services.expose.pod.view import Json, View

TIMEOUT_S = 5.0


class ConsulApi:
    """One connection to a server. Each new connection resolves the name of the servers' Service again."""

    def __init__(self, view: View, timeout_s: float = TIMEOUT_S) -> None:
        host, _, port = view.config["consul"].rpartition(":")
        trust = client.trust_ca_text(view.credentials["ca.crt"], f"server.{view.config['datacenter']}.consul")
        self._token = view.credentials["token"]
        self._connection = client.Connection(host, int(port), timeout_s, trust)

    def request(self, method: str, path: str, item: Json | None = None) -> Any:
        """Return the parsed response. Raise StatusError with Consul's reason, or the errors of ``http.client``."""
        body = json.dumps(item) if item else None
        self._connection.request(method, path, body, {"X-Consul-Token": self._token})
        response = self._connection.getresponse()
        content = response.read(client.LIMIT)
        if response.status == HTTPStatus.OK:
            return json.loads(content)
        reason = client.format_reason(content, self._token)
        raise StatusError(f"HTTP {response.status} for {path.partition('?')[0]}: {reason}", response.status)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()
