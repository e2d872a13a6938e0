"""Run pooled_client.py in a pod, and evaluate its requests."""

from __future__ import annotations

import json
import subprocess
import time
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from bench import outages
from bench.command import Figures, say
from bench.pooled_client import WRONG_DIGEST
from bench.traffic import Pod
from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import run

CLIENT = Path(__file__).with_name("pooled_client.py")


@dataclass(frozen=True)
class Request(outages.Request):
    """A request with its duration, and the reason if it failed."""

    seconds: float = 0.0
    error: str = ""


@dataclass(frozen=True)
class Route:
    """A pod, and the address that it calls."""

    pod: Pod
    address: str
    keeps_connections: bool = True

    @contextmanager
    def send(self, rate: int, datacenter: str = "") -> Iterator[list[Request]]:
        """Send requests until the context exits, and then fill the list. Enter the context once requests succeed.

        With a ``datacenter``, wait for its answers, and leave out the requests until then.
        """
        mode = "rate" if self.keeps_connections else "connect"
        argv = self.pod.create_command(CLIENT, f"http://{self.address}/", mode, rate, datacenter or "*", stdin=True)
        results: list[Request] = []
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            if (line := next(process.stdout or iter(()), "")) != "\n":
                raise MeshkitError(f"{self.address} doesn't answer", "find the cause: meshkit check", detail=line)
            began = time.time() if datacenter else 0.0
            try:
                yield results
            finally:
                output, _ = process.communicate()
        if process.returncode:
            raise MeshkitError("the client failed: see its output above")
        found = [Request(at, name, seconds=took, error=error) for at, name, took, error in sorted(json.loads(output))]
        self._require_digests({each.error for each in found})
        if early := Counter(each.error for each in found if each.error and each.began < began):
            say(f"{self.address}: failed before the measurement: {dict(early)}")
        results += [each for each in found if each.began >= began]

    def saturate(self, path: str, connections: int, datacenter: str, seconds: float) -> Figures:
        """Send as many requests as possible, and return their rates, bytes and errors."""
        argv = self.pod.create_command(CLIENT, f"http://{self.address}{path}", "load", connections, datacenter, seconds)
        found = dict(json.loads(run(*argv)))
        self._require_digests(found["errors"])
        return found

    def _require_digests(self, errors: Collection[str]) -> None:
        if WRONG_DIGEST in errors:
            raise MeshkitError(f"a response from {self.address} differs from the one that the server sent")


def count(requests: Sequence[Request]) -> Figures:
    """Return the numbers of requests, of failures by reason, and of answers by datacenter."""
    failed = [each for each in requests if each.error]
    return {
        "requests": len(requests),
        "failed": len(failed),
        "errors": dict(Counter(each.error for each in failed)),
        "failed_after_s": sorted({int(each.began - requests[0].began) for each in failed}),
        "answered_by": dict(Counter(each.datacenter for each in requests if each.datacenter)),
    }


def measure_outage(requests: Sequence[Request]) -> float | None:
    """Return the time from the first to the last failure, or the longest time without an answer if that is longer.

    Return None if requests still failed at the end.
    """
    failing_s: float | None = outages.summarize(requests, requests[-1].began)["recovered_s"]
    answers = sorted(each.began + each.seconds for each in requests if each.datacenter)
    return None if failing_s is None else round(max(failing_s, *(b - a for a, b in pairwise(answers))), 2)
