"""Run the scheduled probes in a child process, so that storing and serving results never delays a probe.

The child is the command ``run``. Its input is the request, and a further line whenever one of its secrets changes.
Runs from the command line send the same input. The child ends when its stdin is closed, even if the daemon is killed.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any

from meshkit.base.pod.log import log_event
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.packet_loss import PacketCount
from meshkit.probes.pod.agent_schedule import ProbeSchedule
from meshkit.probes.sample import Series
from meshkit.probes.transport.search_workers import ROOT
from meshkit.probes.transport.secret_values import Readings, SecretReader


class RunInput:
    """A request, and a function that returns the current secrets of its probes."""

    def __init__(self, request: Mapping[str, Any], get_secrets: Callable[[], Readings] = dict) -> None:
        self._request = request
        self._get_secrets = get_secrets
        self._sent: Readings = {}

    def create_first_line(self) -> bytes:
        """Return the request."""
        self._sent = self._get_secrets()
        secrets = {"secrets": self._sent} if self._sent else {}
        return json.dumps({**self._request, **secrets}).encode() + b"\n"

    def send_update(self, send: Callable[[bytes], None]) -> None:
        """Send the secrets if they have changed. Call this method after each line of output."""
        current = self._get_secrets()
        if current != self._sent:
            self._sent = current
            send(json.dumps({"secrets": current}).encode() + b"\n")


WINDOW_S = 0.2
"""Length of the child's windows in seconds.

With longer windows, the child would write so much at once that probes start late.
"""

SILENT_S = 10.0
"""Maximum seconds without output from a healthy child. Normally, the child writes several lines a second."""

FIRST_WAIT_S = 0.2
MAX_WAIT_S = 30.0
STABLE_S = 60.0
"""A child that ran for more than this number of seconds is restarted after the shortest delay."""

SIDECAR_ADMIN_PORT = 19000
"""Envoy shows the agent's Consul token on this port, where a schedule's checks could read it."""

OnResults = Callable[[Sequence[Summary]], None]
OnTrain = Callable[[Series, PacketCount], None]


class Prober(threading.Thread):
    """Runs the probes of one schedule in a child process, and restarts the child if it ends."""

    def __init__(
        self, schedule: ProbeSchedule, identity: str, secrets: SecretReader, on_results: OnResults, on_train: OnTrain
    ) -> None:
        super().__init__(name="prober", daemon=True)
        request = {"probes": schedule.probes, "window_s": WINDOW_S, "identity_directory": identity, "single": True}
        request["private_ports"] = [SIDECAR_ADMIN_PORT] if identity else []
        request["counts_packets"] = True
        self._input = RunInput(request, partial(secrets.get_readings, schedule.references))
        self._is_needed = bool(schedule.probes)
        self._on_results = on_results
        self._on_train = on_train
        self._stopping = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None
        self._heard_at = monotonic()
        self.restarts = 0

    @property
    def works(self) -> bool:
        """Whether the child runs and writes results, or the schedule is empty."""
        return not self._is_needed or (self.pid is not None and monotonic() - self._heard_at < SILENT_S)

    @property
    def pid(self) -> int | None:
        """Process ID of the running child, or None."""
        return self._process.pid if self._process and self._process.poll() is None else None

    def stop(self) -> None:
        """Stop the probes. ``join`` waits for the last results."""
        self._stopping.set()
        self._close_input()

    def run(self) -> None:
        """Run the child until ``stop`` is called."""
        wait_s = FIRST_WAIT_S
        while self._is_needed and not self._stopping.is_set():
            began = monotonic()
            status = self._run_child()
            if self._stopping.is_set():
                return
            wait_s = FIRST_WAIT_S if monotonic() - began > STABLE_S else wait_s
            log_event("prober_ended", status=status, again_in_s=wait_s)
            self._stopping.wait(wait_s)
            wait_s = min(wait_s * 2, MAX_WAIT_S)
            self.restarts += 1

    def _run_child(self) -> int:
        """Run the child until it ends, and return its exit code."""
        argv = [sys.executable, "-m", "meshkit.probes.pod", "run"]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, [str(ROOT), *sys.path]))}
        pipe = subprocess.PIPE
        # In its own session, the child gets no Ctrl-C, so that it writes its last results.
        with subprocess.Popen(argv, stdin=pipe, stdout=pipe, env=environment, start_new_session=True) as child:
            self._process = child
            self._send(self._input.create_first_line())
            if self._stopping.is_set():
                self._close_input()
            for line in child.stdout or ():
                self._heard_at = monotonic()
                self._input.send_update(self._send)
                self._pass_on(json.loads(line))
        return child.returncode

    def _pass_on(self, answer: Mapping[str, Any]) -> None:
        if "error" in answer:
            log_event("prober_failed", error=answer["error"])
        elif "train" in answer:
            self._on_train(Series(**answer["series"]), PacketCount(**answer["train"]))
        elif "windows" in answer:
            summaries = [Summary.from_json(window) for window in answer["windows"]]
            for summary, started_at in zip(summaries, answer["starts"], strict=True):
                summary.started_at = started_at
            self._on_results(summaries)

    def _send(self, line: bytes) -> None:
        if self._process and self._process.stdin:
            with suppress(BrokenPipeError, ValueError):  # the child or ``stop`` has closed it
                self._process.stdin.write(line)
                self._process.stdin.flush()

    def _close_input(self) -> None:
        if self._process and self._process.stdin:
            with suppress(BrokenPipeError):
                self._process.stdin.close()
