"""Serve the agent's pages. Only port forwards may read the record and start requests."""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus

from meshkit.base.pod import prometheus
from meshkit.base.pod.errors import RequestError
from meshkit.base.pod.server import Handler, Page, Server, create_json_page, create_text_page
from meshkit.base.pod.tasks import count_failures
from meshkit.services.expose.pod import (
    counters,
    direct_tests,
    failure_page,
    health,
    hop_results,
    hop_tests,
    record_entries,
    withdrawal,
)
from meshkit.services.expose.pod.agent import Agent
from meshkit.services.expose.pod.names import AGENT_PORT, READY, UID_VARIABLE, UNREACHABLE
from meshkit.services.expose.pod.state import Snapshot
from meshkit.services.expose.pod.status import ProxyStatus
from meshkit.services.expose.pod.status_report import describe_import, read_status
from meshkit.services.expose.pod.trial_requests import send_request
from meshkit.services.expose.pod.view import Json

Query = Mapping[str, str]


class PageServer(Server):
    """The server of an agent's pages."""

    limits_connections = False  # each request for /drained keeps one, and the kubelet must still reach /ready

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.drained = threading.Event()
        public: dict[str, Handler] = {
            "/ready": self._get_ready,
            "/drained": self._wait_until_drained,
            "/metrics": self._get_metrics,
            "/routes": self._get_routes,
            failure_page.PAGE: partial(failure_page.create_page, agent.state),
            withdrawal.PAGE: self._get_reach,
        }
        if uid := os.environ.get(UID_VARIABLE):
            public[f"/status/{uid}"] = self._get_status
        local: dict[str, Handler] = {
            "/status": self._get_status,
            "/traffic": self._get_traffic,
            record_entries.PAGE: agent.recorder.create_page,
            "/request": self._send_request,
            hop_results.PAGE: self._test_hops,
            direct_tests.PAGE: direct_tests.DirectTester(lambda: agent.state.get().view),
        }
        super().__init__(("", AGENT_PORT), {path: partial(_call, each) for path, each in public.items()})
        self.local_pages = {path: partial(_call, each) for path, each in local.items()}

    def _get_ready(self, _query: Query) -> Page:
        return create_text_page("", HTTPStatus.OK if self.agent.is_ready() else HTTPStatus.SERVICE_UNAVAILABLE)

    def _wait_until_drained(self, _query: Query) -> Page:
        """Answer Envoy's preStop hook."""
        self.drained.wait()
        return create_text_page("")

    def _get_metrics(self, _query: Query) -> Page:
        """Return the metrics. If Envoy doesn't respond, they report that, because the pod still gets connections."""
        snapshot = self.agent.state.get()
        view = snapshot.applied.view
        try:
            status = read_status(snapshot)
            traffic = counters.format_metrics(view.config.get("datacenter", ""), _count_traffic(snapshot, status))
        except RequestError:
            status = None
            traffic = ""
        # The alerts about a proxy that can't start need its cluster and namespace too.
        gauges = health.create_families(
            view if view.config else snapshot.view,
            status,
            has_started=snapshot.has_started,
            is_withdrawn=bool(snapshot.withdrawn),
        )
        failures = count_failures("meshkit_proxy_failures_total", self.agent.tasks, health.get_source(snapshot.view))
        return create_text_page(traffic + prometheus.format_metrics([*gauges, failures]))

    def _get_routes(self, _query: Query) -> Page:
        """Return where each import's traffic goes. The mesh probe records that during outages."""
        snapshot = self.agent.state.get()
        routes = []
        for port in snapshot.applied.view.imports:
            destinations = describe_import(snapshot, port).items()
            served_by = [name for name, each in destinations if each["weight"] and each["state"] == READY]
            unreachable = [name for name, each in destinations if each["state"] == UNREACHABLE]
            routes.append({"name": port["hostname"], "served_by": served_by, "unreachable": unreachable})
        return create_json_page({"routes": routes})

    def _get_reach(self, _query: Query) -> Page:
        return create_json_page(withdrawal.describe_reach(self.agent.state.get()))

    def _get_status(self, _query: Query) -> Page:
        return create_json_page(read_status(self.agent.state.get()))

    def _get_traffic(self, _query: Query) -> Page:
        snapshot = self.agent.state.get()
        return create_json_page(_count_traffic(snapshot, read_status(snapshot)))

    def _test_hops(self, query: Query) -> Page:
        return create_json_page(hop_tests.run(self.agent.state.get().applied.view, query))

    def _send_request(self, query: Query) -> Page:
        for port in self.agent.state.get().applied.view.imports:
            if port["key"] == query.get("key"):
                return create_json_page(send_request(port, query.get("path", "/")))
        return create_text_page("unknown port", HTTPStatus.NOT_FOUND)


def _count_traffic(snapshot: Snapshot, status: ProxyStatus) -> Json:
    page = counters.create_page(snapshot.applied.view, status, counters.read_stats(), snapshot.endings)
    counters.add_abandoned(page, snapshot.applied.view, snapshot.abandoned)
    return page


def _call(handler: Handler, query: Query) -> Page:
    try:
        return handler(query)
    except RequestError:
        return create_text_page("Envoy doesn't respond", HTTPStatus.SERVICE_UNAVAILABLE)
