"""Ask each of meshkit's views, and Prometheus, which problems it reports."""

import json
import subprocess
import sys
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ui.test_lab import read_overview

import meshkit
from meshkit.base.errors import DeadlineError
from meshkit.lab.lab_processes import wait_until

LONGEST_S = 240.0
"""Consul can need minutes to recover from a cut link."""


@dataclass(frozen=True)
class Report:
    """What a view reports. ``codes`` are those of its problems or the names of its alerts. ``texts`` have hints."""

    is_healthy: bool
    codes: frozenset
    texts: dict


class Views:
    """All views of one federation. The page stays open during all tests."""

    def __init__(self, shop, address, monitors):
        self._lab = shop.lab
        self._address = address
        self._monitors = monitors
        self._mesh = meshkit.Fleet(shop.lab.kubeconfig, state_dir=shop.lab.state).mesh()

    def wait_for(self, name, condition, *, poll_s=1.0):
        """Return the first report of a view that meets a condition."""
        reports = []

        def is_met():
            reports.append(getattr(self, f"read_{name}")())
            return condition(reports[-1])

        with suppress(DeadlineError):  # the assertion shows the report
            wait_until(is_met, LONGEST_S, name, poll_s=poll_s)
        assert condition(reports[-1]), f"{name}: {reports[-1]}"
        return reports[-1]

    def read_alerts(self):
        """Return the alerts about exposures and proxies. Only a critical one makes the report unhealthy."""
        alerts = [each for monitor in self._monitors for each in monitor.list_alerts("quick")]
        firing = [each for each in alerts if each["state"] == "firing"]
        texts = {each["labels"]["alertname"]: "\n".join(each["annotations"].values()) for each in firing}
        return Report(all(each["labels"]["severity"] != "critical" for each in firing), frozenset(texts), texts)

    def read_page(self):
        page = read_overview(self._address)
        return _describe(page["healthy"], page["problems"])

    def read_status(self):
        done = self._lab.meshkit("status", "-o", "json", check=False)
        status = json.loads(done.stdout)
        assert status["healthy"] == (done.returncode == 0)
        return _describe(status["healthy"], status["problems"])

    def read_check(self):
        done = self._lab.meshkit("check", "-o", "json", check=False)
        texts = {each["code"]: each["hint"] for each in json.loads(done.stdout) if each["verdict"] != "pass"}
        return Report(done.returncode == 0, frozenset(texts), texts)

    def read_list(self):
        """Return the problems of ``expose list``, which is healthy if each exposure has a ready datacenter."""
        found = json.loads(self._lab.meshkit("expose", "list", "-o", "json").stdout)
        is_ready = all("ready" in each["states"].values() for each in found)
        return _describe(is_ready, [problem for each in found for problem in each["problems"]])

    def read_api(self):
        state = self._mesh.status()
        return _describe(state.healthy, list(map(vars, state.problems)))


@contextmanager
def open_page(lab):
    """Run ``meshkit ui``, and yield its address."""
    command = [Path(sys.executable).with_name("meshkit"), "ui", "--no-open", "--port", "0"]
    with subprocess.Popen(command, env=lab.environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def _describe(is_healthy, problems):
    texts = {each["code"]: f"{each['text']}; {each['fix']}" for each in reversed(problems)}
    return Report(is_healthy, frozenset(texts), texts)
