"""Detect what happened to the pods on a path, also if the path works now."""

from __future__ import annotations

from datetime import timedelta

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.pod_states import find_server
from meshkit.diagnosis.trace.plain.circumstances import PathRestart
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.path import Endpoint
from meshkit.diagnosis.trace.plain.sidecars import MESHES

CAUSES = Causes[PlainEvidence]("destination pod")
FRESH = timedelta(minutes=15)
MAX_RESTARTS = 3
DELAY_S = 10


@CAUSES.add(
    "container_restarted",
    "a container on the path restarted recently",
    symptom="requests failed for a while, and work again",
    evidence="a pod's status has an exit in the last hour; this is a warning if a server or a proxy ran out of memory, "
    "failed its liveness probe, or crashed in the last 15 minutes, and otherwise a note",
    fix="remove the reason for the exit, which the trace names",
    severity="warning",
    rank=Rank.PAST,
)
def _detect_container_restarted(e: PlainEvidence) -> Problems:
    for each in sorted(e.restarts, key=lambda each: (not _is_serious(each), each.restart.age))[:MAX_RESTARTS]:
        text = "; ".join(filter(None, (str(each.restart), each.failed_probe)))
        fix = f"{_advise(each)}: {each.restart.create_log_command(each.context)}"
        yield Problem(text, each.context, each.hop, fix=fix, severity="warning" if _is_serious(each) else "note")


def _is_serious(found: PathRestart) -> bool:
    """Return whether the restart may repeat and interrupts the path. Clients often exit because of a broken path."""
    restart = found.restart
    if found.hop == "source pod" and restart.container not in MESHES:
        return False
    has_crashed = restart.exit_code and restart.age < FRESH and restart.reason != "Unknown"  # a node's reboot
    return bool(restart.is_out_of_memory or found.failed_probe or has_crashed)


def _advise(found: PathRestart) -> str:
    restart = found.restart
    if restart.is_out_of_memory:
        change = f"limit above {restart.memory_limit}" if restart.memory_limit else "request"
        return f"raise the container's memory {change}; to see what needed the memory, run"
    if found.failed_probe:
        return "correct the liveness probe, or give it more time; to see what the container was doing, run"
    return "correct the error at the end of the container's log"


@CAUSES.add(
    "rollout_without_delay",
    "deleted pods stop at once, while nodes and proxies can still send them requests",
    symptom="a few requests fail during each rollout",
    evidence="during --watch, a pod without a preStop hook was deleted, and no request shows that it kept serving",
    fix="let the pods serve for some seconds after their deletion, with a preStop sleep",
    severity="warning",
)
def _detect_rollout_without_delay(e: PlainEvidence) -> Problems:
    if (abrupt := list_abrupt(e)) and not e.departed:
        text = f"endpoints were replaced during the watch, and have no preStop delay: {', '.join(map(str, abrupt[:3]))}"
        yield Problem(text, fix=add_delay(e, abrupt[0]))


def list_abrupt(e: PlainEvidence) -> list[Endpoint]:
    """Return the endpoints that were deleted during the trace, and whose pods don't delay their end."""
    departures = e.watch.departures if e.watch else []
    ready = e.backend.ready if e.backend else []
    deleted = [each.endpoint for each in departures if not each.kept_serving]
    deleted += [each for each in ready if each.pod and get_name(each.pod) in e.departed]
    return [each for each in deleted if not get_value(_get_server(each), "lifecycle.preStop")]


def add_delay(e: PlainEvidence, endpoint: Endpoint) -> str:
    """Return a fix that adds a preStop sleep to the destination's workload, or an empty string."""
    change = {"name": _get_server(endpoint)["name"], "lifecycle": {"preStop": {"sleep": {"seconds": DELAY_S}}}}
    command = repairs.patch_server(e, change)
    return command and f"let deleted pods serve for {DELAY_S} more seconds, which replaces the pods: {command}"


def _get_server(endpoint: Endpoint) -> Manifest:
    return find_server(endpoint.pod, endpoint.port) if endpoint.pod else {}
