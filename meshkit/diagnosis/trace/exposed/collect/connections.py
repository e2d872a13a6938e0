"""Open test connections from the pods of proxies."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from time import monotonic

from meshkit.base.errors import MeshkitError
from meshkit.base.process.repeats import repeated
from meshkit.clusters.programs.program import Program
from meshkit.diagnosis.trace.exposed.evidence import CONNECTED, Proxies
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod.names import REFUSAL
from meshkit.services.expose.pod.view import Json, View
from meshkit.services.expose.proxy_names import CONTROL_CONTAINER, GREETING_FILES

CONNECT_S = 20.0
MAX_ADDRESSES = 10
PROGRAM = Program(
    name="connect",
    module="meshkit.diagnosis.trace.exposed.pod.connect_program",
    files=(
        "meshkit/diagnosis/trace/exposed/pod/connect_program.py",
        "meshkit/services/expose/pod/lookups.py",
        *GREETING_FILES,
    ),
)


def connect_to_applications(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, dict[str, str]]:
    """Connect to the first ready addresses of exported ports. Return the results by port and address."""
    addresses = read_addresses(context, side, keys)
    results = connect(context, side, {address for each in addresses.values() for address in each})
    return {key: {address: results[address] for address in each} for key, each in addresses.items()}


def read_addresses(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, list[str]]:
    """Return the first ready addresses of exported ports as ``HOST:PORT``."""
    namespace = "" if context.federation.is_shared(side.place) else side.place.namespace
    slices = context.kube[side.place.datacenter].list(
        "endpointslices.v1.discovery.k8s.io", namespace, selector="kubernetes.io/service-name"
    )
    view = View(config=side.config, slices=slices)
    addresses = {}
    for each in view.exports:
        if each["key"] in keys:
            found = [(each["host"], each["port"])] if each["host"] else view.find_endpoints(each)
            addresses[each["key"]] = [f"{host}:{port}" for host, port in found[:MAX_ADDRESSES]]
    return addresses


@repeated
def connect(context: Context, side: Proxies, addresses: Collection[str]) -> dict[str, str]:
    """Open and close a connection from a ready proxy to each ``HOST:PORT``. Return the results by address."""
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
