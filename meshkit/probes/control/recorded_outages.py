"""Ask an agent for its records of outages."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from meshkit.base.errors import UnreachableError
from meshkit.clusters.cluster import Cluster
from meshkit.probes.control import agent_reader
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.pod.result_store import DAMAGE


@dataclass(frozen=True)
class Recorded:
    """An agent's records. Before ``since``, outages show only in its windows. A starting agent has none yet."""

    records: Records = field(default_factory=Records)
    since: float = math.inf
    unreadable: Mapping[str, str] = field(default_factory=dict)
    problems: Sequence[str] = ()


def ask_for_records(cluster: Cluster, ask: Callable[[str], Any], since: float) -> Recorded:
    """Return the records after ``since``. ``ask`` returns one of the agent's pages."""
    page = ask(f"/outages?since={since:.0f}")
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


def _list_problems(page: Mapping[str, Any]) -> Iterator[str]:
    webhook = page["webhook"]
    if webhook.get("error"):
        yield f"notifications fail ({webhook['waiting']} waiting): {webhook['error']}"
    if page["storage_error"]:
        yield f"the agent can't store outages: {page['storage_error']}"
    for namespace, why in page["unread_namespaces"].items():
        yield f"outages can lack changes in namespace {namespace}: {why}"
    for namespace, why in page["unread_proxies"].items():
        yield f"outages and error budgets can lack the requests in namespace {namespace}: {why}"
