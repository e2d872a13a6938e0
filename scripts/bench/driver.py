"""Run meshkit's probe engine in its own process, and count the results. Input and output are JSON objects."""

from __future__ import annotations

import json
import os
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

from bench import usage
from meshkit.probes.engine import Engine
from meshkit.probes.probe import Probe, create_target, list_references
from meshkit.probes.sample import Sample, Series
from meshkit.probes.transport.probe_resources import ProbeResources

LATE_S = 0.05
MARGIN_S = 0.001
"""Seconds by which the clocks can drift apart. A probe must not seem to start after its first packet."""


def main() -> None:
    """Run the probes that standard input describes."""
    wanted = json.load(sys.stdin)
    target = partial(create_target, wanted["mechanism"])
    series = Series("here", "there", "bench", wanted["mechanism"])
    probes = [
        Probe(str(place), series, target(values), wanted["interval_s"], wanted["timeout_s"])
        for place, values in enumerate(wanted["targets"])
    ]
    resources = ProbeResources()
    resources.secrets.readings = {
        str(each): {"value": Path(wanted["folder"], each.file).read_text(encoding="ascii")}
        for each in list_references(probes)
    }
    reasons = Counter[str]()
    rows = list[tuple[int, float, float | None, float]]()
    delays = list[float]()
    skips = Counter[str]()
    epoch = time.time() - time.monotonic()

    def sink(probe: Probe, sample: Sample) -> None:
        reasons[sample.reason] += 1
        delays.append(sample.late_s)
        if wanted.get("samples"):
            # This callback can be late, so its own time would match the sample with the next probe's packets.
            began = epoch + sample.phase_began - sample.total_s
            rows.append((int(probe.id), began - MARGIN_S, sample.rtt_s, sample.rtt_error_s))

    def skip(probe: Probe, starts: int) -> None:
        skips[probe.id] += starts

    engine = Engine(resources, sink, skip, in_flight_limit=wanted.get("limit", 4000))
    before = time.process_time()
    begin = time.monotonic()
    engine.run(probes, for_s=wanted["for_s"])
    answer: dict[str, Any] = {
        "ok": reasons["ok"],
        "reasons": dict(reasons),
        "cpu_s": time.process_time() - before,
        "wall_s": time.monotonic() - begin,
        "rss_mb": usage.read_peak_mb(os.getpid()),
        "late": sum(delay > LATE_S for delay in delays),
        "started": len(delays),
        "skipped": skips.total(),
        "latest_s": max(delays, default=0.0),
        "rows": rows,
    }
    resources.close()
    json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
