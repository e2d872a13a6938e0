"""Measure downloads through an exposure: their speed, CPU time and memory, and their effect on small requests."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from statistics import median

from bench import pod_processes
from bench.command import Figures, say
from bench.download_routes import Routes, change_link
from bench.ground import cpu_s

RUNS = 3
SECONDS = 8.0
QUICK_SECONDS = 1.0
LOSS = 0.02
PAUSED = 300
QUICK_PAUSED = 5
SAMPLE_S = 1.0
MIB = 1 << 20
PROTOCOLS = ("tcp", "http")
HOPS = {"ends": ("calling_proxy", "serving_proxy"), "middles": ("calling_gateway", "serving_gateway")}


def compare_downloads(routes: Routes) -> Figures:
    """Return the median rate of one download on each route, and its ratio to that of a direct connection."""
    runs = _run_downloads(routes, ("direct", *PROTOCOLS, "haproxy"))
    found = {name: _summarize(each, "mb_per_s") for name, each in runs.items()}
    for each in found.values():
        each["ratio"] = _divide(each, found["direct"], "mb_per_s")
    return {"download": found}


def compare_cpu(routes: Routes) -> Figures:
    """Return the CPU seconds per GB of a tcp port's proxies and gateways and of four HAProxies, and their ratios."""
    found = {}
    for name, runs in _run_downloads(routes, ("tcp", "haproxy")).items():
        whole = [each for each in runs if not each["errors"]]
        gigabytes = sum(each["bytes"] for each in whole) / 1e9
        found[name] = _summarize(runs)
        for group, hops in (HOPS | {"total": (*HOPS["ends"], *HOPS["middles"])}).items():
            seconds = sum(each["cpu_s"][hop] for each in whole for hop in hops)
            found[name][group] = round(seconds / gigabytes, 2) if gigabytes else None
    found["ratios"] = {group: _divide(found["tcp"], found["haproxy"], group) for group in ("total", *HOPS)}
    return {"cpu": found}


def compare_under_loss(routes: Routes) -> Figures:
    """Return the median rates of small requests and of four downloads beside them, while the link loses packets."""
    runs: dict[str, list[Figures]] = {"direct": [], "http": []}
    with change_link(routes.bench, LOSS):
        for _ in _count_runs(routes):
            for name, results in runs.items():
                results.append(routes.call(name, "mixed", _get_seconds(routes)))
    found = {name: _summarize(each, "requests_per_s", "mb_per_s") for name, each in runs.items()}
    found["http"]["ratio"] = _divide(found["http"], found["direct"], "requests_per_s")
    return {"loss": found}


def pause_downloads(routes: Routes) -> Figures:
    """Return the highest memory of each hop in MiB, from the start of paused downloads until they have resumed."""
    found = {}
    for name in PROTOCOLS:
        say(f"pausing downloads over {name}")
        routes.replace_proxies()
        hops = routes.find_hops(name)
        count = QUICK_PAUSED if routes.bench.quick else PAUSED
        with _watch_memory(hops) as (peaks, sample), routes.pause(name, count) as result:
            sample()
        memory = {hop: {key: round(size / MIB) for key, size in peak.items()} for hop, peak in peaks.items()}
        found[name] = _summarize([result]) | {"stalled": result["stalled"], "memory_mib": memory}
    return {"paused": found}


PARTS: dict[str, Callable[[Routes], Figures]] = {
    "download": compare_downloads,
    "cpu": compare_cpu,
    "loss": compare_under_loss,
    "paused": pause_downloads,
}


def count_failures(figures: Figures) -> int:
    """Return the number of transfers in these parts that failed or had a wrong digest."""
    return sum(each.get("failed", 0) for name in PARTS for each in figures.get(name, {}).values())


def _count_runs(routes: Routes) -> range:
    return range(1 if routes.bench.quick else RUNS)


def _get_seconds(routes: Routes) -> float:
    return QUICK_SECONDS if routes.bench.quick else SECONDS


def _run_downloads(routes: Routes, names: Sequence[str]) -> dict[str, list[Figures]]:
    """Download on each route in turn, several times. Reuse the downloads of an earlier part."""
    for run in _count_runs(routes):
        for name in names:
            if (name, run) not in routes.downloads:
                routes.downloads[name, run] = _download(routes, name)
    return {name: [routes.downloads[name, run] for run in _count_runs(routes)] for name in names}


def _download(routes: Routes, name: str) -> Figures:
    hops = {} if name == "direct" else routes.find_hops(name)
    before = {hop: sum(map(cpu_s, pids)) for hop, pids in hops.items()}
    result = routes.call(name, "download", _get_seconds(routes))
    return result | {"cpu_s": {hop: sum(map(cpu_s, pids)) - before[hop] for hop, pids in hops.items()}}


def _summarize(runs: Sequence[Figures], *rates: str) -> Figures:
    """Return the sums of the runs' counts, and the median and all values of each rate."""
    errors = sum((Counter(each["errors"]) for each in runs), Counter[str]())
    return {
        **{key: round(median(each[key] for each in runs), 2) for key in rates},
        "runs": {key: [round(each[key], 2) for each in runs] for key in rates},
        "requests": sum(each["requests"] for each in runs),
        "verified_bytes": sum(each["bytes"] for each in runs),
        "failed": errors.total(),
        "errors": dict(errors),
    }


def _divide(own: Figures, other: Figures, key: str) -> float | None:
    """Return the ratio of two figures, or None if a transfer failed."""
    return None if own["failed"] or other["failed"] or not other[key] else round(own[key] / other[key], 2)


@contextmanager
def _watch_memory(hops: Mapping[str, Sequence[int]]) -> Iterator[tuple[dict[str, Counter[str]], Callable[[], None]]]:
    """Yield the highest values of any process of each hop, and a function that adds a sample to the regular ones."""
    peaks = {hop: Counter[str]() for hop in hops}
    stop = threading.Event()
    lock = threading.Lock()

    def sample() -> None:
        with lock:
            for hop, pids in hops.items():
                for pid in pids:
                    with suppress(OSError):  # the downloads of a killed process fail
                        peaks[hop] |= Counter(pod_processes.read_memory(pid))

    def repeat() -> None:
        while not stop.wait(SAMPLE_S):
            sample()

    sampler = threading.Thread(target=repeat)
    sampler.start()
    try:
        yield peaks, sample
    finally:
        stop.set()
        sampler.join()
