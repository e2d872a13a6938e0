"""Call several clusters at the same time, and wait for conditions in them.

A ``Session`` is what all features work with: the clusters of one operation, their clients, the clock and the observer
of progress. ``each`` runs a function for all clusters, and lets the others finish if one fails. ``wait`` polls a
condition, and meanwhile watches pods, so that it reports a pod that can't start instead of a timeout.

The session guards its clients with the run's approvals, so no feature can delete data that its plan didn't name. It
also owns the helm processes that continue in the background, and stops them after Ctrl-C.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar, Generic, TypeVar

from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Observer, Progress
from meshkit.base.model.changes import Approvals
from meshkit.base.process.threads import report_unraised
from meshkit.clusters.backends.client_protocols import Helm, Kube
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.pod_problems import PLAIN_PODS, PodRules, PodWatcher
from meshkit.clusters.wrappers import shared_reads
from meshkit.clusters.wrappers.composition import GuardedHelms, GuardedKubes, Guards


class BackgroundInstalls:
    """Runs one helm process for each cluster while the next steps continue.

    A chart's hooks can take minutes, and can depend on what a later step does in another cluster.
    """

    def __init__(self) -> None:
        self._threads: dict[str, threading.Thread] = {}
        self._failures: dict[str, BaseException] = {}
        self._stops: dict[str, threading.Event] = {}

    def start(self, cluster: str, work: Callable[[threading.Event], None]) -> None:
        """Run ``work`` in a thread. ``work`` gets an event, and must end soon after ``stop`` sets the event."""
        stop = self._stops[cluster] = threading.Event()

        def run() -> None:
            try:
                work(stop)
            except BaseException as error:  # noqa: BLE001 - is_running raises it again
                self._failures[cluster] = error

        self._discard_failure(cluster)
        self._threads[cluster] = threading.Thread(target=run, name=f"helm {cluster}", daemon=True)
        self._threads[cluster].start()

    def is_running(self, cluster: str, wait_s: float = 0) -> bool:
        """Return whether helm is still running for a cluster after ``wait_s``. If helm failed, raise its error."""
        thread = self._threads.get(cluster)
        if thread and wait_s:
            thread.join(wait_s)
        alive = thread is not None and thread.is_alive()
        if cluster in self._failures:
            raise self._failures[cluster]
        return alive

    def stop(self, *clusters: str) -> None:
        """Stop the helm processes of these clusters (default: all) and wait until they have ended."""
        threads = {name: thread for name, thread in self._threads.copy().items() if name in clusters or not clusters}
        for name in threads:
            self._stops[name].set()
        for name, thread in threads.items():
            thread.join()
            self._threads.pop(name, None)
            self._discard_failure(name)

    def _discard_failure(self, cluster: str) -> None:
        """Forget the failure of a process that is no longer needed, but report a bug."""
        error = self._failures.pop(cluster, None)
        if error and not isinstance(error, MeshkitError):
            report_unraised(error)


# Shortest and longest pause between two checks of a condition, in seconds.
POLL_S = 0.25
MAX_POLL_S = 2.0

POLL_SHARE = 0.05
"""Pause as a share of the time already waited. Long waits would otherwise send thousands of requests."""

SLOW_WAIT_S = 10.0

T = TypeVar("T")
C = TypeVar("C", bound=Cluster)


@dataclass(frozen=True, kw_only=True)
class Session(Generic[C]):
    """The clusters of an operation, and their clients by name. ``helm`` creates clients on first use.

    The clients refuse to delete data that ``approvals`` lacks.
    """

    noun: ClassVar[str] = "clusters"
    """The word for the clusters in messages."""

    clusters: tuple[C, ...]
    kube: Mapping[str, Kube]
    helm: Callable[[str], Helm]
    clock: Clock
    observe: Observer
    timeout_s: float
    pod_rules: PodRules = PLAIN_PODS
    installs: BackgroundInstalls = field(default_factory=BackgroundInstalls, compare=False)
    approvals: Approvals = field(default_factory=Approvals, compare=False)
    """The deletions that this run's plans have named."""
    canary: str = ""
    """The cluster that a rollout changes first."""
    leader: str = ""
    """The cluster that a rollout changes next, also on its own."""
    parallel: int = 1
    """How many of the other clusters a rollout changes at the same time."""
    watched: Mapping[str, str] = field(default_factory=dict)
    """Label selectors by cluster. Each wait watches these pods instead of its own."""
    interrupt: Callable[[], None] = field(default=lambda: None, compare=False)
    """Raise MeshkitError if waiting can't help. Each wait calls it after it has lasted for SLOW_WAIT_S."""

    def __post_init__(self) -> None:
        guards = Guards(approvals=self.approvals)
        object.__setattr__(self, "kube", GuardedKubes(self.kube, guards))
        object.__setattr__(self, "helm", GuardedHelms(self.helm, self.kube, guards))

    def get_cluster(self, name: str) -> C:
        """Return a cluster whose name is known to be valid."""
        return next(cluster for cluster in self.clusters if cluster.name == name)

    def each(self, work: Callable[[C], T], clusters: Iterable[C] | None = None) -> dict[str, T]:
        """Call ``work`` for these clusters (default: all) at the same time. Return the results by name.

        If a call fails, the remaining calls still run. Then raise its error, or a CombinedError for several errors.
        At most ``MAX_CALLS`` run at once, so a call may wait only for the calls of earlier clusters.
        """
        results, errors = self.try_each(work, clusters)
        self.raise_errors(errors, len(results) + len(errors))
        return results

    def try_each(
        self, work: Callable[[C], T], clusters: Iterable[C] | None = None
    ) -> tuple[dict[str, T], dict[str, MeshkitError]]:
        """Call ``work`` like ``each``, but return the errors by name."""
        chosen = self.clusters if clusters is None else clusters
        return call_all({cluster.name: partial(work, cluster) for cluster in chosen}, cancel=self._cancel)

    def raise_errors(self, errors: Mapping[str, MeshkitError], total: int) -> None:
        """Raise the errors of calls to ``total`` clusters as one error. Do nothing if there are no errors."""
        if len({error.message for error in errors.values()}) == 1:
            raise next(iter(errors.values()))
        if errors:
            raise CombinedError(f"{len(errors)} of {total} {self.noun} failed", tuple(errors.values()))

    def wait(  # noqa: PLR0913 - what to wait for, and how to report it
        self,
        task: str,
        scope: str,
        pending: Callable[[], str],
        *,
        timeout_s: float | None = None,
        hint: str = "",
        pods: Mapping[str, str] | None = None,
        watchers: Sequence[PodWatcher] = (),
    ) -> None:
        """Wait until ``pending`` returns an empty string instead of a text about what is missing.

        Retry after an UnreachableError. ``pods`` are label selectors by cluster. If one of these pods can't start,
        report the reason, and raise PodError when waiting can't help. ``watchers`` watch more pods.
        """
        limit = self.timeout_s if timeout_s is None else timeout_s
        begin = self.clock.monotonic()
        watchers = [*watchers, *(self._watch(*each) for each in {**(pods or {}), **self.watched}.items())]
        while True:
            for name in pods or ():
                self.installs.is_running(name)  # raises helm's error
            try:
                with shared_reads.unshared():
                    reason = pending()
            except UnreachableError as error:
                reason = error.text
            if not reason:
                return
            reason = next(filter(None, [watcher.find_problem() for watcher in watchers]), reason)
            waited_s = self.clock.monotonic() - begin
            if waited_s >= SLOW_WAIT_S:
                self.interrupt()
            if waited_s >= limit:
                detail = "\n".join(filter(None, (watcher.describe() for watcher in watchers)))
                hint = hint or next((watcher.hint for watcher in watchers), "")
                timeout = DeadlineError(f"timed out after {limit:g} s: {reason}", hint=hint, detail=detail, scope=scope)
                timeout.reason = reason
                raise timeout
            self.observe(Progress(task, reason, scope))
            self.clock.sleep(max(POLL_S, min(POLL_SHARE * waited_s, MAX_POLL_S, limit - waited_s)))

    def _cancel(self) -> None:
        self.clock.cancel()
        self.installs.stop()

    def _watch(self, name: str, selector: str) -> PodWatcher:
        return PodWatcher(
            self.kube[name], self.get_cluster(name), selector, self.clock, self.observe, rules=self.pod_rules
        )


AnySession = Session[Any]
"""A session of plain clusters, or the ``Context`` of a federation."""
