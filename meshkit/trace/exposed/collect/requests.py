"""Send the request of a trace from a proxy's pod: to the imported Service, or directly to the application's pods."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from meshkit.expose import proxy_status
from meshkit.expose.pod.names import PROXY
from meshkit.expose.pod.trial_requests import GRPC
from meshkit.expose.pod.view import Json
from meshkit.federation.context import Context
from meshkit.pods.program import Program
from meshkit.protocols.headers import override
from meshkit.runtime.repeats import repeated
from meshkit.trace.exposed.collect import namespaces
from meshkit.trace.exposed.evidence import ExposedEvidence, ExposedPath, Proxies
from meshkit.trace.headers import Headers
from meshkit.trace.plain.arguments import DEFAULT_PORTS, encode_path

PROGRAM = Program(
    name="request",
    module="meshkit.trace.exposed.collect.request_program",
    files=("meshkit/trace/exposed/collect/request_program.py", "meshkit/expose/pod/names.py"),
)
EMPTY_MESSAGE = "\0" * 5


@dataclass(frozen=True)
class Request:
    """The URL path and the headers that the user chose."""

    path: str = "/"
    headers: Headers = field(default=(), repr=False)

    def format(self, path: ExposedPath) -> str:
        """Return the request that the proxies' agents send, with the user's headers."""
        host = path.exposure.dns_name if path.port.port == DEFAULT_PORTS["http"] else path.address
        defaults = {"Host": host, "User-Agent": PROXY}
        start = f"GET {encode_path(self.path)}"
        body = ""
        if path.port.protocol == "grpc":
            start = "POST /grpc.health.v1.Health/Check"
            body = EMPTY_MESSAGE
            defaults |= GRPC | {"Content-Length": str(len(body))}
        lines = (f"{name}: {value}" for name, value in override(defaults.items(), self.headers))
        return "\r\n".join((f"{start} HTTP/1.1", *lines, "", body))


def call_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service. Without headers, the proxy's agent does that, which needs fewer permissions."""
    path = evidence.path
    if request.headers and path.port.protocol != "tcp":
        return measure_import(context, evidence, request)
    return proxy_status.send_request(context, path.caller, path.key, request.path)


def measure_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service, and return the times of the lookup and the connection too."""
    path = evidence.path
    return send(context, evidence.source, request.format(path), [path.address])[path.address]


@repeated
def send(context: Context, side: Proxies, request: str, addresses: Collection[str]) -> dict[str, Json]:
    """Send a request from a ready proxy to each ``HOST:PORT``. Return the answers by address."""
    return namespaces.run_program(context, side, PROGRAM, addresses, request=request)
