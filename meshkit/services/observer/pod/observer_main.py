"""Run the observer: check a caller's request, send it to the pod, and pass the responses on.

The observer serves its pages on loopback, so that only port forwards reach them. It does nothing between requests. For
Consul's servers, it adds its own read-only token.
"""

from __future__ import annotations

import base64
import codecs
import json
import signal
import ssl
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, IncompleteRead, RemoteDisconnected

from meshkit.base.model.observer_protocol import (
    BROKEN,
    CERTIFICATE,
    CLOSED,
    MAX_TIMEOUT_S,
    NAME,
    PORT,
    REFUSED,
    SILENT,
    UNREACHABLE,
    VERSION,
    Request,
)
from meshkit.base.pod import keeper_addresses, pod_http
from meshkit.base.pod.log import ProgramError, QueryError
from meshkit.base.pod.pod_kubernetes import ApiClient, Object, find_server
from meshkit.base.pod.pod_server import Handler, Page, create_json_page, create_server, create_text_page
from meshkit.base.pod.timed_http import ServerVerification
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, GATEWAY_SELECTOR, HTTPS_PORT
from meshkit.services.observer.pod import page_allowlist, relay_tunnels
from meshkit.services.observer.pod.page_allowlist import AllowedPage, Allowlist
from meshkit.services.observer.pod.relay_tunnels import RelayError

SECRET_S = 2
"""The longest time for which the Secret is used without reading it again. A mounted one would lag for a minute."""

NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. Like commands, the observer must reach servers with expired certificates."""

HEADERS = ("date", "server", "x-consul-index", "x-envoy-upstream-service-time")
ADDRESS_PARAMETERS = ("gateways", "back")
"""The parameters of ``/hops`` that make a proxy connect to addresses."""


@dataclass(frozen=True)
class Relay:
    """The relay of one cluster. Threads can share it."""

    api: ApiClient
    allowlist: Allowlist

    def answer(self, request: Request) -> Iterator[Object]:
        """Yield the lines that ``Request`` describes."""
        try:
            pages = self.allowlist.check(request, page_allowlist.review(self.api, request.tokens))
            for page in pages:
                self._check_addresses(page)
            with relay_tunnels.connect(self.api, request) as tunnel:
                yield {}  # restarts the caller's timeout
                yield from self._read_pages(tunnel, request.port, pages)
        except RelayError as error:
            yield {"failure": error.failure, "reason": str(error)}
        except ProgramError as error:
            yield {"failure": BROKEN, "reason": str(error)}
        except TimeoutError:
            yield {"failure": SILENT, "reason": ""}
        except RemoteDisconnected:
            yield {"failure": CLOSED, "reason": ""}
        except ssl.SSLCertVerificationError as error:
            yield {"failure": UNREACHABLE, "reason": f"can't verify the server's certificate: {error.verify_message}"}
        except (OSError, HTTPException, ValueError) as error:  # their texts can contain parts of the response
            yield {"failure": UNREACHABLE, "reason": f"invalid response ({type(error).__name__})"}

    def _check_addresses(self, page: AllowedPage) -> None:
        """Raise RelayError if a proxy would connect to anything but a mesh gateway."""
        wanted = {each for name in ADDRESS_PARAMETERS for each in page.query.get(name, "").split(",") if each}
        if not wanted:
            return
        path = f"/api/v1/namespaces/{self.allowlist.consul_namespace}"
        public = keeper_addresses.get_addresses(self.api.find(f"{path}/configmaps/{keeper_addresses.CONFIG_MAP}") or {})
        pods = self.api.list_objects(f"{path}/pods", labelSelector=GATEWAY_SELECTOR)
        own = {f"{address}:{GATEWAY_CONTAINER_PORT}" for pod in pods if (address := pod["status"].get("podIP"))}
        if not wanted <= {*own, *map(str, public.values())}:
            raise RelayError(REFUSED, "an address doesn't belong to a mesh gateway")

    def _read_pages(self, tunnel: relay_tunnels.Tunnel, port: int, pages: Sequence[AllowedPage]) -> Iterator[Object]:
        if pages and port == HTTPS_PORT:
            yield from self._read_consul(tunnel, pages)
            return
        for page in pages:
            yield from _read_page(tunnel, page, {})

    def _read_consul(self, tunnel: relay_tunnels.Tunnel, pages: Sequence[AllowedPage]) -> Iterator[Object]:
        token, trust = _read_credentials(self.api, time.monotonic() // SECRET_S)
        stream = relay_tunnels.TlsStream(tunnel, trust)
        for page in pages:
            if page.path == CERTIFICATE:
                yield {"status": HTTPStatus.OK, "headers": {}, "took_s": 0.0}
                yield {"text": stream.get_certificate()}
            else:
                yield from _read_page(stream, page, {"X-Consul-Token": token})


def _read_page(stream: relay_tunnels.Stream, page: AllowedPage, headers: dict[str, str]) -> Iterator[Object]:
    began = time.monotonic()
    with relay_tunnels.get(stream, page.target, headers) as response:
        kept = {name: value for name in HEADERS if (value := response.getheader(name))}
        yield {"status": response.status, "headers": kept, "took_s": time.monotonic() - began}
        yield from _read_body(response, page)


def _read_body(response: HTTPResponse, page: AllowedPage) -> Iterator[Object]:
    """Yield a body. Only a page that needs trimming is held in memory, because results of probes can be large."""
    if page.trim and response.status == HTTPStatus.OK:
        yield {"text": json.dumps(page.trim(json.loads(response.read(pod_http.LIMIT))))}
        return
    chunks = iter(lambda: response.read(relay_tunnels.CHUNK_BYTES), b"")
    for text in codecs.iterdecode(chunks, "utf-8", errors="replace"):
        yield {"text": text}
    if response.length:  # with a size, read() accepts an early end
        raise IncompleteRead(b"", response.length)


@lru_cache(maxsize=1)
def _read_credentials(api: ApiClient, _period: float) -> tuple[str, ServerVerification]:
    """Return the read-only token, and the verification of Consul's servers."""
    secret = api.request("GET", api.get_path("api/v1", f"secrets/{NAME}"))
    try:
        data = {key: base64.b64decode(secret["data"][key]).decode() for key in ("token", "ca.crt")}
        trust = pod_http.trust_ca_text(data["ca.crt"], "127.0.0.1")
    except (KeyError, OSError, ValueError) as error:
        raise ProgramError(f"Secret {NAME} is damaged") from error
    trust.context.verify_flags = ssl.VerifyFlags(trust.context.verify_flags | NO_CHECK_TIME)
    return data["token"], trust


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
        return create_json_page(page_allowlist.list_teams(api))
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
