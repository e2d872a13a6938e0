"""Run each of the agent's tasks in its own thread. The tasks share nothing but one ``SharedState``."""

from __future__ import annotations

import base64
import json
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.client import HTTPException

from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.log import log_bug
from meshkit.services.expose.pod import counters, endings, envoy, readers, self_tests, silent_pods
from meshkit.services.expose.pod.cache import CacheUpdater
from meshkit.services.expose.pod.catalog_entry import Registrar
from meshkit.services.expose.pod.configurator import Configurator
from meshkit.services.expose.pod.consul_reader import ConsulReader
from meshkit.services.expose.pod.counter_reader import CounterReader
from meshkit.services.expose.pod.failing_pods import PodComparer
from meshkit.services.expose.pod.hosts import HostChecker
from meshkit.services.expose.pod.names import CONFIG_KEY, PROXY, RULES
from meshkit.services.expose.pod.peers import PeerReport
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.withdrawal import Withdrawer

RETRY_S = 0.5
POLL_S = 2.0
SHORT_PAUSE_S = 0.1
"""The pause between two watches, and between two polls until all sources have been read once."""

FIRST_POLLS = 3
LEAVE_S = 5.0
"""The time in which kube-proxy and ingress controllers stop sending new connections to a terminating pod."""

Task = Callable[[], None]


class Agent:
    """The agent of one proxy."""

    def __init__(self) -> None:
        self.state = SharedState()

    def start(self) -> None:
        """Start all tasks."""
        state = self.state
        watches: dict[str, Task] = {
            "config": self._watch_config,
            "rules": self._watch_rules,
            "credentials": self._watch_credentials,
            "endpoints": self._watch_endpoints,
            "log": partial(self._follow_log, endings.LogReader()),
        }
        polls: dict[str, Task] = {
            "consul": ConsulReader(state),
            "cache": CacheUpdater(state),
            "registration": Registrar(state),
            "dns": partial(readers.resolve_peers, state),
            "gateways": partial(silent_pods.resolve_gateways, state),
            "hosts": HostChecker(state),
            "jwt": readers.KeyReader(state),
            "counters": CounterReader(state),
            "services": readers.ServiceReader(state),
            "objects": readers.ObjectChecker(),
            "names": self_tests.NameTester(state),
            "applications": self_tests.ApplicationTester(state),
            "answers": PodComparer(state),
            "siblings": Withdrawer(state),
        }
        loops: dict[str, Task] = {
            "envoy": partial(self._configure_envoy, Configurator(state, self._start_watcher)),
            "pods": self._check_pods,
        }
        for tasks, pause_s in ((watches, SHORT_PAUSE_S), (polls, POLL_S), (loops, 0)):
            for name, task in tasks.items():
                threading.Thread(target=self._repeat, args=(name, task, pause_s), name=name, daemon=True).start()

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
        with suppress(OSError, HTTPException):
            envoy.request_admin("/healthcheck/fail", "POST")
            time.sleep(POLL_S)
            while counters.count_open() or _has_mesh_connections():
                time.sleep(RETRY_S)

    def run_task(self, name: str, task: Task) -> bool:
        """Run a task once, store its error, and return whether it has succeeded."""
        try:
            task()
        except (OSError, ProgramError) as error:
            self._report(name, str(error))
        except HTTPException as error:  # its message can contain a part of the response
            self._report(name, type(error).__name__)
        except Exception as error:  # noqa: BLE001 - no task may end
            self._report(name, type(error).__name__)
            log_bug(name, error)
        else:
            self._report(name, "")
            return True
        return False

    def _repeat(self, name: str, task: Task, pause_s: float) -> None:
        while True:
            if not self.run_task(name, task):
                time.sleep(RETRY_S)
            time.sleep(pause_s if self.state.get().view.is_complete else SHORT_PAUSE_S)

    def _report(self, name: str, error: str) -> None:
        if error != self.state.get().errors.get(name, ""):
            self.state.set_error(name, error)
            sys.stderr.write(f"{name}: {error or 'works again'}\n")

    def _configure_envoy(self, configurator: Configurator) -> None:
        while True:
            configurator.apply()
            self._report("envoy", "")
            configurator.wait()

    def _start_watcher(self, identity: str, report: PeerReport) -> None:
        watch = partial(readers.watch_peer, self.state, identity, report)
        threading.Thread(target=watch, name="peer", daemon=True).start()

    def _check_pods(self) -> None:
        check = silent_pods.PodChecker(self.state)
        while True:
            before = self.state.get().view.silent_pods
            check()
            after = self.state.get().view.silent_pods
            if after != before:
                listed = ", ".join(sorted(address for address, _ in after))
                sys.stderr.write(f"gateways and proxies that don't respond: {listed or 'none'}\n")
            self._report("pods", "")
            time.sleep(silent_pods.INTERVAL_S)

    def _follow_log(self, reader: endings.LogReader) -> None:
        for _ in reader.follow():
            self.state.record(endings=reader.keep_ports(self.state.get().view.keys))

    def _watch_config(self) -> None:
        for data in readers.watch_data("ConfigMap", PROXY, CONFIG_KEY):
            self.state.update_view(config=json.loads(data[CONFIG_KEY]))
            self._report("config", "")

    def _watch_rules(self) -> None:
        for data in readers.watch_data("ConfigMap", RULES, CONFIG_KEY):
            self.state.update_view(rules=json.loads(data[CONFIG_KEY]))
            self._report("rules", "")

    def _watch_credentials(self) -> None:
        for data in readers.watch_data("Secret", PROXY, "token", "ca.crt"):
            self.state.update_view(credentials={key: base64.b64decode(value).decode() for key, value in data.items()})
            self._report("credentials", "")

    def _watch_endpoints(self) -> None:
        for found in readers.watch_slices():
            self.state.update_view(slices=found)
            self._report("endpoints", "")


def _has_mesh_connections() -> bool:
    return any(envoy.read_stats(r"^listener\.mesh\.downstream_cx_active", "Gauges").values())
