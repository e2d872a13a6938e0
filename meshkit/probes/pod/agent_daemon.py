"""Run an agent in a cluster, and serve its metrics, results and health.

A child process runs the probes, and a thread adds the results to the open window and the metrics. Periodic tasks update
the schedule, the certificate and the results of peers and CronJobs, record outages, and store and export results.

Commands read the pages through the API server, and the agents of other clusters read the recent results. One page
collects the statuses of the cluster's proxies, because a command would otherwise need a port forward to each pod.
"""

from __future__ import annotations

import json
import math
import os
import platform
import signal
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from ipaddress import IPv4Address
from pathlib import Path
from time import monotonic, time
from typing import Any
from uuid import UUID

import meshkit
from meshkit.base.errors import MeshkitError
from meshkit.base.pod import pod_http, prometheus
from meshkit.base.pod.log import ProgramError, QueryError, log_event
from meshkit.base.pod.pod_server import Page, Server, create_json_page, create_server
from meshkit.base.pod.pod_tasks import count_failures, log_failure
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import REQUESTS
from meshkit.probes.pod import agent_config, agent_metrics, agent_responder, mesh_certificate, peer_results
from meshkit.probes.pod.agent_config import Config
from meshkit.probes.pod.agent_metrics import add_user_labels
from meshkit.probes.pod.agent_schedule import AddressSource, ProbeSchedule, ScheduleSource
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.expected_exposures import ExpectedExposures
from meshkit.probes.pod.live_results import ExpectationState, JobSource, LiveResults, merge_labels
from meshkit.probes.pod.outages.failing_requests import Reading
from meshkit.probes.pod.outages.outage_tasks import OFTEN_S, TICK_S, OutageTasks
from meshkit.probes.pod.peer_results import PeerResults
from meshkit.probes.pod.periodic_tasks import PeriodicTask, lower_priority
from meshkit.probes.pod.prober import Prober
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.pod.request_counter import RequestCounter
from meshkit.probes.pod.result_store import History, OpenWindow, get_end
from meshkit.probes.sample import Series
from meshkit.probes.transport.secret_values import SecretReader

RETRY_S = 60.0

JOBS_FACTOR = 3
"""The agent reads the results of CronJobs this many times less often than the schedule. Each needs a request."""

# Maximum seconds that a stopping agent waits for the prober's last results, and for storing these results.
LAST_RESULTS_S = 1.0
LAST_FLUSH_S = 3.0


class AgentDaemon:
    """Runs an agent's probes and periodic tasks. ``lock`` protects ``window`` and ``live``."""

    def __init__(self, settings: agent_config.Config) -> None:
        self.config = settings
        data = Path(settings.data)
        api = ConfigMapClient(settings.kubernetes)
        self.store = History(settings.kubernetes, api)
        self.live = LiveResults(settings.source)
        self.outages = OutageTasks(settings, api)
        self.unavailable_peers: dict[str, str] = {}
        self.identity_not_after: float | None = None
        self.lock = threading.Lock()
        self._peer_results = PeerResults(settings.source, settings.peers)
        self._exposures = ExpectedExposures(api, settings.source)
        self._requests = RequestCounter(settings.source, monotonic, self._exposures.is_called)
        self._source = ScheduleSource(api, settings.kubernetes.schedule, data)
        self._addresses = AddressSource(api, data)
        self._jobs = JobSource(settings.kubernetes, api)
        self._secrets = SecretReader(api.read_secret, settings.kubernetes.schedule_s)
        self._start_probes(self._source.read_copy())
        self.tasks = self._create_tasks()

    def _create_tasks(self) -> dict[str, PeriodicTask]:
        settings = self.config
        work: dict[str, tuple[Callable[[], float], float]] = {
            "schedule": (self._read_schedule, settings.kubernetes.schedule_s),
            "secrets": (self._read_secrets, RETRY_S),
            "jobs": (self._read_jobs, RETRY_S),
            "flush": (self._store_results, RETRY_S),
            "outages": (self._record_outages, OFTEN_S),
            "outage_flush": (self.outages.save, OFTEN_S),
            "changes": (self.outages.read_changes, RETRY_S),
            "webhook": (self.outages.notify, RETRY_S),
        }
        if settings.identity:
            work["identity"] = self._renew_certificate, RETRY_S
            work["exposures"] = self._exposures.read, RETRY_S
            work["effects"] = lambda: self.outages.read_effects(self._exposures.namespaces), RETRY_S
            work["imports"] = lambda: self.outages.read_imports(self._exposures.with_proxies), RETRY_S
            work["requests"] = self._read_requests, RETRY_S
        if settings.peers or settings.respond is not None:
            work["peers"] = self._fetch_peer_results, settings.peers_s
        if settings.otlp.endpoint:
            work["otlp"] = self._export, settings.otlp.interval_s
        return {name: PeriodicTask(name, run, most_s) for name, (run, most_s) in work.items()}

    def start(self) -> None:
        """Start the periodic tasks."""
        for task in self.tasks.values():
            task.start()

    def stop(self) -> None:
        """Stop the probes and the periodic tasks, and store the last results."""
        for task in self.tasks.values():
            task.stop()
        self.prober.stop()
        self.prober.join(LAST_RESULTS_S)
        deadline = monotonic() + LAST_FLUSH_S
        threads = [
            threading.Thread(target=each, daemon=True) for each in (self._store_last_results, self._store_outages)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(deadline - monotonic())

    def _start_probes(self, schedule: ProbeSchedule) -> None:
        self.schedule = schedule
        self.window = OpenWindow(schedule.window_s)
        self.live.set_schedule(schedule)
        self._start_prober()

    def _start_prober(self) -> None:
        identity = self.config.identity.directory if self.config.identity else ""
        self._running = replace(self.schedule, probes=self.schedule.list_current(self._addresses.current))
        add_results = partial(self._add_results, self.schedule)
        self.prober = Prober(self._running, identity, self._secrets, add_results, self.outages.add_train)
        self.prober.start()

    def _follow_gateways(self) -> None:
        """Restart the prober if one of its gateways has another address. The window and the metrics continue."""
        before = self._addresses.current
        self._addresses.refresh()
        current = self._addresses.current
        if current != before and self.schedule.list_current(current) != self._running.probes:
            log_event("gateways_moved", addresses=current)
            self.prober.stop()
            self._start_prober()

    def _read_schedule(self) -> float:
        """Apply the schedule if it has changed. Return the seconds until the next call.

        Keep the metrics of series that the new schedule probes in the same way.
        """
        if self.config.identity:
            self._follow_gateways()
        new = self._source.read()
        if new is not None and new.digest != self.schedule.digest:
            log_event("schedule", digest=new.digest, probes=len(new.probes), rejected=new.rejected)
            self.prober.stop()
            with self.lock:
                summaries = self.window.get_summaries()
                self._start_probes(new)
            self.store.add(summaries)
        return self.config.kubernetes.schedule_s

    def _read_secrets(self) -> float:
        self._secrets.refresh(self.schedule.references)
        return TICK_S

    def _read_jobs(self) -> float:
        jobs = self._jobs.read(time())
        with self.lock:
            self.live.jobs = list(jobs.values())
            self.live.waiting_jobs = [name for name, job in jobs.items() if not job.has_results]
        return JOBS_FACTOR * self.config.kubernetes.schedule_s

    def _add_results(self, origin: ProbeSchedule, results: Sequence[Summary]) -> None:
        """Add results of a schedule's prober to the window and the metrics. Ignore probes that have changed since."""
        with self.lock:
            current = [summary for summary in results if self.schedule.has_same_probes(summary.series, origin)]
            self.live.add(current)
            self.outages.add(current)
            self.window.add(current)

    def _record_outages(self) -> float:
        """Evaluate the new results. Wait for the schedule and the jobs, because unknown series would end outages."""
        reading = self.tasks["schedule"]
        has_schedule = bool(self.schedule.digest) or (reading.has_run and not reading.failure)
        if not (has_schedule and self.tasks["jobs"].has_run):
            return TICK_S / 10
        return self.outages.record(self.schedule, self.live.jobs, self._list_states)

    def _read_requests(self) -> float:
        has_schedule = self.schedule.probes or self.live.jobs
        namespaces = self._exposures.with_proxies if has_schedule else []
        self._requests.set_namespaces(namespaces)
        return self.outages.read_requests(namespaces, self._count_requests)

    def _count_requests(self, reading: Reading) -> None:
        summaries = self._requests.add(reading)
        with self.lock:
            self.window.add(summaries)

    def _list_states(self) -> list[ExpectationState]:
        with self.lock:
            return self.live.list_states(time())

    def _close_window(self) -> None:
        with self.lock:
            summaries = self.window.get_summaries()
            self.window = OpenWindow(self.schedule.window_s)
        self.store.add(summaries)

    def _store_results(self) -> float:
        """Store the window if it is complete, and merge older windows. Return the seconds until the next call."""
        if self.window.remaining_s <= 0:
            self._close_window()
        try:
            self.store.flush()
        finally:
            if self.store.flushed_at:  # the first flush loads what an earlier pod has merged
                self.store.roll_up(time() - self.schedule.window_s)
        return min(self.window.remaining_s, self.config.kubernetes.schedule_s)

    def _store_last_results(self) -> None:
        self._close_window()
        try:
            self.store.flush()
        except MeshkitError as error:
            log_failure("flush", error.message)

    def _store_outages(self) -> None:
        try:
            self._record_outages()
            self.outages.save(is_last=True)
        except MeshkitError as error:
            log_failure("outage_flush", error.message)

    def _renew_certificate(self) -> float:
        """Fetch the certificate and the roots, which can change at any time. Return the seconds until the next call."""
        if self.config.identity is None:
            return RETRY_S
        begin, end = mesh_certificate.fetch(self.config.identity)
        with self.lock:
            series = Series(self.config.source, self.config.source, self.config.identity.service, "identity")
            self.live.metrics.set_certificate(series, (begin, end))
        self.identity_not_after = end
        return self.config.identity.interval_s

    def _fetch_peer_results(self) -> float:
        if self.config.respond is not None:
            self._peer_results.addresses = peer_results.find_peers(self.schedule.probes)
        before = self.unavailable_peers
        # Without a schedule, there is nothing to compare, and no intention allows the requests.
        self.unavailable_peers = self._peer_results.fetch() if self.schedule.probes else {}
        if self.unavailable_peers.keys() - before.keys():
            log_event("peers_unavailable", peers=self.unavailable_peers)
        return self.config.peers_s

    def _export(self) -> float:
        resource = (
            ("service.name", "meshkit-probe-agent"),
            ("service.instance.id", self.config.source),
            ("service.namespace", self.config.federation),
        )
        agent_metrics.export_otlp(self.config.otlp.endpoint, self.get_metrics(), self.live.metrics.started_at, resource)
        return self.config.otlp.interval_s

    def get_metrics(self) -> list[MetricFamily]:
        """Return the metrics of all probes, the status of their targets, and the metrics of the agent itself."""
        refused = self.schedule.refused_series
        with self.lock:
            families = self.live.list_families(time())
            unhealthy = self.live.recent.unhealthy
            own = peer_results.read_rows(self.live.recent.get_rows(refused))
            own |= {(each.destination, each.service, each.probe): True for each in self.live.list_tolerated()}
        scheduled = {(each.destination, each.service, each.probe) for each in self.schedule.series - refused}
        statuses = self._peer_results.evaluate(own, unhealthy, scheduled & own.keys())
        families += peer_results.families(self.config.source, statuses, unhealthy)
        labeled = add_user_labels(families, merge_labels(self.schedule, self.live.jobs))
        return [*labeled, *self._get_agent_metrics()]

    def _get_agent_metrics(self) -> Iterator[MetricFamily]:
        """Yield metrics about the agent itself."""
        labels = (("src_cluster", self.config.source),)
        build = (*labels, ("version", meshkit.__version__), ("python", platform.python_version()))
        yield MetricFamily("meshkit_build_info", "gauge", "Versions of the agent and Python.", [(build, 1)])
        yield self._exposures.create_family()
        values: dict[str, tuple[str, float]] = {
            "meshkit_schedule_probes": ("Scheduled probes.", len(self.schedule.probes)),
            "meshkit_schedule_rejected_probes": (
                "Invalid probes in the schedule. /health lists them.",
                len(self.schedule.rejected),
            ),
            "meshkit_prober_up": ("Whether the scheduled probes are running.", int(self.prober.works)),
            "meshkit_prober_restarts_total": ("Restarts of the prober process.", self.prober.restarts),
            "meshkit_results_flushed_timestamp_seconds": (
                "Time when results were last stored in the cluster.",
                self.store.flushed_at,
            ),
            "meshkit_results_dropped_total": ("Results that could not be stored.", self.store.dropped),
        }
        for name, (text, value) in values.items():
            yield MetricFamily(name, "counter" if name.endswith("_total") else "gauge", text, [(labels, value)])
        yield count_failures("meshkit_agent_failures_total", self.tasks.values(), labels)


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

        ``to`` and ``probe`` select a destination and a probe name. ``requests`` adds the counts of real requests.
        """
        since = _parse_since(query.get("since", "0"))
        wanted = {key: query[name] for name, key in (("to", "destination"), ("probe", "probe")) if name in query}
        return Page(HTTPStatus.OK, "application/json", self._results(since, wanted, has_requests="requests" in query))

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

    def _results(self, since: float, wanted: Mapping[str, str], *, has_requests: bool) -> Iterator[bytes]:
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
                if wanted.items() <= data["series"].items() and (has_requests or data["series"]["probe"] != REQUESTS):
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
