"""Run the agent of one node. Its only open port answers probes, and serves nothing but the cluster's name.

A temporary agent gets its probes and returns its results through port forwards, so that the broken network doesn't hide
them. A scheduled agent connects to the cluster's collector instead.
"""

from __future__ import annotations

import json
import os
import threading
import time
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Any

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import Server, create_json_page
from meshkit.base.pod.pod_tasks import Task
from meshkit.probes.engine import Engine
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms import dns
from meshkit.probes.nodes.node_results import DNS, PEERS, compact_summary
from meshkit.probes.pod import agent_responder
from meshkit.probes.pod.node_protocol import CONTROL_PORT, create_json_server
from meshkit.probes.probe import Probe, parse_probe
from meshkit.probes.sample import Sample, Series
from meshkit.probes.transport.probe_resources import ProbeResources

# The number of a schedule's latest probes that count, for shared targets and for each peer.
KEPT = 30
KEPT_FOR_PEERS = 150

RETRY_S = 5.0
SERVICE_HOST = "MESH_PROBE_NODES_SERVICE_HOST"
"""The kubelet sets this to the collector's address, so that a node without DNS can still report."""


class NodeProber:
    """Runs probes in a thread. Without an end, it keeps only the latest samples of each series."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._totals: dict[Series, Summary] = {}
        self._latest: dict[Series, deque[Sample]] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread()

    @property
    def is_running(self) -> bool:
        """Whether probes are running."""
        return self._thread.is_alive()

    def start(self, probes: Sequence[Probe], for_s: float | None = None, *, may_repeat: bool = True) -> None:
        """Replace the running probes. Keep the latest samples of the series that continue."""
        self.stop()
        current = [probe.series for probe in probes]
        with self._lock:
            if for_s is None:
                self._latest = {series: self._latest.get(series) or _create_window(series) for series in current}
            else:
                self._totals = {series: Summary(series, time.time(), for_s) for series in current}
        self._stop.clear()
        self._thread = threading.Thread(target=self._run, args=(probes, for_s, may_repeat), name="prober", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the probes, and wait for their thread."""
        self._stop.set()
        if self.is_running:
            self._thread.join()

    def read_summaries(self) -> list[dict[str, Any]]:
        """Return the summary of each series as JSON."""
        with self._lock:
            summaries = [compact_summary(summary).as_json() for summary in self._totals.values()]
            latest = {series: list(samples) for series, samples in self._latest.items()}
        for series, samples in latest.items():
            summary = Summary(series, time.time(), 0.0)
            for sample in samples:
                summary.add(sample)
            summaries.append(compact_summary(summary).as_json())
        return summaries

    def _run(self, probes: Sequence[Probe], for_s: float | None, may_repeat: bool) -> None:  # noqa: FBT001
        resources = ProbeResources(may_repeat=may_repeat)
        try:
            Engine(resources, self._add).run(map(_add_domain, probes), for_s=for_s, stop=self._stop.is_set)
        finally:
            resources.close()

    def _add(self, probe: Probe, sample: Sample) -> None:
        with self._lock:
            if probe.series in self._latest:
                self._latest[probe.series].append(sample)
            else:
                self._totals[probe.series].add(sample)


def create_control(prober: NodeProber, port: int = CONTROL_PORT) -> Server:
    """Return a temporary agent's server on loopback, which only port forwards reach."""

    def start(request: Mapping[str, Any]) -> dict[str, Any]:
        probes = [parse_probe(entry) for entry in request["probes"]]
        prober.start(probes, float(request["for_s"]), may_repeat=bool(request.get("may_repeat", True)))
        return {}

    def read_results() -> dict[str, Any]:
        return {"done": False} if prober.is_running else {"done": True, "summaries": prober.read_summaries()}

    return create_json_server("127.0.0.1", port, {"/results": lambda _: create_json_page(read_results())}, start)


class Reporter:
    """Sends a scheduled agent's results to the collector, and runs the probes in its answer."""

    def __init__(self, prober: NodeProber, url: str, pod_id: str) -> None:
        self._prober = prober
        self._url = url
        self._pod_id = pod_id
        self._probes: list[Any] = []

    def report(self) -> float:
        """Report once, and return the seconds until the next report. After a failure, the probes continue."""
        body = json.dumps({"id": self._pod_id, "summaries": self._prober.read_summaries()}).encode()
        response = pod_http.request(self._url, "POST", body=body)
        if response.status != HTTPStatus.OK:
            raise ProgramError(f"the collector returned HTTP status {response.status}")
        answer = response.parse_object("the collector")
        if answer["probes"] != self._probes or not self._prober.is_running:
            self._prober.start([parse_probe(entry) for entry in answer["probes"]])
            self._probes = answer["probes"]
        return float(answer["again_s"])


def serve(cluster: str, collector: str) -> int:
    """Run an agent until it is killed. ``collector`` is the name of the collector's Service, for a schedule."""
    prober = NodeProber()
    control = None if collector else create_control(prober)
    public = agent_responder.create_responder("", agent_responder.PORT, cluster, {})
    threading.Thread(target=public.serve_forever, name="responder", daemon=True).start()
    if control:
        control.serve_forever()
        return 0
    host = os.environ.get(SERVICE_HOST) or collector
    url = f"http://[{host}]:{CONTROL_PORT}/" if ":" in host else f"http://{host}:{CONTROL_PORT}/"
    reporter = Reporter(prober, url, os.environ.get("POD_UID", ""))
    Task("report", reporter.report, RETRY_S).repeat()
    return 0


def read_cluster_domain() -> str:
    """Return the cluster's DNS domain, from the search list that the kubelet writes."""
    try:
        words = dns.RESOLV_CONF.read_text(encoding="utf-8", errors="replace").split()
    except OSError:
        words = []
    return next((word.removeprefix("svc.") for word in words if word.startswith("svc.")), "cluster.local")


def _add_domain(probe: Probe) -> Probe:
    if probe.series.destination == DNS and isinstance(probe.target, dns.DnsTarget):
        return replace(probe, target=replace(probe.target, name=f"{probe.target.name}.{read_cluster_domain()}"))
    return probe


def _create_window(series: Series) -> deque[Sample]:
    return deque(maxlen=KEPT_FOR_PEERS if series.destination == PEERS else KEPT)
