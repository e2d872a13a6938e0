"""Let the agents of proxies open test connections to an application or to an import.

An agent tests only the addresses of its own ports, so that users who may only diagnose can ask it.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from functools import partial
from http import HTTPStatus
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, NotFoundError, UnreachableError
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, Proxies
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, REFUSAL
from meshkit.services.expose.pod.proxy_view import Json, View


def connect_to_applications(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, dict[str, str]]:
    """Connect to the first ready addresses of exported ports. Return the results by port and address.

    Leave out the ports that the proxy's status lacks, because another cause reports an outdated proxy.
    """
    pod = side.ready[0]
    known = side.pages[pod]["exports"] if pod in side.pages else [each["key"] for each in side.config["exports"]]
    served = [key for key in known if key in keys]
    pages = call_each(partial(read_tests, context, side, pod), served, limit=direct_tests.MAX_PAGES)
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
    results = _describe(read_tests(context, side, side.ready[0], key, to=to))
    if missing := sorted(set(addresses) - results.keys()):
        raise create_untested_error(side, missing)
    return {address: results[address] for address in addresses}


def read_tests(context: Context, side: Proxies, pod: str, key: str, **query: str) -> Json:
    """Let a proxy's agent test a port. Return the results by address, or raise MeshkitError."""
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
        raise UnreachableError(f"pod {pod} is too old for this test", hint=hint, scope=str(place))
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
