"""Read the pages of the proxies' agents, and derive the states of exposures from them.

Commands reach an agent through a port forward to its pod. With many namespaces, the cluster's mesh probe collects the
statuses instead, which saves a port forward for each pod.

Each proxy reports only its own view. So a datacenter counts as ready only if the proxies of all callers report that,
and the pods that serving proxies avoid are merged from all their reports.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import cast
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import Manifest, get_name, get_value, is_ready
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import call_all, call_each, call_together
from meshkit.mesh.consul.versions import parse_release
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, NO_APPLICATION, READY, SELECTOR, UNKNOWN, VERSION
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.status_page import (
    REQUIRED_KEYS,
    AvoidedPod,
    DestinationStatus,
    DifferingPod,
    ProxyStatus,
    is_blocked,
)

TIMEOUT_S = 10.0

Statuses = Mapping[Place, Mapping[str, ProxyStatus]]
"""The status of each ready proxy, by namespace and pod."""

NEEDS_JWT = "destination jwt_authn_access_denied{Jwt_is_missing"

OLDEST_VERSION = "0.4.0"
"""The first release whose pods work together with new ones, and whose pages commands can read."""

FIRST_VERSION = "0.1.0"
"""The version of proxies without an annotation."""


class SilentEnvoyError(UnreachableError):
    """A proxy's agent responds, but its Envoy doesn't."""


def get_version(deployment: Manifest) -> str:
    """Return the version of meshkit that has installed a Deployment of proxies."""
    return str((get_value(deployment, "metadata.annotations") or {}).get(VERSION, FIRST_VERSION))


def is_too_old(version: str) -> bool:
    """Return whether a version of meshkit precedes ``OLDEST_VERSION``. A text that is no version doesn't."""
    return () < parse_release(version) < parse_release(OLDEST_VERSION)


def list_pods(context: Context, place: Place, *, ending: bool = False) -> list[str]:
    """Return the ready pods of a namespace's proxies. ``ending`` adds those that still finish open requests."""
    pods = context.kube[place.datacenter].list("Pod", place.namespace, selector=SELECTOR)
    return [
        pod["metadata"]["name"]
        for pod in pods
        if is_ready(pod) and (ending or not pod["metadata"].get("deletionTimestamp"))
    ]


def read_page(context: Context, place: Place, pod: str, path: str) -> Json:
    """Return an agent's page, or raise UnreachableError."""
    try:
        status, body = context.kube[place.datacenter].pod_get(pod, place.namespace, AGENT_PORT, path)
        if status == HTTPStatus.OK:
            return dict(json.loads(body))
    except (ValueError, TypeError, NotFoundError) as error:
        raise UnreachableError(f"can't read the response of pod {pod}", scope=str(place)) from error
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        raise SilentEnvoyError(
            f"pod {pod} returned HTTP status {status}, because Envoy doesn't respond", scope=str(place)
        )
    raise UnreachableError(f"pod {pod} returned HTTP status {status}", scope=str(place))


def read_status(context: Context, place: Place, pod: str) -> ProxyStatus:
    """Return the status of a proxy, or raise UnreachableError."""
    page = read_page(context, place, pod, "/status")
    if not page.keys() >= REQUIRED_KEYS:
        text = f"the status of pod {pod} is incomplete, as in proxies before meshkit {OLDEST_VERSION}"
        raise UnreachableError(text, "find the cause: meshkit check", scope=str(place))
    return cast("ProxyStatus", page)


def read_pods(context: Context, place: Place, *, ending: bool = False) -> dict[str, ProxyStatus]:
    """Return the status of each ready proxy in a namespace, by pod."""
    pods = list_pods(context, place, ending=ending)
    return dict(zip(pods, call_each(partial(read_status, context, place), pods), strict=True))


def read_places(context: Context, places: Iterable[Place]) -> tuple[Statuses, dict[Place, MeshkitError]]:
    """Return the statuses, and the errors of the namespaces that can't be read."""
    return call_all({place: partial(read_pods, context, place) for place in places}, TIMEOUT_S)


def can_serve(report: DestinationStatus) -> bool:
    """Return whether a datacenter has ready pods that accept connections."""
    return report["state"] == READY and not report["failure"]


def get_state(reports: Mapping[str, DestinationStatus], datacenter: str) -> str:
    """Return a datacenter's state in one proxy's reports about a port.

    Failed connections count only if another datacenter can serve, because a Service can have ports that no pod uses.
    """
    report = reports.get(datacenter)
    if report is None:
        return UNKNOWN
    if report["state"] == READY and report["failure"] and any(map(can_serve, reports.values())):
        return NO_APPLICATION
    return report["state"]


def get_states(exposure: Exposure, statuses: Statuses) -> dict[str, str]:
    """Return the state of each serving datacenter. It is ready only if all callers' proxies report that.

    Callers that a user has denied count only if there are no others. Without a report of a caller, use the
    datacenter's own. Without any report, the state is ``unknown``.
    """
    caller_pages = [page for place in exposure.callers for page in statuses.get(place, {}).values()]
    states = {}
    for place in exposure.servers:
        keys = [each.get_key(port) for each in exposure.split() if place in each.servers for port in each.ports]
        imports = [page["imports"].get(key, {}) for page in caller_pages for key in keys]
        admitted = [each for each in imports if place.datacenter not in each or not is_blocked(each[place.datacenter])]
        found = [get_state(each, place.datacenter) for each in admitted or imports]
        found = found or [
            page["exports"].get(key, UNKNOWN) for page in statuses.get(place, {}).values() for key in keys
        ]
        states[place.datacenter] = next((state for state in found if state != READY), READY if found else "unknown")
    return states


def list_reports(exposure: Exposure, statuses: Statuses, datacenter: str) -> list[DestinationStatus]:
    """Return what each calling proxy reports about each port in a serving datacenter."""
    pages = [page for place in exposure.callers for page in statuses.get(place, {}).values()]
    imports = [page["imports"].get(exposure.get_key(port), {}) for page in pages for port in exposure.ports]
    return [each[datacenter] for each in imports if datacenter in each]


def is_denied_to_all(exposure: Exposure, statuses: Statuses, datacenter: str) -> bool:
    """Return whether users have denied all callers their access to a serving datacenter."""
    found = list_reports(exposure, statuses, datacenter)
    return bool(found) and all(map(is_blocked, found))


def send_request(context: Context, place: Place, key: str, path: str = "/") -> Json:
    """Call an imported port from a proxy's pod. Return ``status``, ``seconds`` and a proxy's ``error``."""
    pods = list_pods(context, place)
    if not pods:
        raise UnreachableError("no proxy is ready", scope=str(place))
    return read_page(context, place, pods[0], f"/request?{urlencode({'key': key, 'path': path})}")


MIN_NAMESPACES = 3
PODS_PER_REQUEST = 40
COLLECT_S = 4.0


def collect_statuses(context: Context, places: Iterable[Place], datacenter: str) -> dict[str, ProxyStatus]:
    """Return statuses of the ready proxies in one of the places' datacenters, by the UID of their pod.

    A missing pod proves nothing, so read it directly. The mesh probe may be down or blocked.
    """
    namespaces = [
        each.namespace for each in places if each.datacenter == datacenter and not context.federation.is_shared(each)
    ]
    if len(namespaces) < MIN_NAMESPACES:
        return {}
    found, _ = call_all(
        {datacenter: partial(_collect, context, context.get_cluster(datacenter), namespaces)}, COLLECT_S
    )
    return dict(found.get(datacenter, {}))


def _collect(context: Context, dc: Datacenter, namespaces: Sequence[str]) -> dict[str, ProxyStatus]:
    agent, pods = call_together(
        partial(agent_reader.find_agent_pod, context, dc), partial(_list_ready_pods, context, dc, namespaces)
    )
    pairs = [(get_value(pod, "metadata.uid"), get_value(pod, "status.podIP")) for pod in pods]
    pages: dict[str, Json] = {}
    for start in range(0, len(pairs), PODS_PER_REQUEST):
        query = urlencode(pairs[start : start + PODS_PER_REQUEST])
        pages |= agent_reader.read_page(context, dc, f"/proxies?{query}", pod=agent)
    return {uid: cast("ProxyStatus", page) for uid, page in pages.items() if page.keys() >= REQUIRED_KEYS}


def _list_ready_pods(context: Context, dc: Datacenter, namespaces: Sequence[str]) -> list[Manifest]:
    found, _ = call_all(
        {each: partial(context.kube[dc.name].list, "Pod", each, selector=SELECTOR) for each in namespaces}
    )
    return [pod for pods in found.values() for pod in pods if is_ready(pod)]


def merge_avoided_pods(reported: Iterable[AvoidedPod]) -> list[AvoidedPod]:
    """Return each pod once, with the report of the proxy that has counted the most failures."""
    by_address = {each["address"]: each for each in sorted(reported, key=lambda each: each["outcomes"]["failed"])}
    return [by_address[address] for address in sorted(by_address)]


def merge_differing_pods(pages: Iterable[ProxyStatus], key: str) -> list[DifferingPod]:
    """Return each differing pod of a served port once, with the requests of all proxies that report its answer."""
    merged: dict[str, DifferingPod] = {}
    reported = (pod for page in pages for pod in page.get("differing_pods", {}).get(key, ()))
    for pod in sorted(reported, key=lambda each: (each["is_rejecting"], each["unusual"]), reverse=True):
        if pod["address"] not in merged:
            merged[pod["address"]] = pod.copy()
        elif (known := merged[pod["address"]])["status"] == pod["status"]:
            known["requests"] += pod["requests"]
            known["unusual"] += pod["unusual"]
    return [merged[address] for address in sorted(merged)]


def find_avoided_name(avoided: AvoidedPod, pods: Iterable[Manifest]) -> str:
    """Return the name of the running pod with this address, or an empty string. Finished pods keep old addresses."""
    running = (pod for pod in pods if get_value(pod, "status.phase") == "Running")
    return next((get_name(pod) for pod in running if get_value(pod, "status.podIP") == avoided["address"]), "")


def describe_avoided_pod(avoided: AvoidedPod, name: str) -> str:
    """Return the pod, and why the proxies avoid it. Without a name, use the address."""
    outcomes = avoided["outcomes"]
    subject = f"pod {name}" if name else f"endpoint {avoided['address']}"
    outcome = "got no response" if outcomes["unanswered"] == outcomes["failed"] else "failed"
    return f"{subject}, because {outcomes['failed']} of its {outcomes['requests']} requests {outcome}"
