"""Measure whether the memory of busy proxies stops growing, on the routes of loopback_routes.py.

One pair of proxies carries HTTP requests, and another one new TCP connections. Some requests fail, some are large, and
each has a new path. The benchmark reads the agents' pages before each sample, as Prometheus and the commands do.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack
from itertools import count
from statistics import linear_regression
from urllib.request import ProxyHandler, build_opener

from bench import loopback_routes, pod_processes
from bench.command import Figures, Table, say
from bench.downloads import MIB
from bench.loopback_routes import LOCAL, SMALL_PORT, Route
from bench.plain_app import FAILING, LARGE
from bench.pooled_client import Client

DURATION = "3h"
QUICK_DURATION = "10s"
SAMPLES = 120
QUICK_SAMPLES = 4
REQUEST_RATE = 100
CONNECTION_RATE = 20
TIMEOUT_S = 30.0
PAGES = ("/status", "/metrics", "/failures", "/requests?side=calling", "/requests?side=serving")
PATHS = (FAILING, LARGE, *["/orders"] * 18)

Send = Callable[[int], Awaitable[str]]
"""Sends the request with this number, and returns its unexpected error or an empty string."""


def measure(duration_s: float, *, is_quick: bool) -> Figures:
    """Return the samples of each process in MiB of anonymous memory, their trend, and the unexpected errors."""
    with loopback_routes.open_network() as folder, ExitStack() as stack:
        routes = {
            protocol: stack.enter_context(loopback_routes.open_route(folder, "meshkit", protocol, SMALL_PORT))
            for protocol in ("http", "tcp")
        }
        samples, errors = asyncio.run(_run(routes, duration_s, QUICK_SAMPLES if is_quick else SAMPLES))
    processes = {name: _summarize([each[name] for each in samples], duration_s) for name in samples[0]}
    return {"memory": {"processes": processes, "errors": errors, "failed": errors.total()}}


def create_table(figures: Figures) -> Table:
    """Return a table with a row for each process."""
    keys = ("first", "middle", "highest", "late_growth_per_hour")
    rows = [(name, *(f"{found[key]:.1f}" for key in keys)) for name, found in figures["memory"]["processes"].items()]
    return ("process", "first MiB", "after half the time", "highest", "growth per hour in the last third"), rows


def _summarize(samples: list[float], duration_s: float) -> Figures:
    late = samples[len(samples) * 2 // 3 :]
    hours = [number * duration_s / len(samples) / 3600 for number in range(len(late))]
    return {
        "first": samples[0],
        "middle": samples[len(samples) // 2],
        "highest": max(samples),
        "late_growth_per_hour": linear_regression(hours, late).slope,
        "samples": samples,
    }


async def _run(
    routes: Mapping[str, Route], duration_s: float, number: int
) -> tuple[list[dict[str, float]], Counter[str]]:
    errors = Counter[str]()
    samples = []
    web = Client(f"http://{routes['http'].address}/")
    plain = Client(f"http://{routes['tcp'].address}/", keeps_connections=False)

    async def send_request(index: int) -> str:
        path = PATHS[index % len(PATHS)]
        _, error = await web.send(TIMEOUT_S, f"{path}/{index}")
        return "" if path == FAILING and error.startswith("500") else error

    async def connect(_: int) -> str:
        return (await plain.send(TIMEOUT_S))[1]

    async with asyncio.TaskGroup() as tasks:
        loads = [
            tasks.create_task(_keep_rate(send_request, REQUEST_RATE, errors)),
            tasks.create_task(_keep_rate(connect, CONNECTION_RATE, errors)),
        ]
        began = time.monotonic()
        for done in range(1, number + 1):
            await asyncio.sleep(began + duration_s * done / number - time.monotonic())
            samples.append(await asyncio.to_thread(_sample, routes))
            say(f"sample {done} of {number}: {json.dumps(samples[-1])}")
        for load in loads:
            load.cancel()
    return samples, errors


async def _keep_rate(send: Send, rate: int, errors: Counter[str]) -> None:
    async def send_and_count(index: int) -> None:
        if error := await send(index):
            errors[error] += 1

    async with asyncio.TaskGroup() as tasks:
        began = time.monotonic()
        for index in count():
            await asyncio.sleep(began + index / rate - time.monotonic())
            tasks.create_task(send_and_count(index))


def _sample(routes: Mapping[str, Route]) -> dict[str, float]:
    opener = build_opener(ProxyHandler({}))
    for port in (port for route in routes.values() for port in route.agent_ports):
        for page in PAGES:
            with opener.open(f"http://{LOCAL}:{port}{page}", timeout=TIMEOUT_S) as response:
                response.read()
    return {
        f"{protocol}_{name}": round(pod_processes.read_size(pid, "RssAnon") / MIB, 1)
        for protocol, route in routes.items()
        for name, pid in route.proxies.items()
    }
