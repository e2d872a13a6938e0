"""Serve the observer's pages on loopback, so that only port forwards reach them. It does nothing between requests."""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus

from meshkit.base.model.observer_protocol import MAX_TIMEOUT_S, PORT, VERSION, Request
from meshkit.base.pod.log import ProgramError, QueryError
from meshkit.base.pod.pod_kubernetes import ApiClient, find_server
from meshkit.base.pod.pod_server import Handler, Page, create_json_page, create_server, create_text_page
from meshkit.services.observer.pod import scopes
from meshkit.services.observer.pod.allowlist import Allowlist
from meshkit.services.observer.pod.relay import Relay

POLL_S = 60.0
"""How often an idle server looks for connections that take too long."""


def create_pages(relay: Relay) -> dict[str, Handler]:
    """Return the handlers by path."""
    return {
        "/version": lambda _: create_json_page(VERSION),
        "/teams": lambda _: _list_teams(relay.api),
        "/relay": partial(_relay, relay),
    }


def _list_teams(api: ApiClient) -> Page:
    try:
        return create_json_page(scopes.list_teams(api))
    except ProgramError as error:
        return create_text_page(str(error), HTTPStatus.SERVICE_UNAVAILABLE)


def _relay(relay: Relay, query: Mapping[str, str]) -> Page:
    try:
        fields = json.loads(query["request"])
        request = Request(
            pod=str(fields["pod"]),
            namespace=str(fields["namespace"]),
            port=int(fields["port"]),
            paths=list(map(str, fields["paths"])),
            timeout_s=min(MAX_TIMEOUT_S, float(fields["timeout_s"])),
            tokens=list(map(str, fields["tokens"])),
        )
    except (KeyError, TypeError, ValueError, OverflowError, RecursionError) as error:
        raise QueryError('parameter "request" is invalid') from error
    lines = (json.dumps(line).encode() + b"\n" for line in relay.answer(request))
    return Page(HTTPStatus.OK, "application/jsonl", lines)


def main() -> None:
    """Run the observer until SIGTERM. The arguments are the namespaces of Consul and of the shared proxies."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    relay = Relay(ApiClient(find_server()), Allowlist(*sys.argv[1:]))
    create_server("127.0.0.1", PORT, create_pages(relay)).serve_forever(POLL_S)
