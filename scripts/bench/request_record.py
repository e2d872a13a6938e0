"""Measure what the proxies' record of requests costs, also while all requests fail."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import mean

from bench import pod_processes
from bench.command import Figures
from bench.exposure import NAMESPACE, Bench
from bench.plain_app import FAILING
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, PROXY, SELECTOR

CONNECTIONS = 256
LOAD_S = 10.0
SWITCH_S = 15.0
"""The time in which busy proxies apply a new configuration to all requests."""
ROUNDS = ("without", "with", "with", "without")
"""In this order, a steady drift of the machine's speed cancels out."""
REPETITIONS = 4

Processes = Mapping[str, Sequence[int]]
"""The IDs of the proxies' processes, by container."""


def compare(bench: Bench) -> Figures:
    """Saturate the exposure with and without the record, and then twice with requests that all fail."""
    with bench.connect() as (_, context):
        kubes = [context.kube[dc.name] for dc in (bench.here, bench.there)]
        processes = {
            name: [pid for kube in kubes for pid in pod_processes.find_container(kube, NAMESPACE, SELECTOR, name)]
            for name in ("proxy", "relay", "control")
        }
    rounds: dict[str, list[Figures]] = {"without": [], "with": []}
    order = ROUNDS * (1 if bench.quick else REPETITIONS)
    try:
        for before, name in zip(("", *order), order, strict=False):
            if name != before:
                _switch(bench, is_on=name == "with")
            rounds[name].append(_measure(bench, "/", processes))
    finally:
        _switch(bench, is_on=True)
    rounds["failing"] = [_measure(bench, FAILING, processes) for _ in range(2)]
    rates = {name: mean(each["requests_per_s"] for each in found) for name, found in rounds.items()}
    # The machine's speed varies between rounds. The share that the proxies leave to the rest of the path doesn't.
    left = {name: mean(100 - each["cpu_percent"] for each in found) for name, found in rounds.items()}
    largest_mb = max(each["memory_mb"] for each in (*rounds["with"], *rounds["failing"]))
    costs = {
        "cost_percent": round(100 * (1 - rates["with"] / rates["without"]), 1),
        "cpu_cost_percent": round(100 * (1 - left["with"] / left["without"]), 1),
        "added_mb": round(largest_mb - rounds["without"][0]["memory_mb"], 1),
    }
    return {"record": {"rounds": rounds, **costs}}


def describe(found: Figures) -> Iterator[tuple[str, str, str]]:
    """Yield the rows of the table."""
    for name, rounds in found["rounds"].items():
        for each in rounds:
            text = "{requests_per_s} answers/s, {memory_mb} MB; CPU of Envoys {envoy_s} s, of agents {agent_s} s"
            yield f"record, {name}", text.format(**each), str(each["failed"])
    yield "record, CPU", "{cpu_cost_percent}% of the time that is left for other processes".format(**found), ""
    yield "record, cost", "{cost_percent}% of the rate (aim: 5%), {added_mb} MB (aim: 10 MB)".format(**found), ""


def _switch(bench: Bench, *, is_on: bool) -> None:
    """Turn the record on or off. Then keep the proxies busy until the change applies to all requests."""
    for dc in (bench.here, bench.there):
        config = json.loads(json.loads(bench.kubectl(dc, "get", "configmap", PROXY, "-o", "json"))["data"][CONFIG_KEY])
        config.pop("record", None)
        patch = {"data": {CONFIG_KEY: json.dumps(config if is_on else config | {"record": False})}}
        bench.kubectl(dc, "patch", "configmap", PROXY, "--type", "merge", "--patch", json.dumps(patch))
    bench.route.saturate("/", CONNECTIONS, bench.there.name, 1 if bench.quick else SWITCH_S)


def _measure(bench: Bench, path: str, processes: Processes) -> Figures:
    """Return the rate of good answers, the CPU times, and the sum of each container's largest memory."""
    before = {program: _read_cpu_s(pids) for program, pids in processes.items()}
    busy_before_s = _read_busy_s()
    load = bench.route.saturate(path, CONNECTIONS, bench.there.name, 1 if bench.quick else LOAD_S)
    used = {program: round(_read_cpu_s(pids) - before[program], 2) for program, pids in processes.items()}
    memory = sum(max(pod_processes.read_memory(pid)["resident"] for pid in pids) for pids in processes.values())
    return {
        "requests_per_s": round(load["requests_per_s"]),
        "failed": sum(load["errors"].values()),
        "envoy_s": used["proxy"],
        "relay_s": used["relay"],
        "agent_s": used["control"],
        "cpu_percent": round(100 * sum(used.values()) / (_read_busy_s() - busy_before_s), 1),
        "memory_mb": round(memory / 1e6, 1),
    }


def _read_cpu_s(pids: Sequence[int]) -> float:
    """Return the sum of the fields utime and stime in proc_pid_stat(5)."""
    fields = (Path(f"/proc/{pid}/stat").read_text(encoding="latin-1").rpartition(")")[2].split() for pid in pids)
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def _read_busy_s() -> float:
    """Return the CPU time of the whole machine, from proc_stat(5)."""
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text(encoding="ascii").split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")
