"""Fetch results from the agents in other clusters, through the mesh if there is one.

An agent alone can't tell a broken path from a broken target. Invalid, large, late or old results are ignored, and a
status that depends on them is unknown.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from time import monotonic, time
from typing import Any

from meshkit.base.errors import UnreachableError
from meshkit.base.pod.pod_http import request
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.pod.config_map_client import convert_errors
from meshkit.probes.pod.recent_results import COLUMNS, OUTAGE
from meshkit.probes.probe_report import Target, TargetState, TargetStatus, create_target_status
from meshkit.probes.reasons import INCONCLUSIVE

TIMEOUT_S = 5.0
OLD_S = 120.0
"""Maximum age of results in seconds since the request, and maximum difference from the peer's clock."""

OK = 200
STATES: tuple[TargetState, ...] = ("up", "path down", "target down", "unknown")

Reached = dict[Target, bool]
"""Maps each target to whether an agent reaches the target."""


def read_rows(rows: Iterable[Any]) -> Reached:
    """Read from the rows of ``/recent`` whether an agent reaches each target.

    Skip targets that the agent could not probe.
    """
    reached = {}
    for row in rows:
        values = dict(zip(COLUMNS, row, strict=True))
        if values["reason"] not in INCONCLUSIVE:
            reached[str(values["to"]), str(values["service"]), str(values["probe"])] = values["failing"] < OUTAGE
    return reached


def conceal(target: Target) -> Target:
    """Return a target with a hash instead of its names."""
    return hashlib.sha256("\0".join(target).encode()).hexdigest()[:16], "", ""


def conceal_row(row: Iterable[Any]) -> list[Any]:
    """Return a row of ``/recent`` with a concealed target, and only the values that ``read_rows`` needs."""
    values = dict(zip(COLUMNS, row, strict=True))
    names = ("to", "service", "probe")
    kept = {name: values[name] for name in ("reason", "failing")}
    kept |= zip(names, conceal((values["to"], values["service"], values["probe"])), strict=True)
    return [kept.get(name) for name in COLUMNS]


def find_peers(probes: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Return the URLs of the agents that a schedule without a mesh probes."""
    found = {}
    for probe in probes:
        if (probe["series"]["probe"], probe["mechanism"]) == (NETWORK, "tcp"):
            host = probe["target"]["host"]
            port = probe["target"]["port"]
            found[probe["series"]["destination"]] = f"http://{f'[{host}]' if ':' in host else host}:{port}/recent"
    return found


class PeerResults:
    """The last valid results of each peer. ``addresses`` are the peers' URLs."""

    def __init__(self, source: str, addresses: Mapping[str, str]) -> None:
        self._source = source
        self.addresses = addresses
        self._seen: dict[str, tuple[float, Reached]] = {}

    def fetch(self) -> dict[str, str]:
        """Request results from all peers. Return the peers that failed, with the reason."""
        failed = {}
        for name, url in self.addresses.items():
            try:
                self._seen[name] = monotonic(), _fetch_results(name, url)
            except UnreachableError as error:
                failed[name] = error.message
        return failed

    def evaluate(self, own: Reached, unhealthy: str, wanted: Collection[Target]) -> list[TargetStatus]:
        """Return the status of each wanted target for this agent. If this agent is unhealthy, the status is unknown."""
        since = monotonic() - OLD_S
        agents = {name: reached for name, (at, reached) in self._seen.copy().items() if at > since}
        agents[self._source] = {} if unhealthy else own
        statuses = []
        for target in sorted(wanted):
            keys = target, conceal(target)
            votes = {name: reached[key] for name, reached in agents.items() for key in keys if key in reached}
            if self._source in votes:
                status = create_target_status(target, votes)
                # If only other agents can't reach the target, it is up for this one.
                statuses.append(replace(status, state="up") if votes[self._source] else status)
            else:
                statuses.append(TargetStatus(*target, "unknown"))
        return statuses


def families(source: str, target_statuses: Iterable[TargetStatus], unhealthy: str) -> list[MetricFamily]:
    """Return the status of targets and of this agent as metrics."""
    own = ("src_cluster", source)
    points: list[tuple[Labels, int]] = []
    for status in target_statuses:
        labels = own, ("dst_cluster", status.destination), ("service", status.service), ("probe", status.probe)
        points += [((*labels, ("state", name)), int(name == status.state)) for name in STATES]
    text = "1 for the current status of a target, according to this agent and its peers, or else 0."
    return [
        MetricFamily("meshkit_target_status", "gauge", text, points),
        MetricFamily(
            "meshkit_agent_unhealthy",
            "gauge",
            "Whether this agent often starts probes late or skips them.",
            [((own,), int(bool(unhealthy)))],
        ),
    ]


@convert_errors()
def _fetch_results(name: str, url: str) -> Reached:
    answer = request(url, timeout_s=TIMEOUT_S)
    if answer.status != OK:
        raise UnreachableError(f"HTTP {answer.status}")
    try:
        data = json.loads(answer.body)
        if data["source"] != name:
            raise UnreachableError(f"expected results of agent {name}, but received results of another agent")
        if abs(time() - data["now"]) > OLD_S:
            raise UnreachableError(f"the results are older than {OLD_S:.0f} s, or a clock is wrong")
        return {} if data["unhealthy"] else read_rows(data["rows"])
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise UnreachableError("received invalid results") from error
