"""Check the permissions for agents, and wait until their pods run."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import is_ready
from meshkit.clusters.backends.client_protocols import Manifest, Permission
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import PodRules
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.session import AnySession

TASK = "agents"

# meshkit opens WebSockets, which the API server authorizes as get, and since Kubernetes 1.35 also as create.
EXEC = (("create", "pods/exec", ""), ("get", "pods/exec", ""))
PORT_FORWARD = (("create", "pods/portforward", ""), ("get", "pods/portforward", ""))


class AgentPodRules(PodRules):
    """Names the options of the probe commands in hints."""

    pull_secrets = "the service account's imagePullSecrets"

    def is_expected(self, _pod: str, event: Manifest, /) -> bool:
        """Return True while a temporary pod waits for its ConfigMap, which can't exist before the Job that owns it."""
        is_missing = re.search(r'configmap "meshkit-probe-\w+" not found', event.get("message", ""))
        return event.get("reason") == "FailedMount" and bool(is_missing)

    def get_registry_hints(self) -> dict[tuple[str, ...], str]:
        """Return the usual hints, each with the option that selects another image."""
        other = "To use any other image with Python 3.11 or later, add --image IMAGE"
        hints = super().get_registry_hints() | {("dial tcp",): "let the nodes connect to the registry"}
        return {parts: f"{hint}. {other}" for parts, hint in hints.items()}


@dataclass(frozen=True)
class Agent:
    """A running agent. ``owner`` is the Job or Deployment of its pod, and ``labels`` select the pod."""

    pod: str
    address: str
    owner: Manifest
    labels: Mapping[str, str]


def require_permissions(session: AnySession, cluster: Cluster, needed: Sequence[Sequence[str]], role: str) -> None:
    """Raise ForbiddenError unless the user has these permissions, each a verb, a resource and an API group."""
    kube = session.kube[cluster.name]
    namespace = cluster.namespace
    lacking = [f"{verb} {what}" for verb, what, api in needed if not kube.can(Permission(verb, what, api, namespace))]
    if lacking:
        raise ForbiddenError(
            f"no permission to {', '.join(lacking)} in namespace {namespace}",
            hint=f"choose a namespace in which you have the role {role}: --namespace NAMESPACE",
            scope=cluster.name,
        )


def wait_for_agent(session: AnySession, cluster: Cluster, owner: Manifest, labels: Mapping[str, str]) -> Agent:
    """Return the agent with these labels when its pod is ready. Raise PodError if the pod can't start."""
    selector = ",".join(f"{name}={value}" for name, value in labels.items())
    ready: list[Manifest] = []

    def pending() -> str:
        pods = session.kube[cluster.name].list("Pod", cluster.namespace, selector=selector)
        ready.extend(pod for pod in pods if is_ready(pod) and not pod["metadata"].get("deletionTimestamp"))
        return "" if ready else "probe agent not ready yet"

    session.wait(TASK, cluster.name, pending, pods={cluster.name: selector})
    return Agent(ready[0]["metadata"]["name"], ready[0]["status"]["podIP"], owner, labels)


def create_metadata(name: str, owner: Manifest, labels: Mapping[str, str]) -> Manifest:
    """Return the metadata of an object that Kubernetes deletes together with ``owner``."""
    return {
        "name": name,
        "namespace": owner["metadata"]["namespace"],
        "labels": dict(labels),
        "ownerReferences": [pod_specs.create_owner_reference(owner)],
    }
