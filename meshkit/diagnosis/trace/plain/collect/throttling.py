"""Measure whether a CPU limit stops the destination while it handles slow requests."""

from __future__ import annotations

import time
from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_name, get_value
from meshkit.clusters.backends.client_protocols import Execution
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.common.cpu_periods import READ_COUNTERS, parse_periods
from meshkit.diagnosis.trace.plain.causes.delays import NOTICEABLE_S
from meshkit.diagnosis.trace.plain.causes.pod_states import find_server
from meshkit.diagnosis.trace.plain.circumstances import Throttling
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.pod_files import READ_S
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import MIN_SAMPLES
from meshkit.diagnosis.trace.plain.pod.messages import TIMEOUT, Attempt

COMMAND = ("sh", "-c", f"while read -r _; do echo $({READ_COUNTERS}); done")
"""Prints the counters for each line of input. A second exec would itself exhaust a small limit."""
PERIOD_S = 0.1
"""The kubelet's default period. The counter throttled_time is no substitute, because it is a sum over all CPUs."""


def measure(session: AnySession, evidence: PlainEvidence, agent: Agent) -> None:
    """Send single requests to the slowest pod, because the trace's own bursts can exhaust a small limit."""
    backend = evidence.backend
    request = evidence.request
    if not backend or not backend.ready or not request or evidence.risk:
        return
    if sum(_get_wait_s(evidence, each) > NOTICEABLE_S for each in evidence.all_attempts) < MIN_SAMPLES:
        return
    endpoint = max(backend.ready, key=lambda e: sum(_get_wait_s(evidence, a) for a in evidence.direct.get(e, ())))
    container = find_server(endpoint.pod, endpoint.port) if endpoint.pod else {}
    if not endpoint.pod or not (limit := get_value(container, "resources.limits.cpu")):
        return
    if endpoint in evidence.direct:
        request = replace(request, address=endpoint.address, port=endpoint.port)
    kube = session.kube[backend.context]
    try:
        with kube.exec(get_name(endpoint.pod), backend.namespace, container["name"], COMMAND) as execution:
            before = _count_throttled_periods(execution)
            attempts = [agent.send(replace(request, max_bytes=0)) for _ in range(MIN_SAMPLES)]
            periods = _count_throttled_periods(execution) - before
    except MeshkitError as error:
        evidence.unavailable[f"the effect of the CPU limit {limit} of {endpoint}"] = error.text
        return
    waited_s = sum(_get_wait_s(evidence, each) for each in attempts)
    throttled_s = min(periods * PERIOD_S, waited_s)
    evidence.throttling = Throttling(endpoint, container["name"], limit, throttled_s=throttled_s, waited_s=waited_s)


def _get_wait_s(evidence: PlainEvidence, attempt: Attempt) -> float:
    is_unanswered = attempt.error == TIMEOUT and attempt.stage in ("tls", "response") and not attempt.unacknowledged
    return evidence.options.timeout_s if is_unanswered else attempt.wait_s


def _count_throttled_periods(execution: Execution) -> int:
    execution.send(b"\n")
    counters = next(execution.lines(time.monotonic() + READ_S, lambda: False), b"")
    if not (found := parse_periods(counters)):
        raise MeshkitError("can't read cpu.stat in the container")
    return found.throttled
