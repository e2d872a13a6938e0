"""Send the request of a trace from a proxy's pod: to the imported Service, or directly to the application's pods."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.base.process.repeats import repeated
from meshkit.clusters.programs.pod_program import Program
from meshkit.diagnosis.trace.common.headers import Headers
from meshkit.diagnosis.trace.exposed.collect import connections
from meshkit.diagnosis.trace.exposed.evidence import ROUND_TRIPS, ExposedEvidence, Proxies, has_failed
from meshkit.diagnosis.trace.exposed.path import ExposedPath
from meshkit.diagnosis.trace.plain.arguments import encode_path
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.direct_tests import LISTEN_S, format_request
from meshkit.services.expose.pod.proxy_view import Json

PROGRAM = Program(
    name="request",
    module="meshkit.diagnosis.trace.exposed.pod.request_program",
    files=("meshkit/diagnosis/trace/exposed/pod/request_program.py", *connections.CALL_FILES),
)


@dataclass(frozen=True)
class Request:
    """The URL path and the headers that the user chose."""

    path: str = "/"
    headers: Headers = field(default=(), repr=False)

    def format(self, path: ExposedPath) -> str:
        """Return the request that the proxies' agents send, with the user's headers."""
        port = path.port
        return format_request(path.exposure.dns_name, port.port, port.protocol, encode_path(self.path), self.headers)


def call_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service. Without headers, the proxy's agent does that, which needs fewer permissions."""
    path = evidence.path
    if request.headers and path.port.protocol != "tcp":
        return measure_import(context, evidence, request)
    began = context.clock.monotonic()
    answer = proxy_status.send_request(context, path.caller, path.key, request.path)
    return answer | {"call_s": context.clock.monotonic() - began}


def may_hide_delay(evidence: ExposedEvidence) -> bool:
    """Return whether a TCP test took long although it reports a short time.

    Without a greeting, the agent times only a tunnel, which has a status, and needs neither DNS nor the Service.
    """
    answer = evidence.answer
    if not answer or not evidence.succeeded or evidence.is_elsewhere or evidence.path.port.protocol != "tcp":
        return False
    return bool(answer["status"] and answer["call_s"] > SLOW_RESPONSE_S + LISTEN_S + ROUND_TRIPS * answer["seconds"])


def measure_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service, and return the times of the lookup and the connection too."""
    path = evidence.path
    answer = send(context, evidence.source, path, request, [path.address])[path.address]
    if path.port.protocol == "tcp" and evidence.is_slow and answer["seconds"] <= SLOW_RESPONSE_S:
        # The proxy accepts a connection at once, so only the agent's tunnel times the path to a silent server.
        return answer | call_import(context, evidence, request)
    return answer


def call_pods(context: Context, evidence: ExposedEvidence, request: Request) -> dict[str, Json]:
    """Call each address of the application from the destination's proxy. A delay counts only if it occurs twice."""
    call = partial(send, context, evidence.destination, evidence.path, request)
    answers = call(evidence.application.addresses)
    slow = [at for at, each in answers.items() if each["seconds"] > SLOW_RESPONSE_S and not has_failed(each)]
    return answers | call(slow) if slow and not evidence.is_slow else answers


@repeated
def send(
    context: Context, side: Proxies, path: ExposedPath, request: Request, addresses: Collection[str]
) -> dict[str, Json]:
    """Send a request from a ready proxy to each ``HOST:PORT``, or for TCP only connect. Return answers by address.

    Only the user's headers and proxies up to 0.3.0 need exec.
    """
    if not request.headers or path.port.protocol == "tcp":
        with suppress(connections.OldProxyError):
            return _ask_agent(context, side, path, request, addresses)
    if path.port.protocol == "tcp":
        return connections.run_program(context, side, connections.PROGRAM, addresses)
    return connections.run_program(context, side, PROGRAM, addresses, request=request.format(path))


def _ask_agent(
    context: Context, side: Proxies, path: ExposedPath, request: Request, addresses: Collection[str]
) -> dict[str, Json]:
    """Return the answers of these addresses. A pod that has just ended has none."""
    to = direct_tests.IMPORT if path.address in addresses and side.place == path.caller else direct_tests.PODS
    query = {"to": to, "test": direct_tests.CALL, "path": encode_path(request.path)}
    found = connections.read_tests(context, side, side.ready[0], path.key, **query)
    if found.keys().isdisjoint(addresses):
        raise connections.create_untested_error(side, addresses)
    return {address: found[address] for address in addresses if address in found}
