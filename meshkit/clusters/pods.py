"""Watch the pods for which a step waits, and describe pods that are not ready."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import suppress

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Note, Observer
from meshkit.base.kubernetes import is_ready, is_ready_without, kubectl
from meshkit.clusters import refused_pods
from meshkit.clusters.backends.base.clock import Clock
from meshkit.clusters.backends.base.kube import Kube, Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import (
    FINAL_S,
    PodProblem,
    PodRules,
    find_problem,
    get_container_statuses,
    read_events,
)

REVISION = "deployment.kubernetes.io/revision"
CHECK_S = 2.0
NOTE_S = 6.0
"""Seconds after which a problem gets its own line. Logs omit most progress, and terminals cut off long progress."""


EVENTS_SHOWN = 5
LINES_SHOWN = 10


class PodError(MeshkitError):
    """A pod can't start, and waiting doesn't help."""

    code = "pod_not_started"


class PodWatcher:
    """Watch the pods of one cluster that match a label selector."""

    def __init__(  # noqa: PLR0913 - the pods, and how to report them
        self, kube: Kube, cluster: Cluster, selector: str, clock: Clock, observe: Observer, *, rules: PodRules
    ) -> None:
        self._rules = rules
        self._kube = kube
        self._cluster = cluster
        self._selector = selector
        self._clock = clock
        self._observe = observe
        self._note_at: dict[str, float] = {}
        self._next_s = 0.0
        self._text = ""
        self._since: dict[tuple[str, float], float] = {}
        """When each problem began, by the name of the pod or workload and the problem's time limit."""
        self._restarts: dict[str, int] = {}
        """The number of restarts that each pod already had when the watcher first found a problem."""

    def find_problem(self) -> str:
        """Return why a pod doesn't start, or an empty string. Raise PodError if waiting can't help."""
        now = self._clock.monotonic()
        if now >= self._next_s:
            self._next_s = now + CHECK_S
            try:
                self._text = self._check(now)
            except (UnreachableError, ForbiddenError):
                self._text = ""
        return self._text

    @property
    def hint(self) -> str:
        """Return a hint with a command that shows all pods and events."""
        return f"look for the cause: {kubectl(self._cluster.context, self._cluster.namespace)} get pods,events"

    def describe(self) -> str:
        """Return the states, events and logs of the pods that are not ready, if the cluster is reachable."""
        try:
            return "\n".join(describe_unready_pods(self._kube, self._cluster, self._selector))
        except (UnreachableError, ForbiddenError):
            return ""

    def _check(self, now: float) -> str:
        problems = {}
        since = {}
        for pod in self._kube.list("Pod", self._cluster.namespace, selector=self._selector):
            problem = find_problem(self._kube, self._cluster, pod, self._rules)
            if problem is None or _is_outdated(self._kube, pod):
                continue
            name = str(pod["metadata"]["name"])
            began = since[name, problem.limit_s] = self._since.get((name, problem.limit_s), now)
            restarts = problem.restarts - self._restarts.setdefault(name, problem.restarts)
            if now - began >= problem.limit_s or restarts >= self._rules.max_restarts:
                detail = "\n".join(_describe_pod(self._kube, pod))
                raise PodError(problem.text, hint=problem.hint, detail=detail, scope=self._cluster.name)
            problems[name] = problem
        for workload, problem in refused_pods.find_problems(self._kube, self._cluster, self._selector):
            key = (str(workload), problem.limit_s)
            if key not in self._since:
                refused_pods.retry(self._kube, workload, self._clock.now())
            since[key] = self._since.get(key, now)
            if now - since[key] >= problem.limit_s:
                raise PodError(problem.text, hint=problem.hint, scope=self._cluster.name)
            problems[str(workload)] = problem
        self._since = since
        self._note(problems, now)
        return min(problems.values(), key=lambda one: (one.is_normal, one.limit_s)).text if problems else ""

    def _note(self, problems: Mapping[str, PodProblem], now: float) -> None:
        """Report a lasting problem once for each pod or workload, unless an error will report it soon."""
        for name, problem in problems.items():
            is_wanted = not problem.is_normal and problem.limit_s > FINAL_S
            if is_wanted and now >= self._note_at.setdefault(name, now + NOTE_S):
                self._note_at[name] = math.inf
                self._observe(Note(problem.text, self._cluster.name))


def _is_outdated(kube: Kube, pod: Manifest) -> bool:
    """Return whether a pod belongs to an earlier revision of a Deployment.

    A Deployment keeps a pod that can't start until the corrected pod is ready.
    """
    namespace = pod["metadata"]["namespace"]
    for owner in pod["metadata"].get("ownerReferences") or ():
        if owner["kind"] == "ReplicaSet":
            refs = (
                Ref("ReplicaSet", owner["name"], namespace),
                Ref("Deployment", owner["name"].rpartition("-")[0], namespace),
            )
            with suppress(ForbiddenError):  # preflight doesn't require access to ReplicaSets
                found = filter(None, map(kube.get, refs))
                return len({(each["metadata"].get("annotations") or {}).get(REVISION) for each in found}) > 1
    return False


def get_unready_reason(workload: Manifest | None, what: str, ready: int | None = None) -> str:
    """Return why a StatefulSet or Deployment is not ready, or an empty string if all replicas are ready and up to date.

    ``ready`` replaces the number of ready pods from the workload's status.
    """
    if workload is None:
        return f"{what}s not created yet"
    status = workload.get("status", {})
    replicas = workload["spec"]["replicas"]
    if status.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return f"{what}s not updated yet"
    updated = status.get("updatedReplicas", 0)
    number = status.get("readyReplicas", 0) if ready is None else ready
    if number < replicas:
        return f"{number} of {replicas} {what}s ready"
    if updated < replicas:
        return f"{updated} of {replicas} {what}s updated"
    return f"old {what}s not deleted yet" if status.get("replicas", 0) > replicas else ""


def count_ready_pods(kube: Kube, namespace: str, selector: str, optional: str) -> int:
    """Return the number of ready pods. Ignore the ``optional`` container, and pods that are being deleted."""
    found = kube.list("Pod", namespace, selector=selector)
    return sum(is_ready_without(pod, optional) for pod in found if not pod["metadata"].get("deletionTimestamp"))


def describe_unready_pods(kube: Kube, cluster: Cluster, selector: str) -> Iterator[str]:
    """Yield lines with the state, events and logs of pods that are neither ready nor completed."""
    for pod in kube.list("Pod", cluster.namespace, selector=selector):
        if not is_ready(pod) and pod["status"].get("phase") != "Succeeded":
            yield from _describe_pod(kube, pod)


def find_unready_containers(pod: Manifest) -> Iterator[tuple[str, str]]:
    """Yield the names of containers that are not ready, with the kubelet's reason."""
    for container in get_container_statuses(pod):
        state = container.get("state", {})
        if container.get("ready"):
            continue
        if "waiting" in state:
            yield container["name"], state["waiting"].get("reason", "waiting")
        elif "terminated" in state and state["terminated"].get("exitCode"):
            yield container["name"], f"ended with exit code {state['terminated']['exitCode']}"
        elif "running" in state:
            yield container["name"], "running, not ready"


def _describe_pod(kube: Kube, pod: Manifest) -> Iterator[str]:
    name = pod["metadata"]["name"]
    namespace = pod["metadata"]["namespace"]
    yield f"pod {name}: {pod['status'].get('phase', 'unknown')}"
    for container, reason in find_unready_containers(pod):
        yield f"  container {container}: {reason}"
    for event in read_events(kube, namespace, name)[-EVENTS_SHOWN:]:
        yield f"  event {event.get('reason', '')}: {event.get('message', '').strip()}"
    for container, _ in find_unready_containers(pod):
        for line in kube.logs(name, namespace, container, lines=LINES_SHOWN).splitlines():
            yield f"  {container} | {line}"
