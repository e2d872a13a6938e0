"""Convert probes of an exposure to probes of the address that its callers use."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from meshkit.api.exposure_probes import imports
from meshkit.api.exposure_probes.imports import Import
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Federation
from meshkit.probes.specs.probe_schema import KINDS

BY_PROTOCOL = {"http": "http", "http2": "http", "grpc": "grpc"}
BY_PORT = {3306: "mysql", 5432: "postgres", 6379: "redis"}
ANSWERED = ("http", "grpc", "tls", "postgres", "mysql", "redis")
"""The mechanisms that need an answer from the application. The calling proxy accepts every connection."""
ROOT_STATUSES = (200, 204, 301, 302, 303, 307, 308, 400, 401, 404, 405)
"""The answers of a working application that may have no page at its root. Proxies deny requests with 403."""


def choose_mechanism(found: Import, given: str) -> str:
    """Return the user's mechanism, or that for the port's protocol."""
    return given or BY_PROTOCOL.get(found.port.protocol) or BY_PORT.get(found.port.port, "tcp")


def add_address(found: Import, mechanism: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a mechanism's fields with the import's address. The user's ``url`` is only a path. Raise UsageError."""
    if mechanism not in ANSWERED and not (mechanism == "tcp" and given.get("steps")):
        raise UsageError(
            f"{mechanism} can't test port {found.port.port} of {found.name}, because it ends at the calling proxy",
            f"name the application's protocol, with --mechanism or as a key in probes.yaml: {', '.join(ANSWERED)}, "
            "or tcp with steps",
        )
    path = given.get("url", "/")
    if "host" in given or "port" in given or not str(path).startswith("/"):
        hint = "remove host and port, and give only a path such as /health as the url"
        raise UsageError(f"a probe of {found.name} already has an address", hint)
    if mechanism != "http":
        return {**given, "host": found.host, "port": found.port.port}
    defaults: dict[str, Any] = {} if given else {"statuses": list(ROOT_STATUSES)}
    if found.port.protocol in ("http2", "grpc"):
        defaults["version"] = "2"
    return {**defaults, **given, "url": f"http://{found.host}:{found.port.port}{path}"}


def describe_ends(found: Mapping[Place, Import]) -> dict[str, list[str]]:
    """Return the keys ``from`` and ``to``. If several datacenters serve, the proxies choose, so there is no ``to``."""
    servers = next(iter(found.values())).exposure.datacenters
    sources = [each.caller.datacenter for each in found.values()]
    return {"from": sources, "to": list(servers)} if len(servers) == 1 else {"from": sources}


def expand(read_federation: Callable[[], Federation], entry: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return an entry of probes.yaml with an address instead of an exposure in ``to``, or raise UsageError."""
    destinations = _as_texts(entry.get("to"))
    if not any("/" in each and "://" not in each for each in destinations):
        return entry
    if len(destinations) > 1:
        raise UsageError("an entry can probe only one Service", "create a separate entry for each Service")
    federation = read_federation()
    found = imports.find(federation, _as_texts(entry.get("from")), destinations[0])
    for place, each in found.items():
        namespace = imports.get_agent_namespace(federation, place.datacenter)
        if not each.admits(namespace):
            raise imports.create_refusal(federation, each, namespace)
    first = next(iter(found.values()))
    mechanism = choose_mechanism(first, next((kind for kind in KINDS if kind in entry), ""))
    given = entry.get(mechanism) or {}
    if not isinstance(given, Mapping):
        raise UsageError(f"this value of {mechanism} can't be combined with a Service", f"remove the key {mechanism}")
    others = {key: value for key, value in entry.items() if key != "to"}
    return {**others, **describe_ends(found), mechanism: add_address(first, mechanism, given)}


def _as_texts(value: object) -> list[str]:
    if value is None:
        return []
    return list(map(str, value)) if isinstance(value, list) else [str(value)]
