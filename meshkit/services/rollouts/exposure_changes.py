"""Describe for a plan how the exposure of a release changes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from meshkit.base.config.units import format_duration
from meshkit.base.model.exposure import EVERYONE, Exposure


def describe(old: Exposure | None, new: Exposure) -> Iterator[str]:
    """Yield a line for each change. Leave out added and removed ports, which change only together with a release."""
    if old is None or replace(old, ports=new.ports) != new:
        callers = ", ".join(map(str, new.callers))
        yield "; ".join((f"expose Service {new.hostname} to {callers}", *_describe_options(new)))
    before = {each.port: each.protocol for each in old.ports} if old else {}
    for each in new.ports:
        if before.get(each.port, each.protocol) != each.protocol:
            yield (
                f"change port {each.port} of Service {new.hostname} from {before[each.port]} to {each.protocol} in all "
                "clusters at once, which can interrupt its requests"
            )


def _describe_options(exposure: Exposure) -> Iterator[str]:
    if exposure.alias:
        yield f"its name for drain and shift is {exposure.full_name}"
    if EVERYONE not in exposure.allowed:
        yield f"admit only {', '.join(('these namespaces', *exposure.allowed, *exposure.allowed_ranges))}"
    if exposure.outage_s:
        yield f"keep connections during an outage of {format_duration(exposure.outage_s)}"
    if exposure.overflow:
        yield f"repeat requests in another cluster after status {', '.join(map(str, exposure.overflow))}"
    if exposure.affinity:
        yield "keep each caller with one pod"
    if exposure.keeps_failing_pods:
        yield "don't avoid failing pods"
