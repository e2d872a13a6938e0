"""Read the statuses of many proxies through their cluster's mesh probe, instead of a port forward to each pod."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import cast
from urllib.parse import urlencode

from meshkit.base.kubernetes import Manifest, get_value, is_ready
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import call_all, call_together
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader
from meshkit.services.expose.pod.proxy_names import SELECTOR
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.status_page import REQUIRED_KEYS, ProxyStatus

MIN_NAMESPACES = 3
PODS_PER_REQUEST = 40
TIMEOUT_S = 4.0


def read(context: Context, places: Iterable[Place], datacenter: str) -> dict[str, ProxyStatus]:
    """Return statuses of the ready proxies in one of the places' datacenters, by the UID of their pod.

    A missing pod proves nothing, so read it directly. The mesh probe may be down or blocked, and the programs of 0.3.0
    lack these pages.
    """
    namespaces = [
        each.namespace for each in places if each.datacenter == datacenter and not context.federation.is_shared(each)
    ]
    if len(namespaces) < MIN_NAMESPACES:
        return {}
    found, _ = call_all({datacenter: partial(_read, context, context.get_cluster(datacenter), namespaces)}, TIMEOUT_S)
    return dict(found.get(datacenter, {}))


def _read(context: Context, dc: Datacenter, namespaces: Sequence[str]) -> dict[str, ProxyStatus]:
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
