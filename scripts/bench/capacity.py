"""Measure the cost of probing 10,000 targets every 10 s in one process, and count false alarms at full load."""

from __future__ import annotations

from typing import Any

from bench import probers
from bench.command import say
from bench.ground import PROBER_CORE, Ground

TARGETS = 10_000
INTERVAL_S = 10.0
OVERLOAD = {"tcp": (40_000, 2000), "http": (20_000, 2000), "https": (2_000, 2000)}
"""Probes per second, and targets."""


def targets_10k(ground: Ground, seconds: float) -> dict[str, Any]:
    """Probe 10,000 targets every 10 s. Return the memory, the CPU time and the number of late probes."""
    targets = [probers.target("tcp", host) for host in probers.loopback(TARGETS)]
    wanted = {"mechanism": "tcp", "targets": targets, "interval_s": INTERVAL_S, "timeout_s": 3.0, "for_s": seconds}
    seen = probers.drive(ground, wanted, core=PROBER_CORE)
    result = {
        "rss_mb": round(seen["rss_mb"], 1),
        "cores": round(seen["cpu_s"] / seen["wall_s"], 3),
        "late_over_50ms": seen["late"],
        "latest_ms": round(seen["latest_s"] * 1000, 2),
        "samples": seen["started"],
        "failed": seen["started"] - seen["ok"],
        "skipped": seen["skipped"],
    }
    say(f"10,000 targets: {result}")
    return {"targets_10k": result}


def soak(ground: Ground, seconds: float) -> dict[str, Any]:
    """Request more TCP, HTTP and HTTPS probes than one core can run, and count failed probes.

    Every failed probe is a false alarm, because all targets respond.
    """
    result = {}
    for mechanism, (asked, count) in OVERLOAD.items():
        targets = [probers.target(mechanism, host) for host in probers.loopback(count)]
        wanted = {"mechanism": mechanism, "targets": targets, "interval_s": len(targets) / asked, "timeout_s": 1.0,
                  "for_s": seconds / len(OVERLOAD)}  # fmt: skip
        seen = probers.drive(ground, wanted, core=PROBER_CORE)
        result[mechanism] = {
            "seconds": round(seen["wall_s"], 1),
            "samples": seen["started"],
            "false_alarms": seen["started"] - seen["ok"],
            "reasons": seen["reasons"],
        }
    say(f"soak: {result}")
    return {"soak": result}
