"""Run the agent of a proxy: its tasks, its pages, and its start and end.

Each task has its own thread, and the tasks share only the state and the record. Watches and polls put what they read
into the view, and one loop turns the view into the files of Envoy and the relay. So a slow source delays no other one.

The pod becomes ready once both have loaded a complete view, and stays ready during outages, so that it can fail over.
Other pods may read the pages for readiness, metrics and failures. Only port forwards may read the record and start
requests. After SIGTERM, the agent holds their preStop hooks until the open requests have ended.
"""

from __future__ import annotations

import base64
import json
import os
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus

from meshkit.base.pod import prometheus
from meshkit.base.pod.log import RequestError, StatusError, log_event
from meshkit.base.pod.pod_server import Handler, Page, Server, create_json_page, create_text_page
from meshkit.base.pod.pod_tasks import Task, Work, count_failures
from meshkit.services.expose.pod import (
    client_pods,
    connection_log,
    denials,
    detours,
    direct_tests,
    envoy_control,
    envoy_lines,
    health_pages,
    hop_tester,
    record_format,
    relay_control,
    revocations,
    self_tests,
    status_page,
    traffic_counters,
    usage_record,
    view_readers,
    withdrawal,
)
from meshkit.services.expose.pod.agent_state import MissingObjectError, SharedState, Snapshot
from meshkit.services.expose.pod.configurator import Configurator
from meshkit.services.expose.pod.consul_tasks import CacheUpdater, ConsulReader, Registrar, is_signing_failure
from meshkit.services.expose.pod.counter_reader import CounterReader
from meshkit.services.expose.pod.direct_tests import send_request
from meshkit.services.expose.pod.failing_pods import PodComparer
from meshkit.services.expose.pod.health_pages import describe_import, read_status
from meshkit.services.expose.pod.hop_tester import EntranceTester
from meshkit.services.expose.pod.peer_routing import PeerReport
from meshkit.services.expose.pod.proxy_names import (
    AGENT_PORT,
    CONFIG_KEY,
    GUESTS_KEY,
    PROXY,
    READY,
    RULES,
    UID_VARIABLE,
    UNREACHABLE,
)
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.relay import relay_contract
from meshkit.services.expose.pod.request_recorder import Recorder
from meshkit.services.expose.pod.self_tests import HostChecker
from meshkit.services.expose.pod.stalled_connections import StallWatcher
from meshkit.services.expose.pod.status_page import ProxyStatus
from meshkit.services.expose.pod.view_readers import KeyReader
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

    def publish(self, error: Exception | None, /) -> None:
        """Store or remove the task's error."""
        if self.failure != self._state.get().errors.get(self.name, ""):
            self._state.set_error(self.name, self.failure, find_cause(self.name, error) if error else "")


def find_cause(task: str, error: Exception) -> str:
    """Return the code of the cause for a task's error."""
    if isinstance(error, MissingObjectError):
        return status_page.OBJECT_MISSING
    if task == relay_control.RELAY:
        return status_page.RELAY_SILENT
    status = error.status if isinstance(error, StatusError) else None
    if task not in status_page.CONSUL_TASKS:
        is_rejected = status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        return status_page.ACCOUNT_REJECTED if is_rejected else status_page.TASK_FAILED
    if is_signing_failure(error):
        return status_page.CANNOT_SIGN
    return status_page.TOKEN_REJECTED if status == HTTPStatus.FORBIDDEN else status_page.CONSUL_FAILED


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
            "clients": self._watch_clients,
            "log": partial(envoy_lines.follow, self.recorder),
            "endings": self._follow_endings,
        }
        polls: dict[str, Work] = {
            "consul": ConsulReader(state),
            "cache": CacheUpdater(state),
            "registration": Registrar(state),
            "dns": partial(view_readers.resolve_peers, state),
            "gateways": partial(detours.resolve_gateways, state),
            "hosts": HostChecker(state),
            "jwt": KeyReader(state),
            "counters": CounterReader(state, self.recorder),
            "services": view_readers.ServiceReader(state),
            "objects": view_readers.ObjectChecker(),
            "names": self_tests.NameTester(state),
            "entrances": EntranceTester(state),
            "stalls": StallWatcher(state),
            "applications": self_tests.ApplicationTester(state),
            "answers": PodComparer(state),
            relay_control.RELAY: partial(withdrawal.check_relay, state),
            "siblings": Withdrawer(state),
            "usage": self.recorder.usage,
        }
        revoker = revocations.Revoker(state)
        loops: dict[str, Work] = {
            "envoy": partial(self._configure_envoy, Configurator(state, self._start_watcher), revoker),
            "pods": self._check_pods,
        }
        for group, pause_s in ((watches, SHORT_PAUSE_S), (polls, POLL_S), (loops, 0)):
            self.tasks += [ProxyTask(state, name, work, pause_s) for name, work in group.items()]
        self.tasks.append(ProxyTask(state, "revocations", revoker, revocations.ROUND_S))
        for task in self.tasks:
            task.start()

    def is_ready(self) -> bool:
        """Return whether the proxy has started and not withdrawn. It stays ready during outages, to fail over."""
        snapshot = self.state.get()
        if snapshot.has_started:
            return not snapshot.withdrawn
        if not snapshot.applied.view.is_complete or health_pages.find_unapplied(snapshot):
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
            envoy_control.request_admin("/healthcheck/fail", "POST")
            time.sleep(POLL_S)
            while traffic_counters.count_open() or _has_mesh_connections():
                time.sleep(RETRY_S)
        with suppress(RequestError):
            while relay_control.read_status(relay_contract.RETIRE)["streams"]:
                time.sleep(RETRY_S)

    def _configure_envoy(self, configurator: Configurator, revoker: revocations.Revoker) -> Iterator[None]:
        while True:
            configurator.apply()
            revoker.notice(self.state.get().applied.view)
            yield
            configurator.wait()

    def _start_watcher(self, identity: str, report: PeerReport) -> None:
        view_readers.PeerTask(self.state, identity, report).start()

    def _check_pods(self) -> Iterator[None]:
        check = detours.PodChecker(self.state)
        while True:
            before = self.state.get().view.silent_pods
            check()
            after = self.state.get().view.silent_pods
            if after != before:
                log_event("silent_pods", addresses=sorted(address for address, _ in after))
            yield
            time.sleep(detours.CHECK_INTERVAL_S)

    def _follow_endings(self) -> Iterator[None]:
        for endings in relay_control.follow_endings():
            for each in endings:
                self.recorder.add_connection(each)
            connection_log.write_lines(self.state.get().applied.view, endings)
            yield

    def _watch_config(self) -> Iterator[None]:
        for data in view_readers.watch_data("ConfigMap", PROXY, CONFIG_KEY):
            self.state.update_view(config=json.loads(data[CONFIG_KEY]))
            yield

    def _watch_rules(self) -> Iterator[None]:
        for data in view_readers.watch_data("ConfigMap", RULES, CONFIG_KEY):
            self.state.record(guests=json.loads(data.get(GUESTS_KEY, "{}")))
            self.state.update_view(rules=json.loads(data[CONFIG_KEY]))
            yield

    def _watch_credentials(self) -> Iterator[None]:
        for data in view_readers.watch_data("Secret", PROXY, "token", "ca.crt"):
            self.state.update_view(credentials={key: base64.b64decode(value).decode() for key, value in data.items()})
            yield

    def _watch_clients(self) -> Iterator[None]:
        for found in client_pods.watch():
            self.state.record(pods=found)
            yield

    def _watch_endpoints(self) -> Iterator[None]:
        for found in view_readers.watch_slices():
            self.state.update_view(slices=found)
            yield


def _has_mesh_connections() -> bool:
    return any(envoy_control.read_stats(r"^listener\.mesh\.downstream_cx_active", "Gauges").values())


Query = Mapping[str, str]


class PageServer(Server):
    """The server of an agent's pages."""

    limits_connections = False  # each request for /drained keeps one, and the kubelet must still reach /ready

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.drained = threading.Event()
        self._direct_tester = direct_tests.DirectTester(lambda: agent.state.get().view)
        public: dict[str, Handler] = {
            "/ready": self._get_ready,
            "/drained": self._wait_until_drained,
            "/metrics": self._get_metrics,
            "/routes": self._get_routes,
            health_pages.FAILURES_PAGE: partial(health_pages.create_failures_page, agent.state, agent.recorder.totals),
            withdrawal.PAGE: self._get_reach,
            denials.PAGE: self._get_denials,
        }
        if uid := os.environ.get(UID_VARIABLE):
            public[f"/status/{uid}"] = self._get_status
        local: dict[str, Handler] = {
            "/status": self._get_status,
            "/traffic": self._get_traffic,
            record_format.PAGE: agent.recorder.create_page,
            usage_record.PAGE: self._get_usage,
            "/request": self._send_request,
            status_page.HOPS_PAGE: self._test_hops,
            direct_tests.PAGE: self._test_directly,
        }
        super().__init__(("", AGENT_PORT), {path: partial(_call, each) for path, each in public.items()})
        self.local_pages = {path: partial(_call, each) for path, each in local.items()}

    def _get_ready(self, _query: Query) -> Page:
        return create_text_page("", HTTPStatus.OK if self.agent.is_ready() else HTTPStatus.SERVICE_UNAVAILABLE)

    def _wait_until_drained(self, _query: Query) -> Page:
        """Answer the preStop hooks of Envoy and the relay."""
        self.drained.wait()
        return create_text_page("")

    def _get_metrics(self, _query: Query) -> Page:
        """Return the metrics. If Envoy doesn't respond, they report that, because the pod still gets connections."""
        snapshot = self.agent.state.get()
        view = snapshot.applied.view
        try:
            status = read_status(snapshot)
            traffic = traffic_counters.format_metrics(
                view.config.get("datacenter", ""), _count_traffic(snapshot, status)
            )
        except RequestError:
            status = None
            traffic = ""
        # The alerts about a proxy that can't start need its cluster and namespace too.
        gauges = health_pages.create_families(
            view if view.config else snapshot.view,
            status,
            has_started=snapshot.has_started,
            is_withdrawn=bool(snapshot.withdrawn),
        )
        failures = count_failures(
            "meshkit_proxy_failures_total", self.agent.tasks, health_pages.get_source(snapshot.view)
        )
        return create_text_page(traffic + prometheus.format_metrics([*gauges, failures]))

    def _get_routes(self, _query: Query) -> Page:
        """Return where each import's traffic goes. The mesh probe records that during outages."""
        snapshot = self.agent.state.get()
        routes = []
        for port in snapshot.applied.view.imports:
            destinations = describe_import(snapshot, port).items()
            served_by = [name for name, each in destinations if each["weight"] and each["state"] == READY]
            unreachable = [name for name, each in destinations if each["state"] == UNREACHABLE]
            names = {"name": port["hostname"], "exposure": port["exposure"]}
            routes.append(names | {"served_by": served_by, "unreachable": unreachable})
        return create_json_page({"routes": routes})

    def _get_reach(self, query: Query) -> Page:
        if keys := query.get("fails", "").split():
            self.agent.state.record(doubted=keys)
        return create_json_page(withdrawal.describe_reach(self.agent.state.get()))

    def _get_denials(self, _query: Query) -> Page:
        view = self.agent.state.get().view
        if view.intentions is None:
            return create_text_page("the proxy is starting", HTTPStatus.SERVICE_UNAVAILABLE)
        return create_json_page({"denials": view.denials})

    def _get_usage(self, _query: Query) -> Page:
        return create_json_page({"exposures": self.agent.recorder.usage.create_page()})

    def _get_status(self, _query: Query) -> Page:
        return create_json_page(read_status(self.agent.state.get()))

    def _get_traffic(self, _query: Query) -> Page:
        snapshot = self.agent.state.get()
        return create_json_page(_count_traffic(snapshot, read_status(snapshot)))

    def _test_hops(self, query: Query) -> Page:
        return create_json_page(hop_tester.run(self.agent.state.get().applied.view, query))

    def _send_request(self, query: Query) -> Page:
        for port in self.agent.state.get().applied.view.imports:
            if port["key"] == query.get("key"):
                with self.agent.recorder.own_connections.expect(port["key"]):
                    return create_json_page(send_request(port, query.get("path", "/")))
        return create_text_page("unknown port", HTTPStatus.NOT_FOUND)

    def _test_directly(self, query: Query) -> Page:
        if query.get("to") not in (direct_tests.IMPORT, direct_tests.ENTRANCES):
            return self._direct_tester(query)
        with self.agent.recorder.own_connections.expect(query.get("key", "")):
            return self._direct_tester(query)


def _count_traffic(snapshot: Snapshot, status: ProxyStatus) -> Json:
    page = traffic_counters.create_page(
        snapshot.applied.view, status, traffic_counters.read_stats(), relay_control.read_counters()
    )
    traffic_counters.add_abandoned(page, snapshot.applied.view, snapshot.abandoned)
    return page


def _call(handler: Handler, query: Query) -> Page:
    try:
        return handler(query)
    except RequestError:
        return create_text_page("Envoy doesn't respond", HTTPStatus.SERVICE_UNAVAILABLE)
