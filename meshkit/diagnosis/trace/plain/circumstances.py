"""Define the evidence from around a path: the past of its pods, its proxy's errors, and the servers behind it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.base.model.problems import Hop
from meshkit.base.protocols.mongodb import PRIMARY
from meshkit.base.protocols.urls import MongoOptions
from meshkit.diagnosis.trace.common.pod_history import Restart
from meshkit.diagnosis.trace.plain.path import Backend, Endpoint, PolicyCheck
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Lookup


class PathRestart(NamedTuple):
    """A restart in a pod on the path. ``failed_probe`` is the message of the liveness probe that caused it."""

    hop: Hop
    context: str
    restart: Restart
    failed_probe: str = ""


class Throttling(NamedTuple):
    """How long a container was at its CPU limit, while requests took ``waited_s`` one after the other."""

    endpoint: Endpoint
    container: str
    limit: str
    throttled_s: float
    waited_s: float


@dataclass
class Upstream:
    """The server that a proxy's log names. The limits say how long each side keeps idle connections, or are 0."""

    address: str
    port: int
    backend: Backend | None = None
    is_unused: bool = False
    """Whether the address is in a range of the cluster, but belongs to no pod or Service."""
    idle_limit_s: float = 0.0
    proxy_idle_limit_s: float = 0.0

    def __str__(self) -> str:
        return str(self.backend or self.address)


@dataclass
class Forwarding:
    """The servers to which the cluster's DNS forwards a name, with their answers to the source pod."""

    name: str
    config_map: str
    is_sequential: bool = False
    answers: Mapping[str, Sequence[Lookup]] = field(default_factory=dict)
    egress: PolicyCheck = field(default_factory=PolicyCheck)
    """The decision about the queries of the DNS pods to these servers."""


@dataclass
class ReplicaSet:
    """The hosts of a MongoDB URL and the members that they advertise, as HOST:PORT. ``traced`` gets the full trace."""

    options: MongoOptions
    seeds: Sequence[str] = ()
    results: dict[str, Attempt | Lookup] = field(default_factory=dict)
    traced: str = ""
    failed_srv: Lookup | None = None

    @property
    def answers(self) -> dict[str, Attempt]:
        """Return the hosts that answered."""
        return {name: each for name, each in self.results.items() if isinstance(each, Attempt) and each.ok}

    @property
    def advertised(self) -> list[str]:
        """Return the members with which clients replace the hosts of the URL."""
        names = {name.lower() for each in self.answers.values() for name in each.members}
        return [] if self.options.is_direct else sorted(names)

    @property
    def has_primary(self) -> bool:
        """Whether clients reach a server that accepts writes."""
        used = self.advertised or self.seeds
        return any(
            name in used and each.reply == PRIMARY and self.options.replica_set in ("", each.replica_set)
            for name, each in self.answers.items()
        )
