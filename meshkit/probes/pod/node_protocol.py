"""Define the ports of the programs for nodes, and serve their JSON requests."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any

from meshkit.base.pod.log import log_bug
from meshkit.base.pod.pod_server import Handler, RequestHandler, Server, create_json_page, create_server

CONTROL_PORT = 9181
"""On loopback, a temporary agent takes its probes here. The collector takes the agents' reports on this port."""

METRICS_PORT = 9100
MAX_BODY_BYTES = 1 << 20

Action = Callable[[Mapping[str, Any]], Any]
"""A function that returns the answer to a request. It raises PermissionError to refuse the request."""


def create_json_server(address: str, port: int, pages: Mapping[str, Handler], action: Action) -> Server:
    """Return a server with these pages, which passes the JSON of each POST request to ``action``."""

    class JsonHandler(RequestHandler):
        def do_POST(self) -> None:  # noqa: N802, http.server looks for it
            try:
                length = int(self.headers.get("Content-Length", ""))
                if not 0 < length <= MAX_BODY_BYTES:
                    self.send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
                    return
                answer = action(json.loads(self.rfile.read(length)))
            except PermissionError:
                self.send_error(HTTPStatus.FORBIDDEN)
            except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
                log_bug("request", error)  # only meshkit sends these requests, so one of the two sides has a bug
                self.send_error(HTTPStatus.BAD_REQUEST)
            else:
                self._send_page(create_json_page(answer))

    server = create_server(address, port, pages)
    server.RequestHandlerClass = JsonHandler
    return server
