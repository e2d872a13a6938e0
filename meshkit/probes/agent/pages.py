"""Run an agent, and serve its metrics, results and health."""

from __future__ import annotations

import json
import math
import os
import platform
import signal
import threading
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from time import time

import meshkit
from meshkit.probes.agent import exposition
from meshkit.probes.agent.config import Config
from meshkit.probes.agent.daemon import AgentDaemon
from meshkit.probes.agent.log import log_event
from meshkit.probes.agent.metrics import MetricFamily
from meshkit.probes.agent.periodic_tasks import lower_priority
from meshkit.probes.agent.recent import COLUMNS
from meshkit.probes.agent.server import Page, Server, create_json_page, create_server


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
    threading.Thread(target=_serve, args=[server], name="server", daemon=True).start()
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


class Pages:
    """Creates pages from the agent's data. Requests run in different threads."""

    def __init__(self, agent: AgentDaemon) -> None:
        self._agent = agent
        self._source = agent.config.source

    def metrics(self, _query: Mapping[str, str]) -> Page:
        """Return the metrics as Prometheus text."""
        text = exposition.format_metrics([*self._agent.get_metrics(), *self._get_agent_metrics()])
        return Page(HTTPStatus.OK, exposition.CONTENT_TYPE, iter([text.encode()]))

    def results(self, query: Mapping[str, str]) -> Page:
        """Return summaries that end after ``since`` (Unix seconds), including the open window.

        ``to`` and ``probe`` select a destination and a probe name.
        """
        since = float(query.get("since", "0"))
        if not math.isfinite(since):
            raise ValueError('parameter "since" must be a Unix timestamp in seconds')
        wanted = {key: query[name] for name, key in (("to", "destination"), ("probe", "probe")) if name in query}
        return Page(HTTPStatus.OK, "application/json", self._results(since, wanted))

    def recent(self, _query: Mapping[str, str]) -> Page:
        """Return the last results of each series as rows, for live views and other agents."""
        agent = self._agent
        with agent.lock:
            rows, unhealthy = list(agent.recent.get_rows(agent.schedule.refused_series)), agent.recent.unhealthy
        head = {"source": self._source, "now": time(), "unhealthy": unhealthy}
        return create_json_page(head | {"columns": COLUMNS, "rows": rows})

    def health(self, _query: Mapping[str, str]) -> Page:
        """Return the agent's state, with status 503 if the scheduled probes don't run."""
        agent, works = self._agent, self._agent.prober.works
        schedule = agent.schedule
        value = {
            "source": self._source,
            "prober": {"works": works, "pid": agent.prober.pid},
            "schedule": {
                "digest": schedule.digest,
                "probes": len(schedule.probes),
                "rejected": schedule.rejected,
            },
            "unavailable_peers": agent.unavailable_peers,
            "failures": {name: task.failure for name, task in agent.tasks.items() if task.failure},
        }
        return create_json_page(value, HTTPStatus.OK if works else HTTPStatus.SERVICE_UNAVAILABLE)

    def _results(self, since: float, wanted: Mapping[str, str]) -> Iterator[bytes]:
        with self._agent.lock:
            still_open = [summary.as_json() for summary in self._agent.window.get_summaries()]
        yield json.dumps({"source": self._source, "now": time()}).encode()[:-1] + b', "windows": ['
        separator = b""
        for windows in (self._agent.store.since(since, time()), still_open):
            for data in windows:
                if wanted.items() <= data["series"].items():
                    yield separator + json.dumps(data).encode()
                    separator = b",\n"
        yield b"]}\n"

    def _get_agent_metrics(self) -> Iterator[MetricFamily]:
        """Yield metrics about the agent itself."""
        agent = self._agent
        labels = (("src_cluster", self._source),)
        build = (*labels, ("version", meshkit.__version__), ("python", platform.python_version()))
        yield MetricFamily("meshkit_build_info", "gauge", "Versions of the agent and Python.", [(build, 1)])
        values: dict[str, tuple[str, float]] = {
            "meshkit_schedule_probes": ("Scheduled probes.", len(agent.schedule.probes)),
            "meshkit_schedule_rejected_probes": (
                "Invalid probes in the schedule. /health lists them.",
                len(agent.schedule.rejected),
            ),
            "meshkit_prober_up": ("Whether the scheduled probes are running.", int(agent.prober.works)),
            "meshkit_prober_restarts_total": ("Restarts of the prober process.", agent.prober.restarts),
            "meshkit_results_flushed_timestamp_seconds": (
                "Time when results were last stored in the cluster.",
                agent.store.flushed_at,
            ),
            "meshkit_results_dropped_total": ("Results that could not be stored.", agent.store.dropped),
        }
        for name, (text, value) in values.items():
            yield MetricFamily(name, "counter" if name.endswith("_total") else "gauge", text, [(labels, value)])
        failures = [((*labels, ("task", name)), task.failures) for name, task in agent.tasks.items()]
        yield MetricFamily(
            "meshkit_agent_failures_total", "counter", "Failures of the agent's periodic tasks.", failures
        )
