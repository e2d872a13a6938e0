"""Find out why pods don't start, so that a wait can report the reason instead of running into its timeout.

``find_problem`` examines a pod's image, containers, node and volumes. A pod that the API server refuses, because of a
quota, Pod Security or a webhook, never exists. Only its controller reports the reason.

Each ``PodProblem`` has a time after which waiting can't help: seconds for a wrong image name, minutes for a full
cluster, and no limit while a node is added. A ``PodWatcher`` tracks how long the problems of a wait's pods have lasted,
and raises PodError at that limit. ``PodRules`` adds what is known about a chart.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.events import Note, Observer
from meshkit.base.kubernetes import get_claim_names, get_condition, has_condition, is_ready, is_ready_without, kubectl
from meshkit.base.platforms.platform_catalog import find_refusal_hint
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.node_states import get_lost_node, is_needed

IMAGE_REASONS = frozenset({"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"})
FINAL_IMAGE_REASONS = frozenset({"ErrImageNeverPull", "InvalidImageName"})
CONFIG_REASONS = frozenset({"CreateContainerConfigError", "CreateContainerError"})
PROVISIONING = "Provisioning"
"""The reason of the event with which a provisioner starts to create a volume."""

UNBOUND_CLAIMS = "unbound immediate PersistentVolumeClaims"
"""Part of the scheduler's message for a pod that waits for a volume."""

SCALING_EVENTS = frozenset({"TriggeredScaleUp", "Nominated"})
"""Reasons of the events with which the Cluster Autoscaler and Karpenter report a new node for a pod."""

SLOW_START = re.compile(r"^(Readiness|Startup) probe failed|failed to sync (configmap|secret) cache")
"""Warnings during a normal start. A busy kubelet reports failed probes seconds before it updates the pod's phase."""

# Seconds for which a permanent and a possibly temporary problem must last before meshkit stops waiting. Permanent
# problems need a limit too, because pods of the previous revision exist for a few more seconds.
FINAL_S = 10.0
PENDING_S = 120.0

REGISTRY_ANSWERS = (
    (
        ("http response to https",),
        "enable TLS in the registry, or configure the nodes' container runtime to use HTTP for this registry",
    ),
    (("x509",), "fix the registry's certificate, or install its CA certificate on the nodes"),
    (("pull rate limit",), "add credentials in {secrets}, or use {registry}"),
    (
        ("denied", "unauthorized", "authentication", "authorization", "forbidden"),
        "check the image name, and add credentials in {secrets}",
    ),
    (("not found", "manifest unknown", "name unknown"), "check the registry and the image name"),
    (("no such host",), "check the registry's name and the nodes' DNS servers"),
    (("network is unreachable",), "let the nodes connect to the registry, or load the image into the nodes"),
)
"""Parts of error messages from registries, with hints. An immediate retry would fail too."""


_ANSWER = re.compile(
    r'.*(?: desc = |(?:unpack image|resolve reference) "[^"]*": |failed to (?:do request|copy): )', re.DOTALL
)


@dataclass(frozen=True)
class PodProblem:
    """The reason why a pod doesn't start. Waiting can't help if the problem lasts for ``limit_s`` seconds.

    ``restarts`` counts the restarts of a container that crashes. ``is_normal`` marks a slow step of a normal start.
    """

    text: str
    hint: str
    limit_s: float = math.inf
    restarts: int = 0
    is_normal: bool = False


class PodRules:
    """How waits treat pods, and which settings their hints name. A subclass adds what is known about a chart."""

    optional_containers: tuple[str, ...] = ()
    pull_secrets = "imagePullSecrets"
    other_registry = "another registry"
    max_restarts = 5
    """How often a container may restart before meshkit stops waiting. Five restarts take about 5 minutes."""

    def is_replaced(self, _pod: Manifest, /) -> bool:
        """Return whether a failed pod doesn't matter, because its controller replaces it."""
        return True

    def is_expected(self, _pod: str, _event: Manifest, /) -> bool:
        """Return whether a warning is part of a pod's normal start."""
        return False

    def create_memory_hint(self, _pod: Manifest, container: str, /) -> str:
        """Return the hint for a container that exceeded its memory limit."""
        return f"raise the memory limit of container {container}"

    def get_registry_hints(self) -> dict[tuple[str, ...], str]:
        """Return the hints for permanent errors of registries, by the parts of their messages."""
        return {k: hint.format(secrets=self.pull_secrets, registry=self.other_registry) for k, hint in REGISTRY_ANSWERS}


PLAIN_PODS = PodRules()


def find_problem(kube: Kube, cluster: Cluster, pod: Manifest, rules: PodRules) -> PodProblem | None:
    """Return the reason why a pod is not ready, if Kubernetes reports one."""
    phase = (pod.get("status") or {}).get("phase")
    if (node := get_lost_node(pod)) and is_needed(pod):
        hint = f"check the node: {kubectl(cluster.context)} describe node {node.name}"
        return PodProblem(f"pod {pod['metadata']['name']}: {node} doesn't respond", hint)
    if is_ready(pod) or pod["metadata"].get("deletionTimestamp") or phase == "Succeeded":
        return None
    if phase == "Failed" and rules.is_replaced(pod):
        return None
    name = str(pod["metadata"]["name"])
    events = read_events(kube, cluster.namespace, name)
    hint = f"look for the cause: {kubectl(cluster.context, cluster.namespace)} describe pod {name}"
    for status in get_container_statuses(pod):
        if status["name"] not in rules.optional_containers and not status.get("ready"):
            problem = check_container(kube, pod, status, events, hint, rules=rules)
            if problem:
                return problem
    return _check_scheduling(kube, pod, events, hint) or (
        _check_start(name, events, hint, rules) if phase == "Pending" else None
    )


def get_container_statuses(pod: Manifest) -> tuple[Manifest, ...]:
    """Return the statuses of all containers, init containers first."""
    status = pod.get("status") or {}
    return (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))


def read_events(kube: Kube, namespace: str, name: str) -> list[Manifest]:
    """Return an object's events, oldest first."""
    events = kube.list("Event", namespace, fields=f"involvedObject.name={name}")
    return sorted(events, key=lambda event: str(event.get("lastTimestamp") or event.get("eventTime") or ""))


def check_container(  # noqa: PLR0913 - the container, and how to report it
    kube: Kube, pod: Manifest, status: Manifest, events: Sequence[Manifest], hint: str, *, rules: PodRules
) -> PodProblem | None:
    """Return the reason why a container doesn't start. ``events`` are those of the pod."""
    name = pod["metadata"]["name"]
    state = status.get("state") or {}
    waiting = state.get("waiting") or {}
    reason = str(waiting.get("reason") or "")
    message = str(waiting.get("message") or "")
    if reason in IMAGE_REASONS:
        return _create_image_problem(pod, status, events, hint, rules)
    if reason in CONFIG_REASONS:
        return PodProblem(f"pod {name}: can't create container {status['name']}: {message or reason}", hint, FINAL_S)
    ended = state.get("terminated") or (status.get("lastState") or {}).get("terminated") or {}
    if ended.get("exitCode") and "running" not in state:
        why = f"exit code {ended['exitCode']}"
        if ended.get("reason") == "OOMKilled":
            why = f"{why} (OOMKilled)"
            hint = rules.create_memory_hint(pod, status["name"])
        log = kube.logs(name, pod["metadata"]["namespace"], status["name"], lines=5)
        log = shorten(log.strip(), 1, keep="last lines").strip()  # some programs' errors end with empty lines
        cause = log or ended.get("message")  # a container that could not start has no log
        text = f"pod {name}: container {status['name']} crashed with {why}" + (f": {cause}" if cause else "")
        return PodProblem(text, hint, restarts=int(status.get("restartCount") or 0))
    return None


def _create_image_problem(
    pod: Manifest, status: Manifest, events: Sequence[Manifest], hint: str, rules: PodRules
) -> PodProblem:
    """Return a problem with the registry's response, from the container's status or else from the pod's events."""
    spec = pod.get("spec") or {}
    kinds = ("initContainers", "containers", "ephemeralContainers")
    images = {one["name"]: one.get("image") for kind in kinds for one in spec.get(kind) or ()}
    image = images.get(status["name"]) or f"of container {status['name']}"
    message = str(status["state"]["waiting"].get("message") or "")
    if ": " not in message:
        message = str(_find_failed_pull(events).get("message", message))
    answer = " ".join(_ANSWER.sub("", message).split())
    reason = status["state"]["waiting"]["reason"]
    text = f"pod {pod['metadata']['name']}: can't pull image {image}: {answer or reason}"
    for parts, advice in rules.get_registry_hints().items():
        if any(part in answer.lower() for part in parts):
            return PodProblem(text, advice, FINAL_S)
    return PodProblem(text, hint, FINAL_S if reason in FINAL_IMAGE_REASONS else PENDING_S)


def _find_failed_pull(events: Sequence[Manifest]) -> Manifest:
    """Return the latest event with a registry's response, or an empty mapping."""
    return next((event for event in reversed(events) if "ailed to pull image" in str(event.get("message"))), {})


def _check_scheduling(kube: Kube, pod: Manifest, events: Sequence[Manifest], hint: str) -> PodProblem | None:
    scheduled = get_condition(pod, "PodScheduled")
    if (pod.get("spec") or {}).get("nodeName") or scheduled.get("status") == "True":
        return None
    is_scaling = any(event.get("reason") in SCALING_EVENTS for event in events)
    name = pod["metadata"]["name"]
    limit_s = math.inf if is_scaling else PENDING_S
    unbound = _list_unbound_claims(kube, pod)
    for claim, event in _find_provisioner_events(kube, pod["metadata"]["namespace"], unbound):
        text = f"pod {name}: volume claim {claim} is not bound: {' '.join(str(event.get('message')).split())}"
        is_normal = event.get("type") != "Warning"
        return PodProblem(text, hint, math.inf if event["reason"] == PROVISIONING else limit_s, is_normal=is_normal)
    if not scheduled:  # the scheduler sets no condition while it waits for a volume
        return None
    if UNBOUND_CLAIMS in str(scheduled.get("message")) and not unbound:  # a busy scheduler can miss the binding
        text = f"pod {name}: its volume claims are bound, but the scheduler can take about 5 minutes to try again"
        return PodProblem(text, hint)
    text = f"pod {name}: can't be scheduled: {scheduled.get('message') or 'no reason yet'}"
    return PodProblem(text, hint, limit_s, is_normal=is_scaling)


def _list_unbound_claims(kube: Kube, pod: Manifest) -> list[str]:
    """Return the names of the pod's claims that have no volume yet, including claims that don't exist."""
    names = get_claim_names(pod)
    claims = kube.list("PersistentVolumeClaim", pod["metadata"]["namespace"]) if names else ()
    bound = {claim["metadata"]["name"] for claim in claims if (claim.get("status") or {}).get("phase") == "Bound"}
    return [name for name in names if name not in bound]


def _find_provisioner_events(kube: Kube, namespace: str, claims: Sequence[str]) -> Iterator[tuple[str, Manifest]]:
    """Yield each claim that has events from provisioning, with the latest failure or else the latest other event."""
    for name in claims:
        reasons = [event for event in read_events(kube, namespace, name) if "Provision" in str(event.get("reason"))]
        if reasons:
            # Kubernetes repeats that it waits for the provisioner, also after the provisioner has failed.
            failures = [event for event in reasons if event.get("type") == "Warning"]
            yield name, (failures or [event for event in reasons if event["reason"] == PROVISIONING] or reasons)[-1]


def _check_start(name: str, events: Sequence[Manifest], hint: str, rules: PodRules) -> PodProblem | None:
    """Return the latest event if it is a warning, such as a failed mount, or if a node is pulling an image."""
    latest = events[-1] if events else {}
    if latest.get("reason") == "Failed":  # a busy kubelet reports a failed pull in the pod's status seconds later
        latest = _find_failed_pull(events) or latest
    if latest.get("type") == "Warning" or latest.get("reason") == "Pulling":
        message = " ".join(str(latest.get("message")).split())
        is_slow = latest.get("type") != "Warning" or bool(SLOW_START.search(message))
        return PodProblem(f"pod {name}: {message}", hint, is_normal=is_slow or rules.is_expected(name, latest))
    return None


REFUSED = "FailedCreate"
RETRY_ANNOTATION = "meshkit.dev/retried-at"
WORKLOADS = {"StatefulSet": "StatefulSet", "ReplicaSet": "Deployment", "Job": "Job"}
"""Kinds of workloads, by the kind of the object that creates their pods."""

ADMISSION_ANSWERS = (
    (("exceeded quota", "failed quota"), "raise the quota, or request less: {kubectl} describe resourcequota"),
    (
        ("usage per Container", "usage per Pod", "ratio per Container", "ratio per Pod"),
        "change the LimitRange, or the pods' resources: {kubectl} describe limitrange",
    ),
    (
        ("usage per PersistentVolumeClaim",),
        "change the LimitRange, or the volume's size: {kubectl} describe limitrange",
    ),
    (("violates PodSecurity",), "change the Pod Security label: {kubectl} get namespace {namespace} --show-labels"),
    (
        ("denied the request", "denied request"),
        "change the Helm values, or exempt namespace {namespace} from the policy",
    ),
)
"""Parts of error messages from API servers, with hints. An immediate retry would fail too."""


def _find_refused_workloads(kube: Kube, cluster: Cluster, selector: str) -> Iterator[tuple[Ref, PodProblem]]:
    """Yield the workloads that match a label selector and can't create a pod, with the reason."""
    namespace = cluster.namespace
    creators = {event["involvedObject"]["kind"] for event in kube.list("Event", namespace, fields=f"reason={REFUSED}")}
    for kind in (kind for creator, kind in WORKLOADS.items() if creator in creators):
        for workload in kube.list(kind, namespace, selector=selector):
            ref = Ref(kind, workload["metadata"]["name"], namespace)
            if answer := _find_refusal(kube, ref, workload):
                yield ref, _create_refusal_problem(kube, cluster, ref, " ".join(answer.split()))


def _retry_workload(kube: Kube, workload: Ref, now: datetime) -> None:
    """Change an annotation of a workload, so that its controller tries to create the pods immediately.

    Controllers double their pause after each failure, up to 1,000 s. So the user may have fixed the cause long ago.
    """
    with suppress(ForbiddenError, NotFoundError):
        kube.patch(workload, {"metadata": {"annotations": {RETRY_ANNOTATION: now.isoformat()}}})


def _find_refusal(kube: Kube, ref: Ref, workload: Manifest) -> str:
    """Return why the API server refused a pod that the workload still lacks, or an empty string."""
    status = workload.get("status") or {}
    if ref.kind == "Deployment":
        failure = get_condition(workload, "ReplicaFailure")
        return str(failure.get("message")) if failure.get("reason") == REFUSED else ""
    if ref.kind == "Job":
        lacks_pod = not (status.get("active") or has_condition(workload, "Complete") or status.get("failed"))
    else:
        lacks_pod = status.get("replicas", 0) < workload["spec"]["replicas"]
    events = read_events(kube, ref.namespace, ref.name) if lacks_pod else ()
    uid = workload["metadata"]["uid"]
    refusals = [
        event for event in events if (event.get("reason"), event["involvedObject"].get("uid")) == (REFUSED, uid)
    ]
    return str(refusals[-1]["message"]) if refusals else ""


def find_admission_hint(answer: str, cluster: Cluster) -> str:
    """Return the hint for an API server's error that comes from a quota or a policy, or an empty string."""
    advice = next((advice for parts, advice in ADMISSION_ANSWERS if any(part in answer for part in parts)), "")
    general = advice.format(kubectl=kubectl(cluster.context, cluster.namespace), namespace=cluster.namespace)
    return find_refusal_hint(answer, cluster.namespace) or general


def _create_refusal_problem(kube: Kube, cluster: Cluster, ref: Ref, answer: str) -> PodProblem:
    text = f"{ref} can't create pods: {answer.partition('is forbidden: ')[2] or answer}"
    if hint := find_refusal_hint(answer, ref.namespace):
        return PodProblem(text, hint, FINAL_S)
    if hint := find_admission_hint(answer, cluster):
        is_final = not any(is_ending(pod) for pod in kube.list("Pod", ref.namespace))
        return PodProblem(text, hint, FINAL_S if is_final else PENDING_S)
    command = kubectl(cluster.context, ref.namespace)
    return PodProblem(text, f"look for the cause: {command} describe {ref.kind.lower()} {ref.name}", PENDING_S)


def is_ending(pod: Manifest) -> bool:
    """Return whether a pod counts toward a quota now, but will end soon."""
    is_job = "job-name" in (pod["metadata"].get("labels") or {})
    has_ended = (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
    return not has_ended and (is_job or "deletionTimestamp" in pod["metadata"])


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
        for workload, problem in _find_refused_workloads(self._kube, self._cluster, self._selector):
            key = (str(workload), problem.limit_s)
            if key not in self._since:
                _retry_workload(self._kube, workload, self._clock.now())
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
