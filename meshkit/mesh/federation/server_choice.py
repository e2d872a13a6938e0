"""Choose a Consul server that has a reachable leader, and change to another server if a node is lost."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.federation_state import describe_lost_nodes
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.node_states import get_lost_node, list_lost_nodes
from meshkit.clusters.wrappers.composition import add_failover

ELECTION_S = 20.0
"""Seconds to wait for a new leader after the loss of a node. With Consul's default timing, that takes up to 15 s."""

HEARTBEAT_S = 10.0
"""Seconds after which followers have noticed a lost leader: twice Raft's heartbeat timeout with Consul's defaults."""

ELECTION_POLL_S = 0.5

DOUBT_S = 5.0
"""Minimum seconds between two tests of the nodes after errors. Waits repeat failing requests several times a second."""


@dataclass(frozen=True)
class Servers:
    """A datacenter's Consul servers. The chosen connections close with ``stack``.

    ``doubt_nodes`` makes the next list of pods test their nodes again.
    """

    datacenter: str
    clock: Clock
    stack: ExitStack
    list_pods: Callable[[], Sequence[Manifest]]
    connect: Callable[[str, ExitStack], Consul]
    doubt_nodes: Callable[[], None]

    def open(self) -> Consul:
        """Return a client for a server that has a leader. Raise UnreachableError if there is none."""
        pods = self.list_pods()
        client = self.choose(pods)
        if len(pods) == 1:
            return client
        return add_failover(client, _Replacements(self, _list_lost(pods)).find)

    def choose(self, pods: Sequence[Manifest]) -> Consul:
        """Return the client of one server. Wait for an election if a node is lost and a majority of servers is left.

        Followers name a lost leader until their timeout, and requests would hang. A leader that is still named
        afterwards works, and only the API server can't reach its node.
        """
        lost = list_lost_nodes(pods)
        if lost and 2 * sum(map(is_ready, pods)) > len(pods):
            avoided = {get_value(pod, "status.podIP") for pod in pods if get_lost_node(pod)}
            began_s = self.clock.monotonic()
            while (waited_s := self.clock.monotonic() - began_s) < ELECTION_S:
                client, _ = self._find_led(pods, avoided if waited_s < HEARTBEAT_S else ())
                if client is not None:
                    return client
                self.clock.sleep(ELECTION_POLL_S)
        client, silence = self._find_led(pods, ())
        if client is not None:
            return client
        if silence and not lost:
            text = f"no Consul server responds: {silence.text}"
            raise UnreachableError(text, silence.hint, scope=self.datacenter) from silence
        reason = f": {describe_lost_nodes(lost)}" if lost else ""
        raise UnreachableError(f"no reachable Consul server has a leader yet{reason}", scope=self.datacenter)

    def _find_led(
        self, pods: Sequence[Manifest], avoided: Collection[str]
    ) -> tuple[Consul | None, MeshkitError | None]:
        """Return the client of a server with a leader, or the first error if no server has responded.

        Also try pods that are not ready, because the kubelet reports readiness with a delay.
        """
        errors = []
        running = [pod for pod in pods if get_value(pod, "status.phase") == "Running" and not get_lost_node(pod)]
        for pod in sorted(running, key=lambda pod: (not is_ready(pod), get_name(pod))):
            with ExitStack() as attempt:
                try:
                    client = self.connect(get_name(pod), attempt)
                    leader = client.leader().rpartition(":")[0].strip("[]")
                except UnreachableError as error:
                    errors.append(error)
                    continue
                if leader and leader not in avoided:
                    self.stack.push(attempt.pop_all())
                    return client, None
        return None, errors[0] if errors and len(errors) == len(running) else None


def _list_lost(pods: Sequence[Manifest]) -> frozenset[str]:
    return frozenset(get_name(pod) for pod in pods if get_lost_node(pod))


class _Replacements:
    """Chooses a server again after the loss of a further node. Only one thread at a time calls ``find``."""

    def __init__(self, servers: Servers, lost: frozenset[str]) -> None:
        self._servers = servers
        self._lost = lost
        self._next_test_s = 0.0

    def find(self) -> Consul | None:
        """Return a new client, or None if no further server is lost or no other server responds."""
        if self._servers.clock.monotonic() < self._next_test_s:
            return None
        try:
            self._servers.doubt_nodes()
            pods = self._servers.list_pods()
            self._next_test_s = self._servers.clock.monotonic() + DOUBT_S
            lost = _list_lost(pods)
            client = self._servers.choose(pods) if lost - self._lost else None
        except MeshkitError:
            return None
        self._lost = lost
        return client
