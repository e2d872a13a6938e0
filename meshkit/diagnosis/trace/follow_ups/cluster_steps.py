"""Examine logs and pods inside one cluster, for the follow-ups of all paths through a federation.

Each function reads what a user would check next. It returns a ``Conclusion``, or None if it has learned nothing.
A conclusion has a fix only if the evidence decides. Quoted lines lose their secrets and the queries of their URLs.

A pod that isn't ready has exited, can't start or fails a probe.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from datetime import timedelta
from time import monotonic

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import (
    Manifest,
    get_condition,
    get_containers,
    get_name,
    get_value,
    is_ready,
    kubectl,
)
from meshkit.base.redaction import redact, shorten
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.pod_problems import PLAIN_PODS, find_problem, read_events
from meshkit.diagnosis.trace.common.container_readings import HIDDEN, PROBLEM, READ_COUNTERS, parse_periods
from meshkit.diagnosis.trace.common.pod_history import Restart, create_memory_fix, list_restarts
from meshkit.diagnosis.trace.common.shared_evidence import list_pods
from meshkit.diagnosis.trace.engine.cause import Conclusion

RECENT_MINUTES = 2
MAX_EXAMINED_PODS = 3
MAX_LINE_LENGTH = 300


def clean_line(line: str) -> str:
    """Return a short, printable line without secrets and without the queries of URLs."""
    return shorten(HIDDEN.sub("", " ".join(redact(line).split())), MAX_LINE_LENGTH)


def quote_problem(  # noqa: PLR0913 - the filters, and a fix for each result
    kube: Kube,
    pods: Sequence[Manifest],
    subject: str = "",
    *,
    skipped: Collection[str] = (),
    fixes: Mapping[str, str] | None = None,
    otherwise: str = "",
) -> Conclusion | None:
    """Return the latest recent error that matches the pattern ``subject``, except in ``skipped`` containers.

    ``fixes`` has the fix for each pattern in that error. ``otherwise`` applies if the logs are empty.
    """
    found = []
    has_log = False
    for pod in pods[:MAX_EXAMINED_PODS]:
        for container in {each["name"] for each in get_containers(pod)}.difference(skipped):
            log = kube.history(get_name(pod), pod["metadata"]["namespace"], container, 60 * RECENT_MINUTES)
            has_log = has_log or bool(log)
            lines = [each for each in log.splitlines() if PROBLEM.search(each) and re.search(subject, each)]
            found += [(line, get_name(pod)) for line in lines[-1:]]
    if found:
        line, name = max(found)  # each line starts with its time
        error = line.partition(" ")[2]
        fix = next((fix for pattern, fix in (fixes or {}).items() if re.search(pattern, error)), "")
        return Conclusion(f"pod {name} logged: {clean_line(error)}", fix)
    if not pods:
        return None
    *first, last = map(get_name, pods[:MAX_EXAMINED_PODS])
    names = f"pods {', '.join(first)} and {last}" if first else f"pod {last}"
    if not has_log:
        return Conclusion(f"{names} logged nothing in the last {RECENT_MINUTES} minutes", otherwise)
    return Conclusion(f"{names} logged no related error in the last {RECENT_MINUTES} minutes")


def _read_last_line(kube: Kube, restart: Restart) -> str:
    """Return the last line that a container logged before its exit, or an empty string."""
    since_s = max(restart.age.total_seconds(), 0) + 60 * RECENT_MINUTES
    try:
        log = kube.history(restart.pod, restart.namespace, restart.container, since_s, previous=restart.runs_again)
    except ForbiddenError:
        return ""  # the exit code is evidence enough
    lines = (each.partition(" ")[2] for each in reversed(log.splitlines()))
    return clean_line(next((each for each in lines if each.strip()), ""))


JUST_NOW = timedelta(minutes=1)
"""The age up to which an exit explains a failure, although the container runs again."""
READ_CPU = ("sh", "-c", f"{READ_COUNTERS} 2> /dev/null; true")
READ_S = 4.0
THROTTLED_SHARE = 0.25
"""The threshold of the alert CPUThrottlingHigh in kubernetes-mixin."""


def create_pod_command(kube: Kube, pod: Manifest, verb: str) -> str:
    """Return a kubectl command for a pod, such as ``describe``."""
    return f"{kubectl(kube.context, pod['metadata']['namespace'])} {verb} pod {get_name(pod)}"


def create_replacement_fix(kube: Kube, pod: Manifest) -> str:
    """Return the fix that replaces a pod. Offer no command for a pod that Kubernetes would not create again."""
    if pod["metadata"].get("ownerReferences"):
        return f"replace the pod: {create_pod_command(kube, pod, 'delete')}"
    return f"re-create pod {get_name(pod)} from its manifest, because it has no controller"


def explain_workload(kube: Kube, ref: Ref, selector: str) -> Conclusion | None:
    """Return why one of meshkit's Deployments or StatefulSets lacks ready pods."""
    workload = kube.get(ref)
    if workload is None:
        return Conclusion(f"{ref.kind} {ref.name} is missing", f"restore the {ref.kind}: meshkit federate")
    return explain_replicas(kube, ref.kind, workload) or explain_unready(kube, list_pods(kube, ref.namespace, selector))


def explain_replicas(kube: Kube, kind: str, workload: Manifest) -> Conclusion | None:
    """Return why a workload creates no pods."""
    name = get_name(workload)
    command = kubectl(kube.context, workload["metadata"]["namespace"])
    if workload["spec"].get("replicas") == 0:
        fix = f"scale it up to its earlier size, as in: {command} scale {kind.lower()} {name} --replicas=1"
        return Conclusion(f"{kind} {name} has 0 replicas", fix)
    if message := get_condition(workload, "ReplicaFailure").get("message"):
        return Conclusion("", f"let {kind} {name} create pods, which Kubernetes refuses: {clean_line(message)}")
    return None


def explain_unready(kube: Kube, pods: Sequence[Manifest]) -> Conclusion | None:
    """Return why the first unready pod is not ready."""
    pod = next((each for each in pods if not is_ready(each)), None)
    if pod is None:
        return None
    if exited := explain_exit(kube, [pod]):
        return exited
    namespace = pod["metadata"]["namespace"]
    if problem := find_problem(kube, PlainCluster(kube.context, kube.context, namespace), pod, PLAIN_PODS):
        return Conclusion(problem.text, problem.hint)
    if failed := [each for each in read_events(kube, namespace, get_name(pod)) if each.get("reason") == "Unhealthy"]:
        fix = f"let the pod pass this probe. Show its settings: {create_pod_command(kube, pod, 'describe')}"
        return Conclusion(f"pod {get_name(pod)}: {clean_line(failed[-1].get('message', ''))}", fix)
    return None


def explain_exit(kube: Kube, pods: Sequence[Manifest]) -> Conclusion | None:
    """Return the exit of a container that is still down or has just restarted, with the end of its log."""
    now = kube.clock()
    for pod in pods:
        for restart in list_restarts(pod, now):
            if not restart.runs_again or restart.age < JUST_NOW:
                return _describe_exit(kube, restart)
    return None


def _describe_exit(kube: Kube, restart: Restart) -> Conclusion:
    if restart.is_out_of_memory:
        return Conclusion(str(restart), create_memory_fix(restart, kube.context))
    line = _read_last_line(kube, restart)
    text = f"{restart}; its log ends with: {line}" if line else str(restart)
    return Conclusion(
        text, f"correct the error with which the container exits: {restart.create_log_command(kube.context)}"
    )


def explain_throttling(kube: Kube, pods: Sequence[Manifest]) -> Conclusion | None:
    """Return a container that its CPU limit slows down, or rule that out."""
    for pod in pods:
        for container in get_containers(pod):
            limit = get_value(container, "resources.limits.cpu")
            share = _read_throttled_share(kube, pod, container["name"]) if limit else 0.0
            name = f"container {container['name']} of pod {get_name(pod)}"
            if share is None:
                return Conclusion(f"{name} has a CPU limit of {limit}, but no counters of its throttling")
            if share > THROTTLED_SHARE:
                text = f"{name} has reached its CPU limit of {limit} in {share:.0%} of the periods since its start"
                return Conclusion(text, f"raise the CPU limit of container {container['name']}")
    return Conclusion("no container often reaches a CPU limit") if pods else None


def _read_throttled_share(kube: Kube, pod: Manifest, container: str) -> float | None:
    with kube.exec(get_name(pod), pod["metadata"]["namespace"], container, READ_CPU) as execution:
        text = b"\n".join(execution.lines(monotonic() + READ_S, lambda: False))
    periods = parse_periods(text)
    return periods.throttled / periods.total if periods and periods.total else None


SYSTEM = "kube-system"
DNS_SELECTOR = "k8s-app=kube-dns"
