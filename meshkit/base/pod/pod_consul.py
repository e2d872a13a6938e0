"""Send requests to the Consul servers of the pod's datacenter."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError, StatusError


@dataclass(frozen=True)
class Credentials:
    """The CA of the servers as PEM, and an optional ACL token."""

    ca: str
    token: str = field(repr=False)


def read_credentials(ca_file: str, token_file: str = "") -> Credentials:
    """Return the credentials in mounted files. Raise OSError or ValueError."""
    token = Path(token_file).read_text(encoding="utf-8").strip() if token_file else ""
    return Credentials(Path(ca_file).read_text(encoding="ascii", errors="ignore"), token)


@dataclass(frozen=True)
class ConsulClient:
    """A client that threads can share. ``connect`` reads the credentials again, because rotations replace them."""

    url: str
    server_name: str
    get_credentials: Callable[[], Credentials]
    timeout_s: float = pod_http.TIMEOUT_S

    def request(self, method: str, path: str, item: Any = None) -> Any:
        """Send one request. See ``ConsulConnection.request``."""
        with closing(self.connect()) as connection:
            return connection.request(method, path, item)

    def connect(self) -> ConsulConnection:
        """Return a connection for requests that must reach the same server. Raise ProgramError."""
        try:
            credentials = self.get_credentials()
            kept = pod_http.take_connection(
                (self.url, self.server_name, credentials.ca), partial(self._open, credentials)
            )
        except (OSError, ValueError) as error:
            reason = error if isinstance(error, OSError) else "the text is empty or has invalid characters"
            raise ProgramError(f"can't read Consul's CA or token: {reason}") from error
        return ConsulConnection(kept, credentials.token, self.timeout_s)

    def _open(self, credentials: Credentials) -> pod_http.Connection:
        return pod_http.Connection(self.url, pod_http.trust_ca_text(credentials.ca, self.server_name))


class ConsulConnection:
    """One connection to a server. Each new connection resolves the name of the servers' Service again."""

    def __init__(self, kept: pod_http.KeptConnection, token: str, timeout_s: float) -> None:
        self._kept = kept
        self._token = token
        self._timeout_s = timeout_s

    def request(self, method: str, path: str, item: Any = None) -> Any:
        """Return the response's JSON. Raise StatusError with Consul's reason, or ProgramError."""
        headers = {"X-Consul-Token": self._token} if self._token else {}
        body = None if item is None else json.dumps(item).encode()
        response = self._kept.connection.request(path, method, body=body, headers=headers, timeout_s=self._timeout_s)
        page = path.partition("?")[0]
        if response.status != HTTPStatus.OK:
            self._kept.connection.close()  # another server may do better
            reason = pod_http.format_reason(response.body, self._token)
            # Released commands classify the errors in a proxy's status by the start of this text.
            raise StatusError(f"HTTP {response.status} for {page}: {reason}", response.status)
        try:
            return json.loads(response.body)
        except (ValueError, RecursionError) as error:
            raise ProgramError(f"Consul did not return JSON for {page}") from error

    def close(self) -> None:
        """Give the connection back for later requests."""
        self._kept.give_back()
