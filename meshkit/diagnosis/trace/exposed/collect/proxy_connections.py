"""Open test connections from the pods of proxies. Only proxies up to 0.3.0 need exec for that."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from functools import partial
from http import HTTPStatus
from time import monotonic
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, NotFoundError, UnreachableError
from meshkit.base.process.repeats import repeated
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.programs.pod_program import Program
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, Proxies
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONTROL_CONTAINER, GREETING_FILES, REFUSAL
from meshkit.services.expose.pod.proxy_view import Json, View

CONNECT_S = 20.0
CALL_FILES = (
    "meshkit/base/pod/timed_http.py",
    "meshkit/services/expose/pod/timed_calls.py",
    "meshkit/services/expose/pod/proxy_names.py",
    *GREETING_FILES,
)
PROGRAM = Program(
    name="connect",
    module="meshkit.diagnosis.trace.exposed.pod.connect_program",
    files=("meshkit/diagnosis/trace/exposed/pod/connect_program.py", *CALL_FILES),
)


class OldProxyError(UnreachableError):
    """A proxy lacks the page for direct tests."""


def connect_to_applications(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, dict[str, str]]:
    """Connect to the first ready addresses of exported ports. Return the results by port and address.

    Leave out the ports that the proxy's status lacks, because another cause reports an outdated proxy.
    """
    pod = side.ready[0]
    known = side.pages[pod]["exports"] if pod in side.pages else [each["key"] for each in side.config["exports"]]
    served = [key for key in known if key in keys]
    try:
        pages = call_each(partial(read_tests, context, side, pod), served, limit=direct_tests.MAX_PAGES)
    except OldProxyError:
        addresses = read_addresses(context, side, keys)
        results = _connect_by_exec(context, side, {address for each in addresses.values() for address in each})
        return {key: {address: results[address] for address in each} for key, each in addresses.items()}
    return {key: _describe(page) for key, page in zip(served, pages, strict=True)}


def read_addresses(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, list[str]]:
    """Return the first ready addresses of exported ports as ``HOST:PORT``."""
    exports = [each for each in View(config=side.config).exports if each["key"] in keys]
    services = (each["member"]["service"] if "member" in each else each["service"] for each in exports)
    homes = {service.rpartition("/")[0] or side.place.namespace for service in services}
    if not homes:
        return {}
    namespace = homes.pop() if len(homes) == 1 else ""  # a team may list only its own namespace
    slices = context.kube[side.place.datacenter].list(
        "endpointslices.v1.discovery.k8s.io", namespace, selector="kubernetes.io/service-name"
    )
    view = View(config=side.config, slices=slices)
    return {each["key"]: direct_tests.list_addresses(view, each) for each in exports}


def connect(context: Context, side: Proxies, addresses: Collection[str]) -> dict[str, str]:
    """Connect from a ready proxy to one import: to its name, or to the addresses of its Service and its proxies."""
    key, to = _find_import(side, addresses)
    pod = side.ready[0]
    try:
        results = _describe(read_tests(context, side, pod, key, to=to))
    except OldProxyError:
        return _connect_by_exec(context, side, addresses)
    if missing := sorted(set(addresses) - results.keys()):
        raise create_untested_error(side, missing)
    return {address: results[address] for address in addresses}


def read_tests(context: Context, side: Proxies, pod: str, key: str, **query: str) -> Json:
    """Let a proxy's agent test a port. Return the results by address, or raise OldProxyError or another error."""
    place = side.place
    path = f"{direct_tests.PAGE}?{urlencode({'key': key, **query})}"
    try:
        status, body = context.kube[place.datacenter].pod_get(pod, place.namespace, AGENT_PORT, path)
        if status == HTTPStatus.OK:
            return dict(json.loads(body))
    except (ValueError, TypeError, NotFoundError) as error:
        raise UnreachableError(f"can't read the response of pod {pod}", scope=str(place)) from error
    if status == HTTPStatus.NOT_FOUND:
        hint = "upgrade the proxies: meshkit federate"
        raise OldProxyError(f"pod {pod} is too old for this test", hint=hint, scope=str(place))
    raise MeshkitError(f"pod {pod} refused the test: {body}", scope=str(place))


def create_untested_error(side: Proxies, addresses: Collection[str]) -> MeshkitError:
    """Return the error for addresses that Kubernetes lists, but that the proxy has not read."""
    text = f"can't test {', '.join(addresses)}, because the proxy has other addresses for this port"
    return MeshkitError(text, hint="look for outdated proxies: meshkit check", scope=str(side.place))


def _find_import(side: Proxies, addresses: Collection[str]) -> tuple[str, str]:
    """Return the port's key and the page's name for these addresses, because an agent accepts no address."""
    for port in View(config=side.config).imports:
        if f"{port['hostname']}:{port['port']}" in addresses:
            return port["key"], direct_tests.IMPORT
        if any(f"{pod.address}:{port['listen']}" in addresses for pod in side.pods):
            return port["key"], direct_tests.ENTRANCES
    raise create_untested_error(side, addresses)


def _describe(results: Json) -> dict[str, str]:
    return {
        address: f"{REFUSAL}{each['refusal']}" if "refusal" in each else each["error"] or CONNECTED
        for address, each in results.items()
    }


@repeated
def _connect_by_exec(context: Context, side: Proxies, addresses: Collection[str]) -> dict[str, str]:
    if not addresses:
        return {}
    results = run_program(context, side, PROGRAM, addresses, arguments=(CONNECTED, REFUSAL))
    return {address: str(result) for address, result in results.items()}


def run_program(  # noqa: PLR0913 - a program, its place and its input
    context: Context,
    side: Proxies,
    program: Program,
    addresses: Collection[str],
    *,
    arguments: Sequence[str] = (),
    request: str = "",
) -> Json:
    """Run a program in a ready proxy, with the addresses and the request on stdin. Return its results by address."""
    kube = context.kube[side.place.datacenter]
    pod = side.ready[0]
    with program.execute(
        kube, *arguments, pod=pod, namespace=side.place.namespace, container=CONTROL_CONTAINER
    ) as execution:
        execution.send(f"{json.dumps(sorted(addresses))}\n{json.dumps(request)}\n".encode())
        text = b"".join(execution.lines(monotonic() + CONNECT_S, lambda: False))
    try:
        found = json.loads(text)
        return {address: found[address] for address in addresses}
    except (ValueError, LookupError, TypeError) as error:
        raise MeshkitError(f"can't read the response of pod {pod}") from error
