"""Read a cluster's records of outages from its agent, or else from the agent's ConfigMaps."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from meshkit.base.errors import NotFoundError, UnreachableError
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_reader
from meshkit.probes.control.agent_names import PROBES_OBJECTS
from meshkit.probes.outages.records import Records
from meshkit.probes.pod.chunks import DAMAGE, read_results
from meshkit.probes.pod.outages import storage


@dataclass(frozen=True)
class Recorded:
    """An agent's records. Before ``since``, outages show only in its windows. Older agents have no records."""

    records: Records = field(default_factory=Records)
    since: float = math.inf
    unreadable: Mapping[str, str] = field(default_factory=dict)
    problems: Sequence[str] = ()


def ask_agent(cluster: Cluster, ask: Callable[[str], Any], since: float) -> Recorded:
    """Return the records after ``since``. ``ask`` returns one of the agent's pages."""
    try:
        page = ask(f"/outages?since={since:.0f}")
    except NotFoundError:
        return Recorded()
    try:
        if "records" not in page:
            return Recorded()
        return Recorded(
            Records.parse(page["records"]),
            since=float(page["recorded_since"]),
            unreadable=dict(page["unreadable"]),
            problems=list(_list_problems(page)),
        )
    except DAMAGE as error:
        raise UnreachableError(agent_reader.UNPARSABLE, scope=cluster.name) from error


def read_stored(session: AnySession, cluster: Cluster, *, is_running: bool = False) -> Recorded:
    """Return the records in an agent's ConfigMaps. Unless it is running, its lasting episodes count as cut off."""
    stored = {}
    for suffix in (storage.ONGOING, storage.PAST, storage.CHANGES):
        selector = f"{PROBES_OBJECTS},component=results{suffix}"
        for item in session.kube[cluster.name].list("ConfigMap", cluster.namespace, selector=selector):
            stored[item["metadata"]["name"]] = read_results(item, storage.check_line)
    found = storage.Ongoing.parse([line for each in stored.values() for line in each.summaries], now=math.inf)
    if not is_running:
        for episode in found.records.episodes:
            episode.cut_off()
    unreadable = {name: each.problem for name, each in stored.items() if each.problem}
    return Recorded(found.records, found.recorded_since, unreadable)


def _list_problems(page: Mapping[str, Any]) -> Iterator[str]:
    webhook = page["webhook"]
    if webhook.get("error"):
        yield f"notifications fail ({webhook['waiting']} waiting): {webhook['error']}"
    if page["storage_error"]:
        yield f"the agent can't store outages: {page['storage_error']}"
    for namespace, why in page["unread_namespaces"].items():
        yield f"outages can lack changes in namespace {namespace}: {why}"
    for namespace, why in page.get("unread_proxies", {}).items():
        yield f"outages can lack the failing requests in namespace {namespace}: {why}"
