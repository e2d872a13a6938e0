"""Hold everything that the agent's threads share.

Only ``SharedState`` and the two records are used by several threads. A task does its blocking work on a ``Snapshot``,
and then hands over new values, which it never changes afterwards. A new value replaces the last, so nothing queues up.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypedDict, Unpack

from meshkit.base.pod.log import ProgramError
from meshkit.services.expose.pod.cached_values import ConsulValues
from meshkit.services.expose.pod.peer_routing import PeerReport, Routing, Routings
from meshkit.services.expose.pod.proxy_names import CONTROLLER_EXPOSURES
from meshkit.services.expose.pod.proxy_view import Address, Avoidance, Import, View
from meshkit.services.expose.pod.recent_outcomes import Failures
from meshkit.services.expose.pod.record_format import Sampling
from meshkit.services.expose.pod.status_page import DifferingPod, Outcomes, Series


class MissingObjectError(ProgramError):
    """One of the proxies' own Kubernetes objects is missing or damaged."""

    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"{kind} {name} is missing or damaged")


@dataclass(frozen=True)
class Applied:
    """The view and the decisions from which Envoy's files were written."""

    view: View = field(default_factory=View)
    routings: Routings = field(default_factory=dict)

    def get_routing(self, port: Import) -> Routing:
        """Return the decision for a port. It is empty for a new port."""
        return self.routings.get(port["key"], Routing())

    def is_used(self, identity: str) -> bool:
        """Return whether a peer gets new requests or connections of applications."""
        ports = (each for each in self.view.imports if not each["exposure"].startswith(CONTROLLER_EXPOSURES))
        return any(port["peers"].get(name) == identity for port in ports for name in self.get_routing(port).weights)


@dataclass(frozen=True)
class Snapshot:
    """The agent's state at one moment."""

    view: View = field(default_factory=View)
    """The latest values of the readers, which may not be applied yet."""
    applied: Applied = field(default_factory=Applied)
    peers: Mapping[str, PeerReport] = field(default_factory=dict)
    """The latest report of each peer of the applied view, by identity."""
    errors: Mapping[str, str] = field(default_factory=dict)
    error_causes: Mapping[str, str] = field(default_factory=dict)
    """The current error of each task, and the code of its cause."""
    has_started: bool = False
    is_ending: bool = False
    versions: Mapping[str, str] = field(default_factory=dict)
    """The version of each of Envoy's files, and of the relay's."""
    limits_reached_at: Mapping[str, float] = field(default_factory=dict)
    outcomes: Mapping[str, Outcomes] = field(default_factory=dict)
    """The imports with recent failed or slow requests."""
    failures: Mapping[str, Failures] = field(default_factory=dict)
    """The failures of the last minute by import, also while no datacenter is ready."""
    differing_pods: Mapping[str, Sequence[DifferingPod]] = field(default_factory=dict)
    abandoned: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """The requests that got no response, by port and serving datacenter. That of a served port is empty."""
    failed_connections: Mapping[str, int] = field(default_factory=dict)
    """The number of failed connections to the application, by export."""
    name_failures: Mapping[str, str] = field(default_factory=dict)
    entrance_tests: Sequence[Mapping[str, Series]] = ()
    stalls: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    undelivered: Mapping[str, int] = field(default_factory=dict)
    connected_at: Mapping[str, float] = field(default_factory=dict)
    """The monotonic time of the last successful test connection, by export."""
    doubted: Sequence[str] = ()
    """The exports to whose application a sibling can't connect, until the next round of tests."""
    pods: Mapping[str, str] = field(default_factory=dict)
    """The pods that the proxy may read as ``NAMESPACE/NAME``, by address."""
    guests: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The addresses of the pods in other admitted namespaces, when meshkit has last changed who is admitted."""
    relay_fault: str = ""
    """Why the relay accepts no connections, or an empty string."""
    envoy_fault: str = ""
    """Why Envoy or the relay serves no calls at all, or an empty string."""
    withdrawn: str = ""
    """Why the proxy leaves the calls to its siblings, or an empty string."""
    cached: ConsulValues | None = None
    """The values that the namespace's proxies have stored."""

    def get_reports(self, port: Import) -> dict[str, PeerReport]:
        """Return the report of a port's peer in each serving datacenter. A new peer counts as unreachable."""
        return {name: self.peers.get(identity, PeerReport()) for name, identity in port["peers"].items()}


class ViewChanges(TypedDict, total=False):
    """The fields of ``View`` that readers replace. Each has only one reader."""

    config: Mapping[str, Any]
    rules: Mapping[str, Any]
    credentials: Mapping[str, str]
    slices: Sequence[Mapping[str, Any]]
    services: Mapping[str, Mapping[str, Any]]
    trust_domain: str
    roots: str
    root_ids: Sequence[str]
    issuer: str
    leaf: Mapping[str, Any]
    intentions: Sequence[tuple[str, str]]
    intentions_read_at: float
    addresses: Mapping[str, str]
    jwks: Mapping[str, str]
    failed_hosts: frozenset[str]
    failures: Mapping[str, str]
    tested: frozenset[str]
    avoided_pods: Mapping[str, Mapping[Address, Avoidance]]
    unreliable_peers: frozenset[str]
    gateway_pods: Sequence[Address]
    silent_pods: frozenset[Address]
    ended_pods: frozenset[Address]
    sampling: Sampling


class Observations(TypedDict, total=False):
    """The fields of ``Snapshot`` that don't affect Envoy's configuration. Each has only one task that replaces it."""

    versions: Mapping[str, str]
    limits_reached_at: Mapping[str, float]
    outcomes: Mapping[str, Outcomes]
    failures: Mapping[str, Failures]
    differing_pods: Mapping[str, Sequence[DifferingPod]]
    abandoned: Mapping[tuple[str, str], int]
    failed_connections: Mapping[str, int]
    name_failures: Mapping[str, str]
    entrance_tests: Sequence[Mapping[str, Series]]
    stalls: Mapping[str, Mapping[str, int]]
    undelivered: Mapping[str, int]
    connected_at: Mapping[str, float]
    doubted: Sequence[str]
    pods: Mapping[str, str]
    guests: Mapping[str, Sequence[str]]
    relay_fault: str
    envoy_fault: str
    withdrawn: str
    is_ending: bool
    cached: ConsulValues | None


class SharedState:
    """The owner of the current snapshot. Its lock is never held during I/O, so a slow task delays no other task."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._snapshot = Snapshot()
        self._needs_decision = threading.Event()

    def get(self) -> Snapshot:
        """Return the current snapshot."""
        return self._snapshot

    def wait_for_change(self, timeout_s: float) -> bool:
        """Wait until the view or a peer's state has changed since the last call. Return False after the timeout.

        Only one thread may wait, and it must get a new snapshot afterwards.
        """
        has_changed = self._needs_decision.wait(timeout_s)
        self._needs_decision.clear()
        return has_changed

    def update_view(self, **changes: Unpack[ViewChanges]) -> None:
        """Replace fields of the view in one step."""
        with self._lock:
            if all(getattr(self._snapshot.view, name) == value for name, value in changes.items()):
                return  # most polls find nothing new, and a decision for hundreds of ports takes time
            self._snapshot = replace(self._snapshot, view=replace(self._snapshot.view, **changes))
        self._needs_decision.set()

    def update_peer(self, identity: str, *, before: PeerReport, after: PeerReport) -> None:
        """Replace a peer's report. Do nothing if the peer was removed after ``before``, even if it was added again."""
        with self._lock:
            if self._snapshot.peers.get(identity) is not before:
                return
            self._snapshot = replace(self._snapshot, peers={**self._snapshot.peers, identity: after})
        if after.needs_decision(before):
            self._needs_decision.set()

    def record(self, **observations: Unpack[Observations]) -> None:
        """Replace observations in one step."""
        with self._lock:
            self._snapshot = replace(self._snapshot, **observations)

    def set_applied(self, applied: Applied) -> None:
        """Store what Envoy's files now contain. Drop the reports of removed peers, and add empty ones for new peers."""
        with self._lock:
            peers = {identity: self._snapshot.peers.get(identity, PeerReport()) for identity in applied.view.peers}
            self._snapshot = replace(self._snapshot, applied=applied, peers=peers)

    def set_error(self, task: str, error: str, cause: str = "") -> None:
        """Store a task's error with its cause, or remove them if ``error`` is empty."""
        with self._lock:
            errors = {**self._snapshot.errors, task: error}
            causes = {**self._snapshot.error_causes, task: cause}
            if not error:
                del errors[task], causes[task]
            self._snapshot = replace(self._snapshot, errors=errors, error_causes=causes)

    def set_started(self) -> None:
        """Store that the proxy has started. Nothing reverts that."""
        with self._lock:
            self._snapshot = replace(self._snapshot, has_started=True)
