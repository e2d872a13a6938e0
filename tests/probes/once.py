"""Run one probe in tests."""

from __future__ import annotations

import json
import sys
from typing import Any

from meshkit.probes.engine import Engine
from meshkit.probes.probe import Probe, create_target, parse_probe
from meshkit.probes.sample import Sample, Series
from meshkit.probes.transport.probe_resources import ProbeResources

SERIES = Series("local", "there", "service", "test")
CLOCK = "kernel" if sys.platform == "linux" else "user"
"""The source of round-trip times on this machine."""


def patience_s(reason: str) -> float:
    """Return a timeout in seconds, which is short only if the test expects a timeout.

    Otherwise, the timeout is long, because the machine can be busy.
    """
    return 1.0 if reason.startswith("timeout") else 10.0


def observe(target: Any, *, timeout_s: float = 5.0, resources: ProbeResources | None = None) -> Sample:
    """Run one probe and return its sample."""
    samples: list[Sample] = []
    used = resources or ProbeResources()
    try:
        probe = Probe("test", SERIES, target, timeout_s=timeout_s)
        Engine(used, lambda _, sample: samples.append(sample)).run([probe], count=1)
    finally:
        if resources is None:
            used.close()
    assert len(samples) == 1
    return samples[0]


class Prober:
    """Runs targets as in probes.yaml, one after the other. ``{"env": NAME}`` refers to a secret of ``set_secrets``."""

    def __init__(self, resources):
        self.resources = resources

    def set_secrets(self, **values):
        self.resources.secrets.readings = {f"variable {name}": {"value": value} for name, value in values.items()}

    def run(self, mechanism, *, timeout_s=10.0, retries=0, expect=(), **values):
        probe = Probe("test", SERIES, create_target(mechanism, values), 1.0, timeout_s, expect, retries)
        assert parse_probe(json.loads(json.dumps(probe.as_json()))) == probe
        samples = []
        Engine(self.resources, lambda _, sample: samples.append(sample)).run([probe], count=1)
        (sample,) = samples
        return sample
