"""Read the evidence for an outage: what has changed near the agent, and where the traffic of exposures goes.

Changes come from Kubernetes events, which expire after an hour, and effects from the cluster's proxies. A command
that runs later could read neither, so the agent stores both with the outage.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import cache
from time import time
from typing import NamedTuple
from urllib.parse import quote, urlencode

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import COMMAND_REASON
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.probes.outages.outage_records import Evidence
from meshkit.probes.outages.outage_settings import Relevance
from meshkit.probes.outages.target_addresses import get_namespace, is_service
from meshkit.probes.pod.expected_exposures import SHARED_NAMESPACE
from meshkit.probes.reasons import format_one_line

# The budget for one namespace in one round: events in a request, requests for events, and requests for pods.
PAGE = 250
MAX_PAGES = 4
MAX_PODS = 5

ROUTINE = ("Scheduled", "Pulling", "Pulled", "Created", "SuccessfulCreate", "Completed", "SawCompletedJob")
NODES = {
    "NodeNotReady": "was lost or not ready",
    "RemovingNode": "was removed",
    "NodeNotSchedulable": "was cordoned",
    "Rebooted": "rebooted",
    "SystemOOM": "ran out of memory",
}
PODS = {
    "Evicted": "was evicted",
    "TaintManagerEviction": "was on a node with a taint that evicts pods",
    "Preempted": "was preempted",
    "NodeNotReady": "lost its node",
}
BALANCERS = {"DeletedLoadBalancer": "lost its load balancer", "SyncLoadBalancerFailed": "can't get its load balancer"}
TEXTS = {"Node": NODES, "Pod": PODS, "Service": BALANCERS}
_SCALING = re.compile(r"Scaled (?:up|down) replica set [-.\w]+(?: (?:from|to) \d+)+")


class ChangeReader:
    """Reads changes with a fixed number of requests. ``get`` returns the object at a path of the API."""

    def __init__(self, cluster: str, get: Callable[[str], Object]) -> None:
        self._cluster = cluster
        self._get = get
        self._examined: dict[str, set[tuple[str, float]]] = {}
        self.problems: dict[str, str] = {}
        """Why the changes in a namespace are missing or incomplete."""

    def read(self, nearby: Mapping[str, Relevance], since: float) -> list[Evidence]:
        """Return the changes after ``since``. Restarts appear only once, and other changes in each call."""
        found: list[Evidence] = []
        problems = {}
        for namespace, relevance in nearby.items():
            try:
                events, is_complete = self._list_events(namespace, relevance)
                recent = sorted((each for each in events if _get_time(each) > since), key=_get_time, reverse=True)
                found += self._convert(namespace, recent, scope=namespace if relevance == "targets" else "")
            except ForbiddenError:
                problems[namespace] = "the agent may not read its events and pods"
            except MeshkitError as error:
                problems[namespace] = error.text
            else:
                if not is_complete:
                    problems[namespace] = f"it has more than {PAGE * MAX_PAGES} events"
        self.problems = problems
        return [each for each in found if each.at > since]

    def _list_events(self, namespace: str, relevance: Relevance) -> tuple[list[Object], bool]:
        wanted = "involvedObject.kind=Node" if relevance == "nodes" else ",".join(f"reason!={each}" for each in ROUTINE)
        query = {"limit": str(PAGE), "fieldSelector": wanted}
        events: list[Object] = []
        for _ in range(MAX_PAGES):
            page = self._get(f"/api/v1/namespaces/{quote(namespace, safe='')}/events?{urlencode(query)}")
            events += page["items"]
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return events, True
        return events, False

    def _convert(self, namespace: str, events: list[Object], scope: str) -> Iterator[Evidence]:
        for event in events:
            if event.get("reason") == COMMAND_REASON and event.get("message", "").strip():
                yield Evidence(self._cluster, "command", _get_time(event), format_one_line(event["message"]), scope)
            elif text := _describe(namespace, event):
                is_node = event["involvedObject"]["kind"] == "Node"
                yield Evidence(
                    self._cluster, "change", _get_time(event), format_one_line(text), "" if is_node else scope
                )
        for at, text in self._read_restarts(namespace, events):
            yield Evidence(self._cluster, "change", at, format_one_line(text), scope)

    def _read_restarts(self, namespace: str, events: list[Object]) -> Iterator[tuple[float, str]]:
        """Yield the time and the reason of restarts. Only the pod's status has the reason."""
        restarts = [(each["involvedObject"]["name"], _get_time(each)) for each in events if _is_restart(each)]
        examined = self._examined.get(namespace, set()).intersection(restarts)
        names = list(dict.fromkeys(name for name, at in restarts if (name, at) not in examined))[:MAX_PODS]
        for name in names:
            with suppress(NotFoundError):
                pod = self._get(f"/api/v1/namespaces/{quote(namespace, safe='')}/pods/{quote(name, safe='')}")
                yield from _describe_restarts(pod)
        self._examined[namespace] = examined | {each for each in restarts if each[0] in names}


def _describe(namespace: str, event: Object) -> str:
    """Return the change that an event reports, or an empty string. Messages can quote a pod's output, so skip them."""
    kind = event["involvedObject"].get("kind", "")
    name = event["involvedObject"].get("name", "")
    reason = event.get("reason", "")
    message = event.get("message", "")
    subject = f"node {name}" if kind == "Node" else f"{'pod' if kind == 'Pod' else kind} {namespace}/{name}"
    if text := TEXTS.get(kind, {}).get(reason):
        return f"{subject} {text}"
    if reason == "ScalingReplicaSet" and (scaling := _SCALING.search(message)):
        return f"rollout of {subject}: {scaling[0].lower()}"
    if reason == "SuccessfulDelete" and kind in ("StatefulSet", "DaemonSet"):
        return f"rollout of {subject}: deleted a pod"
    if reason == "Killing":
        failed = re.search(r"failed (liveness|startup) probe", message)
        return f"{subject} failed its {failed[1]} probe" if failed else f"{subject} was stopped"
    return ""


def _is_restart(event: Object) -> bool:
    is_repeated = event.get("reason") == "Started" and (event.get("count") or 1) > 1
    return event["involvedObject"].get("kind") == "Pod" and (is_repeated or event.get("reason") == "BackOff")


def _describe_restarts(pod: Object) -> Iterator[tuple[float, str]]:
    status = pod.get("status", {})
    name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
    sidecars = [each for each in status.get("initContainerStatuses", ()) if each.get("restartCount")]
    for container in (*status.get("containerStatuses", ()), *sidecars):
        for state in ("lastState", "state"):
            end = container.get(state, {}).get("terminated") or {}
            if end.get("finishedAt"):
                why = f"{end.get('reason', 'Error')}, exit code {end.get('exitCode')}"
                at = datetime.fromisoformat(end["finishedAt"]).timestamp()
                yield at, f"container {container['name']} of pod {name} restarted ({why})"


def _get_time(event: Object) -> float:
    text = (event.get("series") or {}).get("lastObservedTime") or event.get("lastTimestamp") or event.get("eventTime")
    return round(datetime.fromisoformat(text or event["metadata"]["creationTimestamp"]).timestamp(), 3)


PROXY_URL = "http://meshkit-proxy.{}.svc:9100/routes"
MAX_NAMESPACES = 10
PROXY_TIMEOUT_S = 2.0


class Route(NamedTuple):
    """The clusters to which proxies send the traffic of an import, and those that they can't reach."""

    name: str
    exposure: str
    served_by: Sequence[str]
    unreachable: Sequence[str]


def read_effects(cluster: str, namespaces: Sequence[str], destinations: Collection[str]) -> Iterator[Evidence]:
    """Yield what happens to the exposures that these unreachable destinations serve."""
    for namespace in namespaces[:MAX_NAMESPACES]:
        for route in _read_routes(namespace):
            text = f"{route.name} was unavailable in {cluster}/{namespace}"
            if route.served_by:
                text = f"{route.name} was served by {' and '.join(route.served_by)}"
            for destination in set(route.unreachable).intersection(destinations):
                yield Evidence(cluster, "effect", round(time(), 3), format_one_line(text), destination)


def read_servers(cluster: str, namespaces: Collection[str], hosts: Iterable[str]) -> dict[str, list[str]]:
    """Return the other clusters on which each host depends. Omit hosts that are no imports, or served locally."""
    read = cache(_read_routes)
    found = {}
    for host in hosts:
        namespace = get_namespace(host)
        is_export = ".svc.clusterset." in host
        proxies = SHARED_NAMESPACE if is_export else namespace
        if proxies not in namespaces:
            continue
        for route in read(proxies):
            owner, _, name = route.exposure.partition("/") if is_export else (namespace, "", route.name)
            if is_service(host, name, [owner]) and cluster not in route.served_by:
                found[host] = sorted({*route.served_by, *route.unreachable} - {cluster})
    return found


def _read_routes(namespace: str) -> list[Route]:
    """Return the imports of a namespace, or none if its proxies are silent."""
    try:
        page = pod_http.request(PROXY_URL.format(namespace), timeout_s=PROXY_TIMEOUT_S).parse_object("the proxy")
        return [
            Route(
                name=str(each["name"]),
                exposure=str(each.get("exposure", "")),
                served_by=list(map(str, each["served_by"])),
                unreachable=list(map(str, each["unreachable"])),
            )
            for each in page["routes"]
        ]
    except (ProgramError, KeyError, TypeError):
        return []
