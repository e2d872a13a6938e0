"""Run each of the agent's tasks in its own thread. The tasks share only the state and the record."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from meshkit.base.pod.errors import RequestError
from meshkit.base.pod.log import log_event
from meshkit.base.pod.tasks import Task, Work
from meshkit.services.expose.pod import counters, endings, envoy, readers, self_tests, silent_pods
from meshkit.services.expose.pod.cache import CacheUpdater
from meshkit.services.expose.pod.catalog_entry import Registrar
from meshkit.services.expose.pod.configurator import Configurator
from meshkit.services.expose.pod.consul_reader import ConsulReader
from meshkit.services.expose.pod.counter_reader import CounterReader
from meshkit.services.expose.pod.entrance_tests import EntranceTester
from meshkit.services.expose.pod.failing_pods import PodComparer
from meshkit.services.expose.pod.hosts import HostChecker
from meshkit.services.expose.pod.issuer_keys import KeyReader
from meshkit.services.expose.pod.names import CONFIG_KEY, PROXY, RULES
from meshkit.services.expose.pod.peers import PeerReport
from meshkit.services.expose.pod.recorder import Recorder
from meshkit.services.expose.pod.stalls import StallWatcher
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.withdrawal import Withdrawer

RETRY_S = 0.5
POLL_S = 2.0
SHORT_PAUSE_S = 0.1
"""The pause between two watches, and between two polls until all sources have been read once."""

FIRST_POLLS = 3
LEAVE_S = 5.0
"""The time in which kube-proxy and ingress controllers stop sending new connections to a terminating pod."""


class ProxyTask(Task):
    """A task whose error is part of the shared state."""

    def __init__(self, state: SharedState, name: str, work: Work, pause_s: float = POLL_S) -> None:
        super().__init__(name, work, pause_s, max_retry_s=pause_s + RETRY_S)
        self._state = state

    def run_once(self) -> float:
        """Run the work. Return a short pause until all sources have been read once, so that the pod starts quickly."""
        pause_s = super().run_once()
        if self._state.get().view.is_complete:
            return pause_s
        return RETRY_S if self.failure else SHORT_PAUSE_S

    def publish(self, _error: Exception | None, /) -> None:
        """Store or remove the task's error."""
        if self.failure != self._state.get().errors.get(self.name, ""):
            self._state.set_error(self.name, self.failure)


class Agent:
    """The agent of one proxy."""

    def __init__(self) -> None:
        self.state = SharedState()
        self.recorder = Recorder(self.state)
        self.tasks: list[Task] = []

    def start(self) -> None:
        """Start all tasks."""
        state = self.state
        watches: dict[str, Work] = {
            "config": self._watch_config,
            "rules": self._watch_rules,
            "credentials": self._watch_credentials,
            "endpoints": self._watch_endpoints,
            "log": partial(self._follow_log, endings.LogReader(self.recorder)),
        }
        polls: dict[str, Work] = {
            "consul": ConsulReader(state),
            "cache": CacheUpdater(state),
            "registration": Registrar(state),
            "dns": partial(readers.resolve_peers, state),
            "gateways": partial(silent_pods.resolve_gateways, state),
            "hosts": HostChecker(state),
            "jwt": KeyReader(state),
            "counters": CounterReader(state, self.recorder),
            "services": readers.ServiceReader(state),
            "objects": readers.ObjectChecker(),
            "names": self_tests.NameTester(state),
            "entrances": EntranceTester(state),
            "stalls": StallWatcher(state),
            "applications": self_tests.ApplicationTester(state),
            "answers": PodComparer(state),
            "siblings": Withdrawer(state),
        }
        loops: dict[str, Work] = {
            "envoy": partial(self._configure_envoy, Configurator(state, self._start_watcher)),
            "pods": self._check_pods,
        }
        for group, pause_s in ((watches, SHORT_PAUSE_S), (polls, POLL_S), (loops, 0)):
            self.tasks += [ProxyTask(state, name, work, pause_s) for name, work in group.items()]
        for task in self.tasks:
            task.start()

    def is_ready(self) -> bool:
        """Return whether the proxy has started and not withdrawn. It stays ready during outages, to fail over."""
        snapshot = self.state.get()
        if snapshot.has_started:
            return not snapshot.withdrawn
        if not snapshot.applied.view.is_complete or envoy.find_unapplied(snapshot.versions):
            return False
        if any(map(snapshot.applied.view.awaits_test, snapshot.applied.view.exports)):
            return False
        # The first polls can precede Envoy's listener.
        if any(each.problem and each.polls <= FIRST_POLLS for each in snapshot.peers.values()):
            return False
        self.state.set_started()
        return True

    def drain(self) -> None:
        """Ask clients to reconnect to other pods, and wait for their requests. The pod's grace period is the limit."""
        self.state.record(is_ending=True)
        time.sleep(LEAVE_S)
        with suppress(RequestError):
            envoy.request_admin("/healthcheck/fail", "POST")
            time.sleep(POLL_S)
            while counters.count_open() or _has_mesh_connections():
                time.sleep(RETRY_S)

    def _configure_envoy(self, configurator: Configurator) -> Iterator[None]:
        while True:
            configurator.apply()
            yield
            configurator.wait()

    def _start_watcher(self, identity: str, report: PeerReport) -> None:
        readers.PeerTask(self.state, identity, report).start()

    def _check_pods(self) -> Iterator[None]:
        check = silent_pods.PodChecker(self.state)
        while True:
            before = self.state.get().view.silent_pods
            check()
            after = self.state.get().view.silent_pods
            if after != before:
                log_event("silent_pods", addresses=sorted(address for address, _ in after))
            yield
            time.sleep(silent_pods.INTERVAL_S)

    def _follow_log(self, reader: endings.LogReader) -> Iterator[None]:
        for _ in reader.follow():
            self.state.record(endings=reader.keep_ports(self.state.get().view.keys))
            yield

    def _watch_config(self) -> Iterator[None]:
        for data in readers.watch_data("ConfigMap", PROXY, CONFIG_KEY):
            self.state.update_view(config=json.loads(data[CONFIG_KEY]))
            yield

    def _watch_rules(self) -> Iterator[None]:
        for data in readers.watch_data("ConfigMap", RULES, CONFIG_KEY):
            self.state.update_view(rules=json.loads(data[CONFIG_KEY]))
            yield

    def _watch_credentials(self) -> Iterator[None]:
        for data in readers.watch_data("Secret", PROXY, "token", "ca.crt"):
            self.state.update_view(credentials={key: base64.b64decode(value).decode() for key, value in data.items()})
            yield

    def _watch_endpoints(self) -> Iterator[None]:
        for found in readers.watch_slices():
            self.state.update_view(slices=found)
            yield


def _has_mesh_connections() -> bool:
    return any(envoy.read_stats(r"^listener\.mesh\.downstream_cx_active", "Gauges").values())
