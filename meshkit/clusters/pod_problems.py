"""Find out why a pod doesn't start: its image, a container, its node or its volumes."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.kubernetes import get_claim_names, get_condition, is_ready, kubectl
from meshkit.base.redaction.messages import shorten
from meshkit.clusters.backends.base.kube import Kube, Manifest
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.lost_pods import get_lost_node, is_needed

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

FINAL_ANSWERS = (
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
        return {k: hint.format(secrets=self.pull_secrets, registry=self.other_registry) for k, hint in FINAL_ANSWERS}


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
