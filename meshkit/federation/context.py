"""Define the values that all steps and commands share: the desired state, the state directory and the clients."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

from meshkit.backends.base import Clock, Consul, Helm, Kube
from meshkit.consul.names import CONSUL_OBJECTS
from meshkit.errors import CombinedError, DeadlineError, MeshkitError, UnreachableError
from meshkit.events import Observer, Progress
from meshkit.federation.concurrent_calls import call_all
from meshkit.federation.install.pods import PodWatcher
from meshkit.federation.state.state_directory import State
from meshkit.model import Datacenter, Federation

POLL_S, MAX_POLL_S = 0.25, 2.0
"""Shortest and longest pause between two checks of a condition, in seconds."""

POLL_SHARE = 0.05
"""Pause as a share of the time already waited. Long waits would otherwise send thousands of requests."""

T = TypeVar("T")


class BackgroundInstalls:
    """Runs one helm process for each datacenter in the background while the steps of ``federate`` continue.

    The official chart's hooks take minutes. In a secondary datacenter, the hooks end only after the primary's mesh
    gateway responds. A later step waits for this gateway, so helm must not block the steps.
    """

    def __init__(self) -> None:
        self._threads: dict[str, threading.Thread] = {}
        self._failures: dict[str, BaseException] = {}
        self._stops: dict[str, threading.Event] = {}

    def start(self, datacenter: str, work: Callable[[threading.Event], None]) -> None:
        """Run ``work`` in a thread. ``work`` gets an event, and must end soon after ``stop`` sets the event."""
        stop = self._stops[datacenter] = threading.Event()

        def run() -> None:
            try:
                work(stop)
            except BaseException as error:  # noqa: BLE001 - is_running raises it again
                self._failures[datacenter] = error

        self._failures.pop(datacenter, None)
        self._threads[datacenter] = threading.Thread(target=run, name=f"helm {datacenter}", daemon=True)
        self._threads[datacenter].start()

    def is_running(self, datacenter: str) -> bool:
        """Return whether helm is running for a datacenter. If helm failed, raise its error."""
        thread = self._threads.get(datacenter)
        alive = thread is not None and thread.is_alive()
        if datacenter in self._failures:
            raise self._failures[datacenter]
        return alive

    def stop(self, *datacenters: str) -> None:
        """Stop the helm processes of these datacenters (default: all) and wait until they have ended."""
        threads = {
            name: thread for name, thread in self._threads.copy().items() if name in datacenters or not datacenters
        }
        for name in threads:
            self._stops[name].set()
        for name, thread in threads.items():
            thread.join()
            self._threads.pop(name, None)
            self._failures.pop(name, None)


@dataclass(frozen=True)
class Context:
    """The context of a command. ``helm`` and ``consul`` create clients on first use.

    ``consul`` connects to any of a datacenter's servers that has a leader, and ``server`` to the server in a given pod.
    ``resolve`` returns the addresses of a host name, or nothing if it does not resolve.
    """

    federation: Federation
    state: State
    kube: Mapping[str, Kube]
    helm: Callable[[str], Helm]
    consul: Callable[[str], Consul]
    server: Callable[[str, str], Consul]
    clock: Clock
    observe: Observer
    timeout_s: float
    resolve: Callable[[str], tuple[str, ...]]
    installs: BackgroundInstalls = field(default_factory=BackgroundInstalls, compare=False)
    canary: str = ""
    """The datacenter that this run changes first."""
    parallel: int = 1
    """How many secondary datacenters this run changes at the same time, after the canary and the primary."""
    watched: tuple[str, ...] = ()
    """The datacenters in which each wait watches all of Consul's pods instead of its own."""
    acquire_lease: Callable[[], None] = field(default=lambda: None, compare=False)
    """Raise MeshkitError if another run is changing the federation.

    Call this function before changing the state directory.
    """

    def each(
        self, work: Callable[[Datacenter], T], datacenters: Iterable[Datacenter] | None = None, *, in_turn: bool = False
    ) -> dict[str, T]:
        """Call ``work`` for all datacenters, at the same time or ``in_turn``. Return the results by datacenter.

        If a call fails, the remaining calls still run. Then raise its error, or a CombinedError for several errors.
        """
        chosen = tuple(self.federation.datacenters if datacenters is None else datacenters)
        results, errors = dict[str, T](), dict[str, MeshkitError]()
        for group in self.get_groups(chosen) if in_turn else [chosen]:
            found, failed = call_all({dc.name: partial(work, dc) for dc in group}, cancel=self._cancel)
            results |= found
            errors |= failed
            for dc in group if in_turn else ():
                self.observe(Progress("", "", dc.name))
        if len({error.message for error in errors.values()}) == 1:  # such as one about the CA key
            raise next(iter(errors.values()))
        if errors:
            raise CombinedError(f"{len(errors)} of {len(chosen)} datacenters failed", tuple(errors.values()))
        return results

    def get_groups(self, datacenters: Iterable[Datacenter]) -> list[Sequence[Datacenter]]:
        """Return groups of datacenters in the order of changes. A run changes each group's datacenters concurrently."""
        ordered = sorted(datacenters, key=lambda dc: (dc.name != self.canary, not dc.primary))
        first = [dc for dc in ordered if dc.name == self.canary or dc.primary]
        others = ordered[len(first) :]
        batches = [others[start : start + self.parallel] for start in range(0, len(others), self.parallel)]
        return [*([dc] for dc in first), *batches]

    def watch_consul(self, *datacenters: Datacenter) -> Context:
        """Return a context whose waits watch all pods of the official chart in these datacenters.

        These pods depend on each other and on Jobs, so a wait for one pod can last because another pod can't start.
        """
        return replace(self, watched=tuple(dc.name for dc in datacenters)) if self.federation.official else self

    def _cancel(self) -> None:
        self.clock.cancel()
        self.installs.stop()

    def wait(  # noqa: PLR0913 - what to wait for, and how to report it
        self,
        task: str,
        scope: str,
        pending: Callable[[], str],
        *,
        timeout_s: float | None = None,
        hint: str = "",
        pods: Mapping[str, str] | None = None,
    ) -> None:
        """Wait until ``pending`` returns an empty string instead of a text about what is missing.

        Retry after an UnreachableError. ``pods`` are label selectors by datacenter. If one of these pods can't start,
        report the reason, and raise PodError when waiting can't help.
        """
        limit = self.timeout_s if timeout_s is None else timeout_s
        begin = self.clock.monotonic()
        selectors = {**(pods or {}), **dict.fromkeys(self.watched, CONSUL_OBJECTS)}
        watchers = [self._watch(name, selector) for name, selector in selectors.items()]
        while True:
            for name in pods or ():
                self.installs.is_running(name)  # raises helm's error
            try:
                reason = pending()
            except UnreachableError as error:
                reason = error.text
            if not reason:
                return
            reason = next(filter(None, [watcher.find_problem() for watcher in watchers]), reason)
            waited_s = self.clock.monotonic() - begin
            if waited_s >= limit:
                detail = "\n".join(filter(None, (watcher.describe() for watcher in watchers)))
                hint = hint or next((watcher.hint for watcher in watchers), "")
                raise DeadlineError(f"timed out after {limit:g} s: {reason}", hint=hint, detail=detail, scope=scope)
            self.observe(Progress(task, reason, scope))
            self.clock.sleep(max(POLL_S, min(POLL_SHARE * waited_s, MAX_POLL_S, limit - waited_s)))

    def _watch(self, name: str, selector: str) -> PodWatcher:
        datacenter = next(dc for dc in self.federation.datacenters if dc.name == name)
        return PodWatcher(self.kube[name], datacenter, selector, self.clock, self.observe)
