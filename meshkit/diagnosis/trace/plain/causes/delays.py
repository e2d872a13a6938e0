"""Detect slow TLS handshakes and responses, and what makes them slow."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.kubernetes import get_value
from meshkit.base.model.problems import Problem, Problems
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, SLOW_STEP_S, is_lossy
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.application import LOGS, detect_in_application
from meshkit.diagnosis.trace.plain.causes.endpoints import describe_group
from meshkit.diagnosis.trace.plain.causes.pod_states import find_server
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import MIN_SAMPLES
from meshkit.diagnosis.trace.plain.pod.messages import TIMEOUT
from meshkit.diagnosis.trace.plain.watch_log import Phase

CAUSES = Causes[PlainEvidence]("application")
NOTICEABLE_S = 0.25
"""The wait from which throttling counts. A container that exceeds its limit once waits for less than 100 ms."""
THROTTLED_SHARE = 1 / 3


@CAUSES.add(
    "cpu_throttled",
    "the destination's CPU limit makes its responses slow",
    hop="destination pod",
    symptom="requests are slow or time out, although the node has free CPUs",
    evidence="single requests take more than 250 ms, and the container is throttled for a third of that time or more",
    fix="raise or remove the container's CPU limit",
    severity="warning",
)
def _detect_cpu_throttled(e: PlainEvidence) -> Problems:
    found = e.throttling
    if found and found.waited_s > MIN_SAMPLES * NOTICEABLE_S and found.throttled_s >= THROTTLED_SHARE * found.waited_s:
        text = (
            f"container {found.container} of {found.endpoint} has a CPU limit of {found.limit}, and was throttled for "
            f"{found.throttled_s:.1f} s while {MIN_SAMPLES} requests took {found.waited_s:.1f} s"
        )
        command = repairs.patch_server(e, {"name": found.container, "resources": {"limits": {"cpu": None}}})
        fix = command and f"raise the limit, or remove it, which replaces the pods: {command}"
        yield Problem(text, fix=fix, severity="suspected" if e.failure and e.failure.error == TIMEOUT else "warning")


@CAUSES.add(
    "response_slow",
    "the destination takes more than a second to respond",
    symptom="requests are slow, although connections open quickly",
    evidence="several responses take a second longer than a round trip, and neither packet loss nor a CPU limit "
    "explains that",
    fix=f"find out what the application waits for, and trace the path to that dependency: {LOGS}",
    severity="warning",
)
def _detect_response_slow(e: PlainEvidence) -> Problems:
    slow = e.slow
    if is_lossy(e.lost_handshakes, len(e.attempts)) or any(_detect_cpu_throttled(e)):
        return
    if len(slow) < MIN_SAMPLES:
        if text := e.describe_watched(Phase.RESPONSE):
            yield detect_in_application(e, text)
        return
    phase = "TLS handshakes" if all((each.tls_s or 0) > (each.response_s or 0) for each in slow) else "responses"
    text = f"{len(slow)} of {len(e.all_attempts)} {phase} took up to {max(each.wait_s for each in slow):.1f} s"
    own = e.inside_answer.answer if e.inside_answer else None
    is_always_slow = all(each.wait_s > SLOW_RESPONSE_S for each in e.attempts)
    if e.route and own and is_always_slow and own.status == slow[0].status and own.wait_s < SLOW_STEP_S:
        fix = "remove the delay in the ingress controller, such as a slow authentication service; the pod is fast"
        yield Problem(f"{text}; without the controller: {own.wait_s:.1f} s", hop="load balancer", fix=fix)
    else:
        yield detect_in_application(e, "; ".join((text, *_list_details(e))))


def _list_details(e: PlainEvidence) -> Iterator[str]:
    if slow := [each for each, found in e.direct.items() if all(attempt.wait_s > SLOW_RESPONSE_S for attempt in found)]:
        yield f"slow: {describe_group(slow, [each for each in e.direct if each not in slow])}"
    ready = e.backend.ready if e.backend else []
    servers = [find_server(each.pod, each.port) for each in ready if each.pod]
    if e.throttling:
        yield f"the CPU limit of {e.throttling.limit} adds only {e.throttling.throttled_s / MIN_SAMPLES:.1f} s"
    elif servers and not any(get_value(each, "resources.limits.cpu") for each in servers):
        yield "the application has no CPU limit"
