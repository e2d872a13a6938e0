"""Replace the addresses in recorded requests with the names of pods and nodes, where the user may list the pods."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.proxy_status import TIMEOUT_S
from meshkit.services.expose.requests.model import RecordedRequest

FIELDS = ("metadata.name", "spec.nodeName", "spec.hostNetwork", "status.podIP", "status.phase", "status.startTime")
MAX_SEARCHES = 3
"""Up to this many addresses outside the expected namespaces get a request each, instead of a list of all pods."""


class Pod(NamedTuple):
    """A pod, with its start in Unix seconds."""

    name: str
    node: str = ""
    started_at: float = 0.0


Pods = Mapping[str, Mapping[str, Pod]]
"""Pods by datacenter and address."""


def read_pods(context: Context, requests: Iterable[RecordedRequest], namespaces: Collection[str]) -> Pods:
    """Return the pods that the requests have passed. Search the given namespaces first."""
    wanted = defaultdict[str, set[str]](set)
    for each in requests:
        wanted[each.source].add(each.caller_address)
        wanted[each.destination].update((each.pod, each.destination_gateway))
    calls = {
        dc.name: partial(_find, context.kube[dc.name], wanted[dc.name] - {""}, [*sorted(namespaces), dc.namespace])
        for dc in context.federation.datacenters
        if dc.name in wanted
    }
    return call_all(calls, TIMEOUT_S)[0]


def add_names(request: RecordedRequest, pods: Pods) -> RecordedRequest:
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
    )


def _find(kube: Kube, addresses: set[str], namespaces: Iterable[str]) -> dict[str, Pod]:
    found: dict[str, Pod] = {}
    for namespace in namespaces:
        with suppress(MeshkitError):
            found |= _index(kube.list("Pod", namespace, only=FIELDS))
    selectors = [f"status.podIP={each}" for each in sorted(addresses - found.keys())]
    with suppress(MeshkitError):
        for selector in selectors if len(selectors) <= MAX_SEARCHES else [""]:
            found |= _index(kube.list("Pod", fields=selector, only=FIELDS))
    return found


def _index(pods: Iterable[Manifest]) -> dict[str, Pod]:
    """Return pods by address. Finished pods keep old addresses, and pods in a node's network share one."""
    found = {}
    for pod in pods:
        address = get_value(pod, "status.podIP")
        has_finished = get_value(pod, "status.phase") in ("Succeeded", "Failed")
        if address and not has_finished and not get_value(pod, "spec.hostNetwork"):
            start = get_value(pod, "status.startTime")
            started_at = datetime.fromisoformat(start).timestamp() if start else 0.0
            found[address] = Pod(get_name(pod), get_value(pod, "spec.nodeName") or "", started_at)
    return found
