"""Run an agent, and serve its metrics, results and health.

Commands read the pages through the API server, and the agents of other clusters read the recent results. One page
collects the statuses of the cluster's proxies, because a command would otherwise need a port forward to each pod.
"""

from __future__ import annotations

import json
import math
import os
import signal
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from ipaddress import IPv4Address
from time import monotonic, time
from typing import Any
from uuid import UUID

from meshkit.base.pod import pod_http, prometheus
from meshkit.base.pod.log import ProgramError, QueryError, log_event
from meshkit.base.pod.pod_server import Page, Server, create_json_page, create_server
from meshkit.probes.pod import agent_responder, peer_results
from meshkit.probes.pod.agent_config import Config
from meshkit.probes.pod.agent_daemon import AgentDaemon
from meshkit.probes.pod.periodic_tasks import lower_priority
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.pod.result_chunks import get_end

LEVEL = 1
"""Without this field of ``/health``, meshkit 0.4.0 takes the agent for an older one, and refuses some probes."""


def serve(settings: Config) -> int:
    """Run an agent until it receives SIGTERM or SIGINT, and return the exit code."""
    agent = AgentDaemon(settings)
    signal_fd = _redirect_signals()
    pages = Pages(agent)
    by_path = {
        "/metrics": pages.metrics,
        "/results": pages.results,
        "/recent": pages.recent,
        "/health": pages.health,
    }
    server = create_server(settings.address, settings.listen, by_path)
    # These pages name addresses, pods and users.
    server.local_pages = {"/outages": pages.outages, "/proxies": collect_proxy_statuses}
    threading.Thread(target=_serve, args=[server], name="server", daemon=True).start()
    if settings.respond is not None:
        public = agent_responder.create_responder(
            settings.address, settings.respond, settings.source, {"/recent": partial(pages.recent, conceal=True)}
        )
        threading.Thread(target=_serve, args=[public], name="responder", daemon=True).start()
    log_event("serving", port=server.server_address[1], source=settings.source)
    agent.start()
    os.read(signal_fd, 1)  # returns after SIGTERM or SIGINT
    agent.stop()
    server.server_close()
    log_event("ended")
    return 0


def _redirect_signals() -> int:
    """Return a file descriptor that becomes readable after SIGTERM or SIGINT.

    Linux can deliver a signal to any thread. A handler would then not run, because the main thread keeps waiting.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)  # Python writes to the pipe only for signals with a handler
    return reader


def _serve(server: Server) -> None:
    lower_priority()
    server.serve_forever()


def _parse_since(text: str) -> float:
    with suppress(ValueError):
        since = float(text)
        if math.isfinite(since):
            return since
    raise QueryError('parameter "since" must be a Unix timestamp in seconds')


class Pages:
    """Creates pages from the agent's data. Requests run in different threads."""

    def __init__(self, agent: AgentDaemon) -> None:
        self._agent = agent
        self._source = agent.config.source

    def metrics(self, _query: Mapping[str, str]) -> Page:
        """Return the metrics as Prometheus text."""
        parts = prometheus.format_parts(self._agent.get_metrics())
        return Page(HTTPStatus.OK, prometheus.CONTENT_TYPE, map(str.encode, parts))

    def results(self, query: Mapping[str, str]) -> Page:
        """Return summaries that end after ``since`` (Unix seconds), including the open window.

        ``to`` and ``probe`` select a destination and a probe name.
        """
        since = _parse_since(query.get("since", "0"))
        wanted = {key: query[name] for name, key in (("to", "destination"), ("probe", "probe")) if name in query}
        return Page(HTTPStatus.OK, "application/json", self._results(since, wanted))

    def outages(self, query: Mapping[str, str]) -> Page:
        """Return the records of the outages after ``since``. A starting agent has none yet.

        ``recorded_since`` is 0 unless the period has earlier results without records.
        """
        since = _parse_since(query.get("since", "0"))
        agent = self._agent
        page = agent.outages.create_page(since)
        if page is None:
            return create_json_page({"source": self._source})
        oldest = next(agent.store.since(since, time()), None)
        if not agent.live.jobs and (oldest is None or get_end(oldest) > page["recorded_since"]):
            page["recorded_since"] = 0.0
        page |= {"webhook": self._describe_webhook(), "storage_error": agent.tasks["outage_flush"].failure}
        return create_json_page({"source": self._source, **page})

    def recent(self, _query: Mapping[str, str], *, conceal: bool = False) -> Page:
        """Return the last results of each series as rows. ``conceal`` leaves only what other agents need.

        ``unmet`` lists the unmet expectations, and ``tolerated`` the series whose failures an expectation allows.
        ``waiting`` lists the CronJobs' entries that have no results yet.
        """
        live = self._agent.live
        now = time()
        with self._agent.lock:
            rows = live.list_rows()
            page = {"source": self._source, "now": now, "unhealthy": live.recent.unhealthy, "columns": COLUMNS}
            if conceal:
                page |= {"rows": [peer_results.conceal_row(row) for row in rows]}
            else:
                page |= {
                    "rows": rows,
                    "unmet": [state.as_json() for state in live.list_states(now) if not state.is_met],
                    "tolerated": [(each.destination, each.service, each.probe) for each in live.list_tolerated()],
                    "waiting": list(live.waiting_jobs),
                    "webhook": self._describe_webhook(),
                }
        return create_json_page(page)

    def health(self, _query: Mapping[str, str]) -> Page:
        """Return the agent's state, with status 503 if the scheduled probes don't run."""
        agent = self._agent
        works = self._agent.prober.works
        schedule = agent.schedule
        value = {
            "source": self._source,
            "prober": {"works": works, "pid": agent.prober.pid, "restarts": agent.prober.restarts},
            "schedule": {
                "digest": schedule.digest,
                "probes": len(schedule.probes),
                "rejected": schedule.rejected,
                "error": agent.tasks["schedule"].failure,
            },
            "webhook": self._describe_webhook(),
            "secrets": len(schedule.references),
            "level": LEVEL,
            "last_flush": agent.store.flushed_at,
            "identity_not_after": agent.identity_not_after,
            "unavailable_peers": agent.unavailable_peers,
            "failures": {name: task.failure for name, task in agent.tasks.items() if task.failure},
        }
        return create_json_page(value, HTTPStatus.OK if works else HTTPStatus.SERVICE_UNAVAILABLE)

    def _describe_webhook(self) -> dict[str, Any]:
        return self._agent.outages.describe_webhook(self._agent.tasks["webhook"].failure)

    def _results(self, since: float, wanted: Mapping[str, str]) -> Iterator[bytes]:
        with self._agent.lock:
            still_open = [summary.as_json() for summary in self._agent.window.get_summaries()]
            head: dict[str, object] = {
                "source": self._source,
                "now": time(),
                "unhealthy": self._agent.live.recent.unhealthy,
            }
        head |= {"unreadable": self._agent.store.unreadable}
        yield json.dumps(head).encode()[:-1] + b', "windows": ['
        separator = b""
        for windows in (self._agent.store.since(since, time()), still_open):
            for data in windows:
                if wanted.items() <= data["series"].items():
                    yield separator + json.dumps(data).encode()
                    separator = b",\n"
        yield b"]}\n"


PROXY_URL = "http://{address}:9100/status/{uid}"
PROXY_THREADS = 8
PROXY_TIMEOUT_S = 1.5
"""The time for all pods together. The command reads the missing ones itself."""

PROXY_MAX_BYTES = 128 << 10
"""Larger statuses, from hundreds of Services in each namespace, could exhaust the agent's memory."""


def collect_proxy_statuses(query: Mapping[str, str]) -> Page:
    """Return new statuses by UID, for a query with pairs ``UID=ADDRESS``. Omit the pods that don't answer."""
    try:
        urls = {uid: PROXY_URL.format(address=IPv4Address(address), uid=UUID(uid)) for uid, address in query.items()}
    except ValueError as error:
        raise QueryError("each parameter must be a pod's UID with its IPv4 address") from error
    deadline = monotonic() + PROXY_TIMEOUT_S
    with ThreadPoolExecutor(PROXY_THREADS) as pool:
        reads = {uid: pool.submit(_read, url, deadline) for uid, url in urls.items()}
    return create_json_page({uid: status for uid, read in reads.items() if (status := read.result())})


def _read(url: str, deadline: float) -> dict[str, Any] | None:
    if (left_s := deadline - monotonic()) > 0:
        with suppress(ProgramError):
            response = pod_http.request(url, timeout_s=left_s, limit=PROXY_MAX_BYTES)
            if response.status == HTTPStatus.OK:
                return response.parse_object("the proxy")
    return None
