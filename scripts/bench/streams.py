"""Compare streams through an exposure with those of a peer, on the routes of loopback_routes.py.

Each part starts new processes for meshkit and for its peer, and measures both in turn, several times. A part's ratio
divides the medians. CPU time is that of all processes in the two proxies' pods, and of the two gateways.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import meshkit
from bench import download_client, downloads, haproxy_chain, loopback_routes, pod_processes, pooled_client
from bench.command import Figures, Table, say
from bench.download_routes import CLIENT
from bench.ground import cpu_s, quantile
from bench.loopback_routes import DATACENTER, DOWNLOAD_PORT, LOCAL, RELEASE, SMALL_PORT, Route
from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import run

OWN = "meshkit"
TIMEOUT_S = 10.0
WARM_UP_S = 1.0
SLOW_RATE = 4
"""New connections per second, at which one has its answer before the next one starts."""
BUSY_RATE = 50
CPU_RATE = 100
CONNECTIONS = 512
"""Enough to saturate the processors. Each connection gets at most 14 answers per second."""


@dataclass(frozen=True)
class Size:
    """The extent of the measurements."""

    runs: int
    load_s: float
    requests_s: float
    """The proxies of 0.4.0 replace their connections every 15 s. A shorter run would count that only sometimes."""
    download_s: float
    pause_s: float
    connections: int
    paused: int


FULL = Size(
    runs=downloads.RUNS,
    load_s=5.0,
    requests_s=15.0,
    download_s=downloads.SECONDS,
    pause_s=20.0,
    connections=CONNECTIONS,
    paused=downloads.PAUSED,
)
QUICK = Size(
    runs=1,
    load_s=1.0,
    requests_s=1.0,
    download_s=1.0,
    pause_s=1.0,
    connections=8,
    paused=downloads.QUICK_PAUSED,
)


@dataclass(frozen=True)
class Part:
    """A row of the table. ``measure`` returns the ``value`` of one run, its ``errors``, and any details."""

    what: str
    unit: str
    peer: str
    measure: Callable[[Route, Size], Figures]
    protocol: str = "tcp"
    port: int = SMALL_PORT
    min_ratio: float | None = None
    max_ratio: float | None = None
    max_value: float | None = None
    max_runs: int = downloads.RUNS


def measure(names: Collection[str], *, is_quick: bool) -> Figures:
    """Return the figures of these parts."""
    if any(PARTS[name].peer == "haproxy" for name in names):
        haproxy_chain.find_program()
    say(f"measuring the code in {Path(meshkit.__file__).parent}")
    figures: Figures = {}
    with loopback_routes.open_network() as folder:
        for name in (name for name in PARTS if name in names):
            say(name.replace("_", " "))
            figures[name] = _compare(folder, PARTS[name], QUICK if is_quick else FULL)
            say(json.dumps(figures[name]))
    return figures


def create_table(figures: Figures) -> Table:
    """Return a table with a row for each part."""
    rows = []
    for name, found in figures.items():
        part = PARTS[name]
        values = [f"{found[route]['value']:.1f} {part.unit}" for route in (OWN, part.peer)]
        ratio = "-" if found["ratio"] is None else f"{found['ratio']:.2f}"
        rows.append((name, part.what, values[0], f"{part.peer}: {values[1]}", ratio, _evaluate(part, found)))
    return ("part", "what", OWN, "peer", "ratio", "aim"), rows


def _evaluate(part: Part, found: Figures) -> str:
    ratio = found["ratio"]
    if ratio is None:
        return f"missed: {found['failed']} failed"
    if part.min_ratio is not None:
        aim = f"at least {part.min_ratio}"
        is_met = ratio >= part.min_ratio
    elif part.max_ratio is not None:
        aim = f"at most {part.max_ratio}"
        is_met = ratio <= part.max_ratio
    else:
        aim = f"at most {part.max_value} {part.unit}"
        is_met = found[OWN]["value"] <= part.max_value
    return f"{aim}: {'met' if is_met else 'missed'}"


def _compare(folder: Path, part: Part, size: Size) -> Figures:
    """Return the runs and the median of each route, and the ratio, which is None if a request failed."""
    runs: dict[str, list[Figures]] = {OWN: [], part.peer: []}
    with ExitStack() as stack:
        routes = {
            name: stack.enter_context(loopback_routes.open_route(folder, name, part.protocol, part.port))
            for name in runs
        }
        for _ in range(min(part.max_runs, size.runs)):
            for name, route in routes.items():
                runs[name].append(part.measure(route, size))
    values = {name: median(each["value"] for each in own) for name, own in runs.items()}
    failed = sum(sum(each["errors"].values()) for own in runs.values() for each in own)
    return {
        **{name: {"value": values[name], "runs": runs[name]} for name in runs},
        "failed": failed,
        "ratio": None if failed else round(values[OWN] / values[part.peer], 2),
    }


@contextmanager
def _count_cpu(route: Route) -> Iterator[dict[str, float]]:
    """Fill the dictionary with the CPU seconds of each process when the context exits."""
    pids = {**route.proxies, **route.gateways}
    before = {name: cpu_s(pid) for name, pid in pids.items()}
    used: dict[str, float] = {}
    yield used
    used |= {name: round(cpu_s(pid) - before[name], 2) for name, pid in pids.items()}


def _connect(route: Route, rate: int, seconds: float) -> tuple[Sequence[float], Counter[str]]:
    """Open connections at a fixed rate, each for one request. Return the milliseconds until the answers, and errors."""
    client = pooled_client.Client(f"http://{route.address}/", keeps_connections=False)

    async def send(after_s: float) -> tuple[float, str]:
        await asyncio.sleep(after_s)
        began = time.monotonic()
        _, error = await client.send(TIMEOUT_S)
        return 1000 * (time.monotonic() - began), error

    async def send_all() -> list[tuple[float, str]]:
        return await asyncio.gather(*(send(number / rate) for number in range(round(rate * seconds))))

    results = asyncio.run(send_all())
    return [took for took, _ in results], Counter(error for _, error in results if error)


def _time_answers(route: Route, rate: int, seconds: float, share: float) -> Figures:
    _, early_errors = _connect(route, rate, WARM_UP_S)
    times, errors = _connect(route, rate, seconds)
    return {"value": quantile(times, share), "errors": early_errors + errors, "slowest_ms": max(times)}


def _time_answer(route: Route, size: Size) -> Figures:
    return _time_answers(route, SLOW_RATE, size.load_s / 2, share=0.5)


def _time_busy_answer(route: Route, size: Size) -> Figures:
    return _time_answers(route, BUSY_RATE, size.load_s, share=0.99)


def _time_answer_after_pause(route: Route, size: Size) -> Figures:
    _, early_errors = _connect(route, rate=1, seconds=1)
    if route.proxies:  # a new direct connection doesn't depend on earlier ones
        time.sleep(size.pause_s)
    (took,), errors = _connect(route, rate=1, seconds=1)
    return {"value": took, "errors": early_errors + errors}


def _count_connections_per_cpu(route: Route, size: Size) -> Figures:
    _, early_errors = _connect(route, CPU_RATE, WARM_UP_S)
    with _count_cpu(route) as used:
        times, errors = _connect(route, CPU_RATE, size.load_s)
    return {"value": len(times) / sum(used.values()), "errors": early_errors + errors, "cpu_s": used}


def _download(route: Route, size: Size) -> Figures:
    with _count_cpu(route) as used:
        found = download_client.download(route.address, str(size.download_s))
    return found | {"value": found["mb_per_s"], "cpu_s": used}


def _count_cpu_per_gb(route: Route, size: Size) -> Figures:
    found = _download(route, size)
    return found | {"value": sum(found["cpu_s"].values()) * 1e9 / found["bytes"] if found["bytes"] else 0.0}


def _saturate(route: Route, size: Size) -> Figures:
    argv = (f"http://{route.address}/", "load", str(size.connections), DATACENTER, str(size.requests_s))
    with _count_cpu(route) as used:
        found = dict(json.loads(run(sys.executable, pooled_client.__file__, *argv)))
    per_cpu_s = found["answers"] / sum(used.values())
    return found | {"value": found["requests_per_s"], "requests_per_cpu_s": per_cpu_s, "cpu_s": used}


def _pause_downloads(route: Route, size: Size) -> Figures:
    """Return the MiB of both gateways with their TCP buffers, when the paused downloads have filled all buffers."""
    argv = [sys.executable, str(CLIENT), route.address, "paused", str(size.paused), f"{LOCAL}:{DOWNLOAD_PORT}"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        next(client.stdout or iter(()), "")
        memory = _read_memory_mib({**route.proxies, **route.gateways})
        output, _ = client.communicate()
    if client.returncode:
        raise MeshkitError("the client failed: see its output above")
    found = dict(json.loads(output))
    if not found["stalled"]:
        found["errors"]["buffers still growing"] = 1
    return found | {"value": sum(sum(memory[name].values()) for name in route.gateways), "memory_mib": memory}


def _read_memory_mib(pids: dict[str, int]) -> dict[str, dict[str, float]]:
    """Return what a container's limit would count. That excludes the program's file, which all Envoys share."""
    sockets = run("ss", "--tcp", "--memory", "--numeric", "--processes", "--oneline").splitlines()
    found = {}
    for name, pid in pids.items():
        buffers = pod_processes.count_buffers("\n".join(line for line in sockets if f",pid={pid}," in line))
        sizes = {"anonymous": pod_processes.read_size(pid, "RssAnon"), "buffers": buffers}
        found[name] = {key: round(size / downloads.MIB, 1) for key, size in sizes.items()}
    return found


PARTS = {
    "answer": Part("first answer of a new connection", "ms", "direct", _time_answer, max_ratio=0.55),
    "answer_p99": Part(f"p99 of {BUSY_RATE} new connections/s", "ms", "direct", _time_busy_answer, max_ratio=0.7),
    "answer_after_pause": Part(
        "HTTP answer after a pause", "ms", "direct", _time_answer_after_pause, protocol="http", max_ratio=0.55
    ),
    "connections": Part("new connections", "per CPU s", "haproxy", _count_connections_per_cpu, min_ratio=2.5),
    "download": Part("one download", "MB/s", "direct", _download, port=DOWNLOAD_PORT, min_ratio=1.0),
    "cpu": Part("CPU time of a download", "s/GB", "haproxy", _count_cpu_per_gb, port=DOWNLOAD_PORT, max_ratio=1.5),
    "requests": Part("HTTP requests", "per s", RELEASE, _saturate, protocol="http", min_ratio=0.85, max_runs=2),
    "paused": Part(
        "gateways with paused downloads",
        "MiB",
        RELEASE,
        _pause_downloads,
        port=DOWNLOAD_PORT,
        max_value=200,
        max_runs=1,  # an Envoy keeps memory that it no longer needs
    ),
}
