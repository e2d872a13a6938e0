"""Find workloads whose pods the API server refuses, because of a quota, Pod Security or a webhook.

Such pods never exist, so only their controller reports the reason.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime

from meshkit.base.errors import ForbiddenError, NotFoundError
from meshkit.base.kubernetes import get_condition, has_condition, kubectl
from meshkit.base.platforms.catalog import find_refusal_hint
from meshkit.clusters.backends.base.kube import Kube, Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import FINAL_S, PENDING_S, PodProblem, read_events

REFUSED = "FailedCreate"
RETRY_ANNOTATION = "meshkit.dev/retried-at"
WORKLOADS = {"StatefulSet": "StatefulSet", "ReplicaSet": "Deployment", "Job": "Job"}
"""Kinds of workloads, by the kind of the object that creates their pods."""

FINAL_ANSWERS = (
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


def find_problems(kube: Kube, cluster: Cluster, selector: str) -> Iterator[tuple[Ref, PodProblem]]:
    """Yield the workloads that match a label selector and can't create a pod, with the reason."""
    namespace = cluster.namespace
    creators = {event["involvedObject"]["kind"] for event in kube.list("Event", namespace, fields=f"reason={REFUSED}")}
    for kind in (kind for creator, kind in WORKLOADS.items() if creator in creators):
        for workload in kube.list(kind, namespace, selector=selector):
            ref = Ref(kind, workload["metadata"]["name"], namespace)
            if answer := _find_answer(kube, ref, workload):
                yield ref, _create_problem(kube, cluster, ref, " ".join(answer.split()))


def retry(kube: Kube, workload: Ref, now: datetime) -> None:
    """Change an annotation of a workload, so that its controller tries to create the pods immediately.

    Controllers double their pause after each failure, up to 1,000 s. So the user may have fixed the cause long ago.
    """
    with suppress(ForbiddenError, NotFoundError):
        kube.patch(workload, {"metadata": {"annotations": {RETRY_ANNOTATION: now.isoformat()}}})


def _find_answer(kube: Kube, ref: Ref, workload: Manifest) -> str:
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


def find_hint(answer: str, cluster: Cluster) -> str:
    """Return the hint for an API server's error that comes from a quota or a policy, or an empty string."""
    advice = next((advice for parts, advice in FINAL_ANSWERS if any(part in answer for part in parts)), "")
    general = advice.format(kubectl=kubectl(cluster.context, cluster.namespace), namespace=cluster.namespace)
    return find_refusal_hint(answer, cluster.namespace) or general


def _create_problem(kube: Kube, cluster: Cluster, ref: Ref, answer: str) -> PodProblem:
    text = f"{ref} can't create pods: {answer.partition('is forbidden: ')[2] or answer}"
    if hint := find_refusal_hint(answer, ref.namespace):
        return PodProblem(text, hint, FINAL_S)
    if hint := find_hint(answer, cluster):
        is_final = not any(is_ending(pod) for pod in kube.list("Pod", ref.namespace))
        return PodProblem(text, hint, FINAL_S if is_final else PENDING_S)
    command = kubectl(cluster.context, ref.namespace)
    return PodProblem(text, f"look for the cause: {command} describe {ref.kind.lower()} {ref.name}", PENDING_S)


def is_ending(pod: Manifest) -> bool:
    """Return whether a pod counts toward a quota now, but will end soon."""
    is_job = "job-name" in (pod["metadata"].get("labels") or {})
    has_ended = (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
    return not has_ended and (is_job or "deletionTimestamp" in pod["metadata"])
