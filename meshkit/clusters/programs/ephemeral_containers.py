"""Add an ephemeral container to a running pod, and find out why a container doesn't start.

Kubernetes can't remove ephemeral containers from a pod, so commands reuse a container until it exits.
https://kubernetes.io/docs/concepts/workloads/pods/ephemeral-containers/
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import get_name, get_value
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.pod_problems import PodProblem, PodRules

MAX_ATTEMPTS = 5


def add_ephemeral(kube: Kube, ref: Ref, create: Callable[[Manifest], Manifest], *, prefix: str) -> str:
    """Add the container that ``create`` returns for a pod, unless the pod has a reusable one. Return its name."""
    for _ in range(MAX_ATTEMPTS):
        pod = read_pod(kube, ref)
        new = create(pod)
        if name := find_reusable(pod, prefix=prefix, image=new["image"]):
            return name
        body = {
            "metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]},
            "spec": {"ephemeralContainers": [*list_ephemeral(pod), new]},
        }
        with suppress(ConflictError):  # the pod's status changed
            kube.patch(ref, body, subresource="ephemeralcontainers")
            return str(new["name"])
    raise MeshkitError(
        f"can't add a container to pod {ref.name}, because the pod changed during all {MAX_ATTEMPTS} attempts",
        hint="run the command again",
        scope=kube.context,
    )


def list_ephemeral(pod: Manifest, prefix: str = "") -> list[Manifest]:
    """Return a pod's ephemeral containers whose names start with a prefix, including those that have exited."""
    return [each for each in pod["spec"].get("ephemeralContainers") or () if each["name"].startswith(prefix)]


def find_reusable(pod: Manifest, *, prefix: str, image: str) -> str:
    """Return the name of an ephemeral container with this image that runs or is starting, or an empty string."""
    for each in list_ephemeral(pod, prefix):
        state = get_state(pod, each["name"])
        has_failed = "terminated" in state or get_value(state, "waiting.reason") in pod_problems.IMAGE_REASONS
        if each["image"] == image and not has_failed:
            return str(each["name"])
    return ""


def read_pod(kube: Kube, ref: Ref) -> Manifest:
    """Return a pod, or raise NotFoundError."""
    pod = kube.get(ref)
    if pod is None:
        raise NotFoundError(f"pod {ref.name} no longer exists", hint="run the command again", scope=kube.context)
    return pod


def get_state(pod: Manifest, name: str) -> Manifest:
    """Return the state of a container that never restarts. It is empty until the kubelet reports it."""
    status = pod.get("status") or {}
    for each in (*(status.get("ephemeralContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        if each["name"] == name:
            # The kubelet reports a failed start as waiting, with the end in lastState.
            return dict(each.get("lastState") or each.get("state") or {})
    return {}


def find_start_problem(kube: Kube, pod: Manifest, name: str, *, hint: str, rules: PodRules) -> PodProblem | None:
    """Return why a container that never restarts is not running, or None if nothing has failed."""
    state = get_state(pod, name)
    if "terminated" not in state and (message := _find_failed_pull(kube, pod, name)):
        state = {"waiting": {"reason": "ErrImagePull", "message": message}}
    return pod_problems.check_container(kube, pod, {"name": name, "state": state}, (), hint, rules=rules)


def _find_failed_pull(kube: Kube, pod: Manifest, name: str) -> str:
    """Return the message of a failed pull from the events, because the pod's status can be a minute behind."""
    with suppress(ForbiddenError):
        for each in pod_problems.read_events(kube, pod["metadata"]["namespace"], get_name(pod)):
            is_about_container = each["involvedObject"].get("fieldPath", "").endswith(f"{{{name}}}")
            if is_about_container and "Failed to pull" in each.get("message", ""):
                return str(each["message"])
    return ""
