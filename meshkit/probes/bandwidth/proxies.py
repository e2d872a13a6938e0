"""Read the kernel's counters in the containers of the Envoys on the path.

In a mesh, the sender's own connection ends at its sidecar. Only the mesh gateway's kernel sees the loss between the
clusters. Reading needs ``sh`` and ``cat`` in the container, which distroless images lack.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Execution, Kube
from meshkit.clusters.concurrent_calls import call_all
from meshkit.probes.bandwidth.results import Evidence

TIMEOUT_S = 10.0
MIN_PERIOD_S = 0.2
"""Shortest usable time between two snapshots. The uptime has steps of 10 ms."""

END = "end"
SCRIPT = f"""\
while read -r _; do
  cat /proc/uptime /proc/net/snmp /proc/net/netstat
  for file in /proc/[0-9]*/task/*/schedstat; do read -r line < "$file" && echo "thread $file $line"; done 2> /dev/null
  echo {END}
done
"""
"""Prints the counters for each line on stdin, and ends with stdin."""


@dataclass(frozen=True)
class Container:
    """A container in a pod."""

    kube: Kube
    namespace: str
    pod: str
    name: str


@dataclass(frozen=True)
class Proxy:
    """An Envoy. ``is_exit`` means that it sends the data to the other cluster."""

    title: str
    container: Container
    is_exit: bool = False


@dataclass(frozen=True)
class Counters:
    """The uptime, the busy seconds of each thread, and the pod's original and retransmitted data segments."""

    at: float
    busy_s: Mapping[str, float]
    segments: int
    retransmitted: int


def parse_counters(lines: Sequence[str]) -> Counters | None:
    """Return the counters in the script's output, or None if some are missing."""
    rows = [line.split() for line in lines if line.strip()]
    try:
        busy_s = {row[1]: (int(row[2]) + int(row[3])) / 1e9 for row in rows if row[0] == "thread"}
        values: dict[str, str] = {}
        for group in ("Tcp:", "TcpExt:"):
            names, numbers = (row for row in rows if row[0] == group)
            values |= zip(names, numbers, strict=True)
        found = Counters(float(rows[0][0]), busy_s, int(values["TCPOrigDataSent"]), int(values["RetransSegs"]))
    except (ValueError, LookupError):
        return None
    return found if busy_s else None


class ProxyReader:
    """Takes snapshots of the proxies' counters. A proxy that can't be read is left out."""

    def __init__(self, proxies: Sequence[Proxy], executions: Mapping[int, Execution]) -> None:
        self._proxies = proxies
        self._executions = dict(executions)

    def take_snapshot(self) -> None:
        """Let all proxies print their counters, without waiting for them."""
        for execution in self._executions.values():
            with suppress(MeshkitError):  # reading fails too
                execution.send(b"\n")

    def add_evidence(self, evidence: Evidence) -> Evidence:
        """Return the evidence with the differences between the last two snapshots."""
        calls = {number: partial(_read_pair, execution) for number, execution in self._executions.items()}
        read, _ = call_all(calls, 2 * TIMEOUT_S)
        self._executions = {number: self._executions[number] for number in read}
        busy: dict[str, float] = {}
        exits = []
        for number, (first, last) in read.items():
            if last.at - first.at < MIN_PERIOD_S:
                continue
            proxy = self._proxies[number]
            busiest_s = max(busy_s - first.busy_s.get(name, busy_s) for name, busy_s in last.busy_s.items())
            busy[proxy.title] = busiest_s / (last.at - first.at)
            if proxy.is_exit:
                exits.append((last.segments - first.segments, last.retransmitted - first.retransmitted))
        sent = sum(map(sum, exits))
        has_all_exits = len(exits) == sum(proxy.is_exit for proxy in self._proxies)
        return replace(
            evidence,
            retransmitted=sum(again for _, again in exits) / sent if sent and has_all_exits else None,
            proxies_busy=busy,
            has_unread_proxies=len(busy) < len(self._proxies),
        )

    def list_unread(self) -> list[str]:
        """Return the titles of the proxies that can't be read."""
        return [proxy.title for number, proxy in enumerate(self._proxies) if number not in self._executions]


@contextmanager
def open_reader(proxies: Sequence[Proxy]) -> Iterator[ProxyReader]:
    """Start the script in all proxies' containers, and end it afterwards."""
    turn = threading.Lock()
    with ExitStack() as opened:

        def start(at: Container) -> Execution:
            with ExitStack() as own:
                execution = own.enter_context(at.kube.exec(at.pod, at.namespace, at.name, ["sh", "-c", SCRIPT]))
                execution.send(b"\n\n")
                _read_pair(execution)  # so the script runs before the first test
                with turn:
                    opened.push(own.pop_all())
            return execution

        executions, _ = call_all({number: partial(start, each.container) for number, each in enumerate(proxies)})
        yield ProxyReader(proxies, executions)


def _read_pair(execution: Execution) -> tuple[Counters, Counters]:
    """Return the next two snapshots, or raise MeshkitError."""
    snapshots: list[Counters] = []
    lines: list[str] = []
    for line in execution.lines(time.monotonic() + TIMEOUT_S, lambda: False):
        if line != END.encode():
            lines.append(line.decode(errors="replace"))
            continue
        counters = parse_counters(lines)
        if counters is None:
            break
        if snapshots:
            return snapshots[0], counters
        snapshots.append(counters)
        lines = []
    raise MeshkitError("the proxy's counters are unavailable")
