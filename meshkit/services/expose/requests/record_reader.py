"""Read the records of all proxies of some exposures, and join them into requests.

Each request has an entry in its calling proxy and one in its serving proxy. The reader gets the page ``/requests`` from
the calling proxies first, so that the serving ones have logged at least the same requests. Its texts come from callers,
so the reader escapes them again.

Entries are joined by their ID. The TCP connections of a proxy of 0.4.0 have none, and are joined by their values and
times. Together, both entries show the stage at which a request failed or waited. A calling relay or pod that ends
leaves no entries for the connections that it cuts, so these appear with only their serving entries.

Finally, addresses become the names of pods and nodes, where the user may list the pods. The answers
by which a pod differs from its siblings get a mark.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple, get_args, get_type_hints
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import Manifest, get_name, get_value, is_ready
from meshkit.base.model.exposure import SITES_NAMESPACE, Exposure, Place, is_controller, split_all
from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.envoy_lines import escape
from meshkit.services.expose.pod.failure_reasons import REFUSAL
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.record_format import PAGE, Entry, Side, Verdict
from meshkit.services.expose.proxy_status import TIMEOUT_S
from meshkit.services.expose.requests import recorded_requests, unusual_answers
from meshkit.services.expose.requests.recorded_requests import (
    APPLICATION,
    BETWEEN,
    CALLER,
    FAILED,
    OK,
    Record,
    RecordedRequest,
)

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
    joined = join(calling.pages, serving.pages, calling.unread | serving.unread)
    namespaces = {each.get_origin(place).namespace for each in selected for place in (*each.callers, *each.servers)}
    pods = read_pods(context, joined.requests, namespaces)

    def add_names(requests: Iterable[RecordedRequest]) -> tuple[RecordedRequest, ...]:
        return tuple(_add_names(each, pods) for each in requests if each.age_s <= since_s)

    unavailable = calling.unavailable | serving.unavailable
    requests = unusual_answers.mark(add_names(joined.requests), list_compared_keys(selected))
    return Record(requests, unavailable, add_names(joined.unused_connections))


def list_compared_keys(exposures: Iterable[Exposure]) -> set[str]:
    """Return the ports whose pods get requests at random. With affinity, each pod has other callers."""
    compared = (each for each in exposures if not each.affinity and not any(source.host for source in each.sources))
    return {each.get_key(port) for each in compared for port in each.ports}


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
        page = parse_page(found, datacenter=place.datacenter, pod=pod, read_at=context.clock.monotonic())
    except ValueError as error:
        raise UnreachableError(f"can't parse the recorded requests of pod {pod}", scope=str(place)) from error
    return replace(page, entries=[each for each in page.entries if each.key in keys and each.side == query["side"]])


FIELD_TYPES = get_type_hints(Entry)


@dataclass(frozen=True)
class ProxyPage:
    """The entries of one side of a proxy. ``read_at`` is this machine's monotonic time.

    The proxy has dropped no failed or long request of the last ``complete_s``.
    """

    datacenter: str
    pod: str
    read_at: float
    complete_s: float
    entries: Sequence[Entry]


def parse_page(page: Json, *, datacenter: str, pod: str, read_at: float) -> ProxyPage:
    """Return a page. Raise ValueError if it is invalid, but ignore the fields of later releases."""
    try:
        entries = [
            Entry(**{name: _convert(each[name], kind) for name, kind in FIELD_TYPES.items() if name in each})
            for each in page["requests"]
        ]
        return ProxyPage(datacenter, pod, read_at, _convert(page["complete_s"], float), entries)
    except (KeyError, TypeError, OverflowError) as error:
        raise ValueError("a field is missing or has the wrong type") from error


def _convert(value: Any, kind: Any) -> Any:
    if kind is str:
        return escape(str(value))
    if kind in (int, float) and math.isfinite(value):
        return kind(value)
    if value not in get_args(kind):
        raise ValueError("a field has an unknown value")
    return value


SETTLE_S = 1.0
"""The age from which both proxies have logged a request."""

MATCH_S = 2.0
"""The largest difference between the times at which two proxies report the same TCP connection."""


class Seen(NamedTuple):
    """An entry with its proxy."""

    page: ProxyPage
    entry: Entry

    @property
    def began(self) -> float:
        """Return the start by this machine's clock, because the clusters' clocks may differ."""
        return self.page.read_at - self.entry.age_s - self.entry.duration_s


class ServedEntries:
    """The entries of the serving proxies that have no calling entry yet."""

    def __init__(self, pages: Sequence[ProxyPage], called_ids: Collection[str]) -> None:
        self._groups = defaultdict[tuple[object, ...], list[Seen]](list)
        self._connections: dict[str, Seen] = {}
        """The connections whose ID a calling entry has too."""
        found = (Seen(page, entry) for page in pages for entry in page.entries if entry.kind != "unused")
        for each in sorted(found, key=lambda each: each.began):
            if each.entry.kind == "connection" and each.entry.id in called_ids:
                self._connections[each.entry.id] = each
            else:
                self._groups[_identify(each.entry, each.entry.datacenter, each.page.datacenter)].append(each)

    def take(self, calling: Seen) -> Seen | None:
        """Remove and return the other side of an entry."""
        entry = calling.entry
        name = _identify(entry, calling.page.datacenter, entry.datacenter)
        if entry.kind == "request":
            # With overflow, each attempt has an entry. Only the last one has reached the caller.
            attempts = self._groups.pop(name, []) if entry.id else []
            if not entry.datacenter:
                attempts = [each for each in attempts if not _was_repeated(each.entry, entry)]
            return max(attempts, key=lambda each: (each.entry.status == entry.status, each.entry.at), default=None)
        if entry.id in self._connections:
            return self._connections.pop(entry.id)
        group = self._groups[name]
        first = bisect_left(group, calling.began - MATCH_S, key=lambda each: each.began)
        last = bisect_left(group, calling.began + MATCH_S, key=lambda each: each.began)
        candidates = (index for index in range(first, last) if not (entry.id and group[index].entry.id))
        best = min(candidates, key=lambda index: _get_distance(entry, group[index].entry), default=None)
        return None if best is None else group.pop(best)

    def list_rest(self) -> Iterator[Seen]:
        """Yield the remaining connections, and the last attempt of each remaining request."""
        for group in filter(None, self._groups.values()):
            has_attempts = group[0].entry.kind == "request" and group[0].entry.id
            yield from group[-1:] if has_attempts else group


def join(
    calling: Sequence[ProxyPage], serving: Sequence[ProxyPage], unread: Collection[tuple[str, str]] = ()
) -> Record:
    """Return the requests with addresses instead of names. The serving pages must have been read last.

    ``unread`` has the datacenter and the port of each proxy that couldn't be read.
    """
    entries = [Seen(page, entry) for page in calling for entry in page.entries]
    served = ServedEntries(serving, {each.entry.id for each in entries if each.entry.id})
    sampled_until = _find_sampled_failures(entries)
    requests = []
    unused = []
    for each in sorted(entries, key=lambda each: (each.entry.outcome == OK, each.entry.at)):
        if each.entry.kind == "unused":
            unused.append(_describe_calling(each))
        elif other := served.take(each):
            requests.append(_combine(each, other))
        elif _is_lost_between(each, serving, unread):
            requests.append(replace(_describe_calling(each), stage=BETWEEN))
        else:
            requests.append(_describe_calling(each))
    for each in served.list_rest():
        if (each.entry.datacenter, each.entry.key) in unread or _is_unreported_cut(each, sampled_until):
            # To a serving proxy, a broken link looks like a caller that leaves.
            alone = each.entry._replace(stage="") if each.entry.stage == CALLER else each.entry
            requests.append(_add_serving(replace(_describe(alone), source=alone.datacenter), each))
    return Record(_sort_settled(requests), unused_connections=_sort_settled(unused))


def _find_sampled_failures(calling: Iterable[Seen]) -> dict[tuple[str, str], float]:
    """Return the time until which weighted failures stand for dropped ones, by calling datacenter and port."""
    found: dict[tuple[str, str], float] = {}
    for page, entry in calling:
        if entry.outcome == FAILED and entry.weight > 1:
            name = (page.datacenter, entry.key)
            found[name] = max(found.get(name, -math.inf), page.read_at - page.complete_s)
    return found


def _is_unreported_cut(serving: Seen, sampled_until: Mapping[tuple[str, str], float]) -> bool:
    """Return whether an entry without a calling one is a cut connection that no calling entry stands for.

    Other failures may be meshkit's own tests, which only the calling proxy recognizes.
    """
    page, entry = serving
    is_cut = (entry.kind, entry.outcome, entry.stage) == ("connection", FAILED, BETWEEN)
    return is_cut and page.read_at - entry.age_s > sampled_until.get((entry.datacenter, entry.key), -math.inf)


def _identify(entry: Entry, source: str, destination: str) -> tuple[object, ...]:
    """Return the values that are equal in both proxies."""
    if entry.kind == "request":
        return entry.key, source, entry.id
    return entry.key, source, destination, entry.response_bytes


def _was_repeated(served: Entry, called: Entry) -> bool:
    return served.outcome == FAILED and (served.status != called.status or called.stage == BETWEEN)


def _get_distance(called: Entry, served: Entry) -> tuple[bool, float]:
    seconds = abs(called.at - served.at) + abs(called.duration_s - served.duration_s)
    return served.request_bytes not in (0, called.request_bytes), seconds


def _is_lost_between(calling: Seen, serving: Sequence[ProxyPage], unread: Collection[tuple[str, str]]) -> bool:
    """Return whether a serving proxy would have an entry if the application had caused the failure or the delay."""
    entry = calling.entry
    if entry.stage or entry.outcome == OK or not entry.id or entry.kind != "request":
        return False
    if (
        entry.outcome == recorded_requests.SLOW and entry.delay_s < 2 * SLOW_RESPONSE_S
    ):  # half of it may have gone unnoticed
        return False
    if any(key == entry.key and entry.datacenter in ("", name) for name, key in unread):
        return False
    pages = [page for page in serving if entry.datacenter in ("", page.datacenter)]
    return bool(pages) and all(page.read_at - page.complete_s <= calling.began for page in pages)


def _combine(calling: Seen, serving: Seen) -> RecordedRequest:
    verdict = _decide(calling.entry, serving.entry)
    is_one_proxy = (calling.page.datacenter, calling.page.pod) == (serving.page.datacenter, serving.page.pod)
    if is_one_proxy and verdict.stage == BETWEEN:
        verdict = verdict._replace(stage=recorded_requests.CALLING_PROXY)
    return _add_serving(_describe_calling(Seen(calling.page, calling.entry.with_verdict(verdict))), serving)


def _decide(called: Entry, served: Entry) -> Verdict:
    """Return the caller's outcome, with the stage that both entries show together."""
    own = Verdict(called.outcome, called.stage, called.reason)
    is_tcp = called.kind == "connection"
    if called.stage in (CALLER, recorded_requests.CALLING_PROXY):
        return own
    # Only the serving proxy evaluates whether an application's reset of a TCP connection is a failure.
    if served.outcome == FAILED and (called.outcome == FAILED or is_tcp):
        return Verdict(FAILED, served.stage, served.reason)
    if called.stage or called.outcome == OK:
        return own
    if is_tcp:
        is_application = served.request_bytes == called.request_bytes
    else:
        is_application = called.outcome != FAILED and called.wait_s - served.wait_s <= called.delay_s / 2
    if is_application and (served.outcome, served.stage) == (called.outcome, APPLICATION):
        return Verdict(served.outcome, served.stage, served.reason)
    return own._replace(stage=APPLICATION if is_application else BETWEEN)


def _describe(entry: Entry) -> RecordedRequest:
    return RecordedRequest(
        at=entry.at,
        age_s=entry.age_s,
        key=entry.key,
        outcome=entry.outcome,
        weight=entry.weight,
        method=entry.method,
        path=entry.path,
        status=entry.status,
        grpc_status=entry.grpc_status,
        reason=entry.reason,
        duration_s=entry.duration_s,
        trace_id=entry.trace_id,
        stage=entry.stage,
    )


def _describe_calling(calling: Seen) -> RecordedRequest:
    page, entry = calling
    return replace(
        _describe(entry),
        source=page.datacenter,
        destination=entry.datacenter,
        caller=entry.downstream,
        caller_address=entry.downstream,
        calling_proxy=page.pod,
        source_gateway="" if entry.datacenter == page.datacenter else entry.upstream,
    )


def _add_serving(request: RecordedRequest, serving: Seen) -> RecordedRequest:
    page, entry = serving
    return replace(
        request,
        destination=page.datacenter,
        destination_gateway="" if request.source == page.datacenter else entry.downstream,
        serving_proxy=page.pod,
        pod=entry.upstream,
        application_s=entry.wait_s if entry.kind == "request" else None,
        trace_id=request.trace_id or entry.trace_id,
    )


def _sort_settled(requests: Sequence[RecordedRequest]) -> tuple[RecordedRequest, ...]:
    return tuple(sorted((each for each in requests if each.age_s >= SETTLE_S), key=lambda each: each.at))


NO_SITE = "no site can serve, because it is offline or can't connect to its application"
"""What a junction's refusal means."""

POD_FIELDS = (
    *("metadata.name", "metadata.namespace", "spec.nodeName", "spec.hostNetwork"),
    *("status.podIP", "status.phase", "status.startTime"),
)
MAX_SEARCHES = 3
"""Up to this many addresses outside the expected namespaces get a request each, instead of a list of all pods."""


class Pod(NamedTuple):
    """A pod, with its start in Unix seconds."""

    name: str
    node: str = ""
    started_at: float = 0.0
    namespace: str = ""


Pods = Mapping[str, Mapping[str, Pod]]
"""Pods by datacenter and address."""


def read_pods(context: Context, requests: Iterable[RecordedRequest], namespaces: Collection[str]) -> Pods:
    """Return the pods that the requests have passed. Search the given namespaces first."""
    wanted = defaultdict[str, set[str]](set)
    for each in requests:
        wanted[each.source].add(each.caller_address)
        wanted[each.destination].update((each.pod, each.destination_gateway))
    calls = {
        dc.name: partial(find_pods, context.kube[dc.name], wanted[dc.name] - {""}, [*sorted(namespaces), dc.namespace])
        for dc in context.federation.datacenters
        if dc.name in wanted
    }
    return call_all(calls, TIMEOUT_S)[0]


def _add_names(request: RecordedRequest, pods: Pods) -> RecordedRequest:
    """Return a request with names. A source gateway's address that belongs to no pod is only that of its Service."""

    def find(datacenter: str, address: str, default: str) -> Pod:
        pod = pods.get(datacenter, {}).get(address)
        # A newer pod may have got the address of a deleted one.
        return pod if pod and pod.started_at <= request.at + request.duration_s else Pod(default)

    caller = find(request.source, request.caller_address, default=request.caller_address)
    server = find(request.destination, request.pod, default=request.pod)
    gateway = find(request.destination, request.destination_gateway, default=request.destination_gateway)
    return replace(
        request,
        caller=caller.name,
        caller_node=caller.node,
        source_gateway=find(request.source, request.source_gateway, default="").name,
        destination_gateway=gateway.name,
        pod=server.name,
        node=server.node,
        reason=NO_SITE if server.namespace == SITES_NAMESPACE and request.reason == REFUSAL else request.reason,
    )


def find_pods(kube: Kube, addresses: set[str], namespaces: Iterable[str]) -> dict[str, Pod]:
    """Return pods by address, as far as the user may read them. Search these namespaces first."""
    found: dict[str, Pod] = {}
    for namespace in namespaces:
        with suppress(MeshkitError):
            found |= _index_pods(kube.list("Pod", namespace, only=POD_FIELDS))
    selectors = [f"status.podIP={each}" for each in sorted(addresses - found.keys())]
    with suppress(MeshkitError):
        for selector in selectors if len(selectors) <= MAX_SEARCHES else [""]:
            found |= _index_pods(kube.list("Pod", fields=selector, only=POD_FIELDS))
    return found


def _index_pods(pods: Iterable[Manifest]) -> dict[str, Pod]:
    """Return pods by address. Finished pods keep old addresses, and pods in a node's network share one."""
    found = {}
    for pod in pods:
        address = get_value(pod, "status.podIP")
        has_finished = get_value(pod, "status.phase") in ("Succeeded", "Failed")
        if address and not has_finished and not get_value(pod, "spec.hostNetwork"):
            start = get_value(pod, "status.startTime")
            started_at = datetime.fromisoformat(start).timestamp() if start else 0.0
            node = get_value(pod, "spec.nodeName") or ""
            found[address] = Pod(get_name(pod), node, started_at, pod["metadata"]["namespace"])
    return found
