"""Read the records of all proxies of some exposures."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.exposure import Exposure, Place, is_controller, split_all
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.record_format import PAGE, Side
from meshkit.services.expose.requests import join, pages, pod_names
from meshkit.services.expose.requests.model import OK, Record, RecordedRequest
from meshkit.services.expose.requests.pages import ProxyPage

MAX_QUERY_KEYS = 50
"""With more ports, the reader asks for all, to keep the URL short."""

MARGIN_S = 5.0
"""How much further back the serving proxies are read, for the time that reading them takes."""


@dataclass
class Reading:
    """The pages of one side. ``unread`` has the datacenter and the port of each unavailable proxy."""

    pages: list[ProxyPage] = field(default_factory=list)
    unavailable: dict[str, MeshkitError] = field(default_factory=dict)
    unread: set[tuple[str, str]] = field(default_factory=set)


def read(context: Context, exposures: Iterable[Exposure], *, since_s: float) -> Record:
    """Return the requests that have ended in the last ``since_s`` seconds, except for the very last second."""
    selected = [each for each in split_all(exposures) if not is_controller(each)]
    began = context.clock.monotonic()
    calling = _read_side(context, _list_keys(selected, "calling"), "calling", since_s)
    # A serving proxy may have finished a request long before its caller gave up.
    longest_s = max((each.wait_s for page in calling.pages for each in page.entries if each.outcome != OK), default=0)
    earlier_s = longest_s + context.clock.monotonic() - began + MARGIN_S
    serving = _read_side(context, _list_keys(selected, "serving"), "serving", since_s + earlier_s)
    joined = join.join(calling.pages, serving.pages, calling.unread | serving.unread)
    namespaces = {each.get_origin(place).namespace for each in selected for place in (*each.callers, *each.servers)}
    pods = pod_names.read_pods(context, joined.requests, namespaces)

    def add_names(requests: Iterable[RecordedRequest]) -> tuple[RecordedRequest, ...]:
        return tuple(pod_names.add_names(each, pods) for each in requests if each.age_s <= since_s)

    unavailable = calling.unavailable | serving.unavailable
    return Record(add_names(joined.requests), unavailable, add_names(joined.unused_connections))


def _list_keys(exposures: Sequence[Exposure], side: Side) -> Mapping[Place, set[str]]:
    keys = defaultdict[Place, set[str]](set)
    for each in exposures:
        for place in each.callers if side == "calling" else each.servers:
            keys[place].update(map(each.get_key, each.ports))
    return keys


def _read_side(context: Context, keys: Mapping[Place, set[str]], side: Side, since_s: float) -> Reading:
    pods, unlisted = call_all({place: partial(_list_pods, context, place) for place in keys}, proxy_status.TIMEOUT_S)
    query = {"side": side, "since_s": f"{since_s:.1f}"}
    calls = {
        (place, pod): partial(_read_pod, context, place, pod, keys=keys[place], query=query)
        for place, names in pods.items()
        for pod in names
    }
    found, errors = call_all(calls, proxy_status.TIMEOUT_S)
    failed = [(place, str(place), error) for place, error in unlisted.items()]
    failed += [(place, f"{place}/{pod}", error) for (place, pod), error in errors.items()]
    return Reading(
        pages=list(found.values()),
        unavailable={name: error for _, name, error in failed},
        unread={(place.datacenter, key) for place, _, _ in failed for key in keys[place]},
    )


def _list_pods(context: Context, place: Place) -> list[str]:
    """Return the running proxies. One that has become unready often has the failures."""
    pods = context.kube[place.datacenter].list("Pod", place.namespace, selector=proxy_names.SELECTOR)
    if names := [get_name(pod) for pod in pods if is_ready(pod) or get_value(pod, "status.phase") == "Running"]:
        return names
    raise UnreachableError("no proxy is running", "find the cause: meshkit check", scope=str(place))


def _read_pod(context: Context, place: Place, pod: str, keys: Collection[str], query: Mapping[str, str]) -> ProxyPage:
    if len(keys) <= MAX_QUERY_KEYS:
        query = {**query, "keys": ",".join(sorted(keys))}
    try:
        found = proxy_status.read_page(context, place, pod, f"{PAGE}?{urlencode(query)}")
        page = pages.parse(found, datacenter=place.datacenter, pod=pod, read_at=context.clock.monotonic())
    except proxy_status.MissingPageError as error:
        text = f"pod {pod} records no requests, because an earlier version of meshkit has installed it"
        raise UnreachableError(text, "update the proxies: meshkit federate", scope=str(place)) from error
    except ValueError as error:
        raise UnreachableError(f"can't parse the recorded requests of pod {pod}", scope=str(place)) from error
    return replace(page, entries=[each for each in page.entries if each.key in keys and each.side == query["side"]])
