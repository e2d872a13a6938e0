"""Run a real Prometheus that scrapes the agents through port forwards and evaluates the chart's rules."""

from __future__ import annotations

import json
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml
from federation.mesh import NAMESPACE, Mesh

from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR

STARTED_S = 30.0


@dataclass(frozen=True)
class Prometheus:
    """A running Prometheus."""

    url: str

    def firing(self, alert: str) -> set[tuple[str, str, str]]:
        """Return the source, destination and probe of each firing instance of an alert."""
        found = self._get("/api/v1/alerts")["alerts"]
        return {
            (labels.get("src_cluster", ""), labels.get("dst_cluster", ""), labels.get("probe", ""))
            for entry in found
            if entry["state"] == "firing" and (labels := entry["labels"])["alertname"] == alert
        }

    def read_summaries(self, alert: str) -> list[str]:
        """Return the summary of each firing instance of an alert."""
        firing = (entry for entry in self._get("/api/v1/alerts")["alerts"] if entry["state"] == "firing")
        return [entry["annotations"]["summary"] for entry in firing if entry["labels"]["alertname"] == alert]

    def values(self, query: str) -> dict[str, float]:
        """Return the values of an instant query by source cluster."""
        found = self._get(f"/api/v1/query?query={quote(query)}")["result"]
        return {entry["metric"].get("src_cluster", ""): float(entry["value"][1]) for entry in found}

    def up(self) -> dict[str, str]:
        """Return the health of each target by its job."""
        return {target["scrapePool"]: target["health"] for target in self._get("/api/v1/targets")["activeTargets"]}

    def _get(self, path: str) -> dict[str, Any]:
        with urllib.request.urlopen(f"{self.url}{path}", timeout=10) as answer:  # noqa: S310 - http, on loopback
            return dict(json.load(answer)["data"])


@contextmanager
def prometheus(mesh: Mesh, rules: dict[str, Any], folder: Path) -> Iterator[Prometheus]:
    """Start Prometheus, which scrapes targets and evaluates rules every second.

    If Prometheus doesn't start, the error contains its log.
    """
    with ExitStack() as stack:
        targets = [stack.enter_context(_scrape(mesh, name)) for name in mesh.names]
        yield stack.enter_context(start_prometheus(targets, rules, folder))


@contextmanager
def start_prometheus(targets: list[dict[str, Any]], rules: dict[str, Any], folder: Path) -> Iterator[Prometheus]:
    """Start Prometheus with these scrape configurations."""
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": targets,
    }
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules))
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    argv = ["prometheus", f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/data"]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen([*argv, f"--web.listen-address=127.0.0.1:{port}"], stdout=log, stderr=log) as process,
    ):
        try:
            running = Prometheus(f"http://127.0.0.1:{port}")
            wait_until(
                lambda: process.poll() is not None or _ready(running.url), STARTED_S, "a Prometheus that is ready"
            )
            assert process.poll() is None, (folder / "log").read_text()[-2000:]
            yield running
        finally:
            process.terminate()


def _ready(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/-/ready", timeout=5):  # noqa: S310 - http, on loopback
            return True
    except OSError:
        return False


@contextmanager
def _scrape(mesh: Mesh, name: str) -> Iterator[dict[str, Any]]:
    """Forward a local port to a cluster's agent, and yield the scrape configuration for this port."""
    kube = KubeClient(name, str(mesh.lab.kubeconfig))
    pod = kube.list_metadata("Pod", NAMESPACE, selector=PROBE_SELECTOR)[0]["name"]
    with kube.forward(pod, NAMESPACE, AGENT_PORT) as port:
        yield {"job_name": name, "static_configs": [{"targets": [f"127.0.0.1:{port}"]}]}
