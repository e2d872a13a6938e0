"""Run the agent's threads, and update Envoy when the view or the choice of a datacenter changes."""

from __future__ import annotations

import base64
import json
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from http.client import HTTPException

from meshkit.expose.pod import counters, envoy, outcomes, peers, readers, refusals, routing, self_tests, silent_pods
from meshkit.expose.pod.detours import DetourPlanner
from meshkit.expose.pod.endings import Endings
from meshkit.expose.pod.hosts import HostChecker
from meshkit.expose.pod.names import (
    CONFIG_KEY,
    MEMBER_LABEL,
    PROXY,
    READY,
    RULES,
)
from meshkit.expose.pod.peers import PeerWatcher
from meshkit.expose.pod.routing import Routing, Routings
from meshkit.expose.pod.status import DestinationStatus, ProxyStatus
from meshkit.expose.pod.view import Import, View
from meshkit.pods.inside.errors import ProgramError

RETRY_S = 0.5
POLL_S = 2.0
FIRST_POLLS = 3
LEAVE_S = 5.0
"""The time in which kube-proxy and ingress controllers stop sending new connections to a terminating pod."""


class Agent:
    """The agent of one proxy. ``errors`` has the current error of each task."""

    def __init__(self) -> None:
        self.view = View()
        self.applied = View()
        self.routings: Routings = {}
        self.errors: dict[str, str] = {}
        self.endings = Endings()
        self._refusals = refusals.Refusals()
        self._outcomes = outcomes.OutcomeTracker()
        self._names = self_tests.NameTester(self.view)
        self._applications = self_tests.ApplicationTester(self.view)
        self._files = envoy.Files()
        self._peers: dict[str, PeerWatcher] = {}
        self._planners: dict[str, DetourPlanner] = {}
        self._changed = threading.Event()
        self.has_started = False

    def start(self) -> None:
        """Start all tasks."""
        watches: dict[str, Callable[[], None]] = {
            "config": partial(self._watch_document, "config", PROXY),
            "rules": partial(self._watch_document, "rules", RULES),
            "credentials": self._watch_credentials,
            "endpoints": self._watch_endpoints,
            "log": self.endings.follow,
        }
        polls: dict[str, Callable[[], None]] = {
            "consul": readers.ConsulReader(self.view),
            "dns": partial(readers.resolve_peers, self.view),
            "gateways": partial(silent_pods.resolve_gateways, self.view),
            "hosts": HostChecker(self.view),
            "jwt": readers.KeyReader(self.view),
            "counters": self._read_counters,
            "services": readers.ServiceReader(self.view),
            "names": self._test_names,
            "applications": self._applications,
        }
        loops: dict[str, Callable[[], None]] = {"envoy": self._apply_changes, "pods": self._check_pods}
        for tasks, pause_s in ((watches, 0.1), (polls, POLL_S), (loops, 0)):
            for name, task in tasks.items():
                threading.Thread(target=self._repeat, args=(name, task, pause_s), daemon=True).start()

    def is_ready(self) -> bool:
        """Return whether the proxy has started. It stays ready during outages, because it then fails over."""
        if not self.has_started and self.applied.is_complete and not self._files.find_unapplied():
            # The first polls can precede Envoy's listener.
            self.has_started = all(not each.problem or each.polls > FIRST_POLLS for each in self._peers.copy().values())
        return self.has_started

    def get_status(self) -> ProxyStatus:
        """Return what Envoy has applied, the states of all ports, and the open requests by Envoy's cluster."""
        view = self.applied
        return {
            "config": view.config.get("digest", ""),
            "rules": view.rules.get("version", -1),
            "unapplied": self._files.find_unapplied(),
            "errors": self.errors.copy(),
            "certificate_expires": view.leaf.get("ValidBefore", ""),
            "exports": {each["key"]: view.get_state(each) for each in view.exports},
            "imports": {each["key"]: self._describe_import(view, each) for each in view.imports},
            "open": counters.count_open(),
            "silent_pods": sorted(address for address, _ in view.silent_pods),
            "detours": sorted(
                {view.peers[name]["datacenter"] for name, each in view.detours.items() if each.is_active}
            ),
            "has_old_pods": view.has_old_pods,
            "limits": dict(view.limits),
            "reached_limits": self._refusals.list_recent(),
            "name_failures": dict(self._names.failures),
            "outcomes": self._outcomes.find_failures(),
        }

    def drain(self) -> None:
        """Ask clients to reconnect to other pods, and wait for their requests. The pod's grace period is the limit."""
        time.sleep(LEAVE_S)
        with suppress(OSError, HTTPException):
            envoy.request_admin("/healthcheck/fail", "POST")
            time.sleep(POLL_S)
            while self.get_status()["open"] or any(
                envoy.read_stats(r"^listener\.mesh\.downstream_cx_active", "Gauges").values()
            ):
                time.sleep(RETRY_S)

    def _repeat(self, name: str, task: Callable[[], None], pause_s: float) -> None:
        while True:
            try:
                task()
                self._report(name, "")
            except Exception as error:  # noqa: BLE001 - no task may end
                self._report(name, str(error) if isinstance(error, OSError | ProgramError) else type(error).__name__)
                time.sleep(RETRY_S)
            time.sleep(pause_s if self.view.is_complete else 0.1)

    def _report(self, name: str, error: str) -> None:
        if error != self.errors.get(name, ""):
            sys.stderr.write(f"{name}: {error or 'works again'}\n")
        if error:
            self.errors[name] = error
        else:
            self.errors.pop(name, None)
        self._changed.set()

    def _describe_import(self, view: View, port: Import) -> dict[str, DestinationStatus]:
        watchers = self._get_watchers(port)
        return {
            name: DestinationStatus(
                state=found.state,
                rtt_s=found.rtt_s,
                detail=found.detail,
                weight=self._get_weights(port).get(name, 0),
                failure=watchers[name].get_failure(port["key"]),
            )
            for name, found in routing.find_destinations(view, port, watchers).items()
        }

    def _read_counters(self) -> None:
        try:
            found = envoy.read_stats(f"{refusals.PATTERN}|{outcomes.PATTERN}|{self_tests.PATTERN}", "Counters")
        except (OSError, HTTPException):  # the status page reports an Envoy that doesn't respond
            return
        self._refusals.add(found)
        self._applications.add_counters(found)
        view = self.applied
        ports = [(each, self._list_used_clusters(view, each)) for each in view.imports]
        self._outcomes.add(ports, found, self.endings.refused.copy())

    def _list_used_clusters(self, view: View, port: Import) -> list[str]:
        """Return the clusters whose responses reach a port's callers. Leave out those with a known problem."""
        key = port["key"]
        if self.routings.get(key, Routing()).spares:
            return [f"overflow.{key}"]
        return [
            f"to.{key}.{name}"
            for name, each in self._describe_import(view, port).items()
            if each["weight"] and each["state"] == READY and not each["failure"]
        ]

    def _test_names(self) -> None:
        if self.has_started:  # until then, the imported Services may have no endpoints
            self._names()

    def _check_pods(self) -> None:
        check = silent_pods.PodChecker(self.view)
        while True:
            before = self.view.silent_pods
            check()
            if before != self.view.silent_pods:
                listed = ", ".join(sorted(address for address, _ in self.view.silent_pods))
                sys.stderr.write(f"gateways and proxies that don't respond: {listed or 'none'}\n")
                self._changed.set()
            self.errors.pop("pods", None)
            time.sleep(silent_pods.INTERVAL_S)

    def _watch_document(self, task: str, name: str) -> None:
        for data in readers.watch_data("configmaps", name):
            setattr(self.view, task, json.loads(data[CONFIG_KEY]))
            self._report(task, "")

    def _watch_credentials(self) -> None:
        for data in readers.watch_data("secrets", PROXY):
            self.view.credentials = {key: base64.b64decode(value).decode() for key, value in data.items()}
            self._report("credentials", "")

    def _watch_endpoints(self) -> None:
        for found in readers.watch(
            "apis/discovery.k8s.io/v1", "endpointslices", labelSelector=f"kubernetes.io/service-name,!{MEMBER_LABEL}"
        ):
            self.view.slices = found
            self._report("endpoints", "")

    def _watch_peer(self, identity: str, watcher: PeerWatcher) -> None:
        while self._peers.get(identity) is watcher:
            before = watcher.report
            watcher.poll()
            if before != watcher.report:
                self._changed.set()
            used = (each["peers"].get(name) for each in self.applied.imports for name in self._get_weights(each))
            time.sleep(peers.USED_POLL_S if identity in used else peers.SPARE_POLL_S)
        watcher.close()

    def _apply_changes(self) -> None:
        while True:
            is_silent = any(each.get_silence_s() or each.loss for each in self._peers.values())
            self._changed.wait(peers.USED_POLL_S if is_silent else None)  # silence and delays are no events
            self._changed.clear()
            view = replace(self.view)
            if view.is_complete:
                self._apply(view)
                self.errors.pop("envoy", None)

    def _apply(self, view: View) -> None:
        self._planners = {name: self._planners.get(name) or DetourPlanner() for name in view.peers.keys() & self._peers}
        view.detours = {name: each.update(view, name, self._peers[name]) for name, each in self._planners.items()}
        routings = {
            each["key"]: routing.decide(view, each, self._get_watchers(each), self.routings.get(each["key"], Routing()))
            for each in view.imports
        }
        if (view, routings) != (self.applied, self.routings):
            self._files.update(view, routings)
        for identity in self._peers.keys() - view.peers.keys():
            del self._peers[identity]
        for identity in view.peers.keys() - self._peers.keys():
            watcher = self._peers[identity] = PeerWatcher(identity)
            threading.Thread(target=self._watch_peer, args=(identity, watcher), daemon=True).start()
        self.routings = routings
        self.applied = view

    def _get_watchers(self, port: Import) -> dict[str, PeerWatcher]:
        return {name: self._peers.get(identity) or PeerWatcher(identity) for name, identity in port["peers"].items()}

    def _get_weights(self, port: Import) -> Mapping[str, int]:
        return self.routings.get(port["key"], Routing()).weights
