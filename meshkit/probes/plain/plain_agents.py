"""Start agents in clusters without a mesh, and wait until their pods run.

``TemporaryAgents`` last for one command. Each is a Job that owns all other objects of the run. meshkit keeps extending
the Job's deadline. If meshkit is killed, the deadline passes and Kubernetes deletes everything, even if the pod never
started. The agents of schedules and of nodes share the check of permissions and the wait.
"""

from __future__ import annotations

import re
import secrets
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Self

from meshkit.base.errors import ForbiddenError, NotFoundError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, is_ready, kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Permission, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.pod_problems import PodError, PodRules
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.pod import agent_responder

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


DEADLINE_S = 60
RENEW_S = 10.0
PERMISSIONS = (
    *((verb, "jobs", "batch") for verb in ("create", "patch", "delete")),
    ("create", "configmaps", ""),
    ("list", "pods", ""),
    *EXEC,
)
RESOURCES = {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}}
"""Quotas can require all four values."""


class TemporaryAgents:
    """A context manager that deletes the agents that ``start`` created. ``net_raw`` lets them send raw packets."""

    def __init__(self, session: AnySession, image: str, *, net_raw: bool) -> None:
        self._session = session
        self._image = image or DEFAULT_IMAGE
        self._net_raw = net_raw
        self._name = f"meshkit-probe-{secrets.token_hex(4)}"
        self._labels = {"app": "meshkit-probe", "meshkit.dev/run": self._name}
        self._jobs: dict[str, Ref] = {}
        self._began = time.monotonic()
        self._ended = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self._renew, name="deadlines", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        calls = {name: partial(self._session.kube[name].delete, job) for name, job in self._jobs.items()}
        for name, error in call_all(calls, RENEW_S)[1].items():
            text = f"can't delete Job {self._name}: {error.text}. Kubernetes deletes it after {DEADLINE_S} s"
            self._session.observe(Note(text, name))

    def start(self, cluster: Cluster) -> Agent:
        """Create a cluster's agent, and wait until it runs."""
        require_permissions(self._session, cluster, PERMISSIONS, "edit")
        job, _ = self._create_owners(cluster)
        try:
            return wait_for_agent(self._session, cluster, job, self._labels)
        except PodError as error:
            if self._name in error.hint:  # only the events will still exist
                error.hint = f"look for the cause: {kubectl(cluster.context, cluster.namespace)} get events"
            raise

    def _create_owners(self, cluster: Cluster) -> tuple[Manifest, Manifest]:
        """Create the Job and the ConfigMap with the program. Return the Job, and the ConfigMap's identity."""
        kube = self._session.kube[cluster.name]
        self._jobs[cluster.name] = Ref("Job", self._name, cluster.namespace)
        try:
            job = kube.create(self._create_job(cluster))
        except NotFoundError as error:
            hint = "choose a namespace that exists in all clusters: --namespace NAMESPACE"
            raise UsageError(f"namespace {cluster.namespace} does not exist", hint, scope=cluster.name) from error
        metadata = create_metadata(self._name, job, self._labels | MANAGED)
        kind = {"apiVersion": "v1", "kind": "ConfigMap"}
        created = kube.create({**kind, "metadata": metadata, "binaryData": AGENT.binary_data, "immutable": True})
        return job, kind | {"metadata": created["metadata"]}

    def _get_deadline_s(self) -> int:
        return round(time.monotonic() - self._began) + DEADLINE_S

    def _renew(self) -> None:
        """Extend all deadlines until the run ends. If an agent expires nevertheless, the run reports it as missing."""
        while not self._ended.wait(RENEW_S):
            jobs = self._jobs.copy()
            body = {"spec": {"activeDeadlineSeconds": self._get_deadline_s()}}
            call_all({name: partial(self._session.kube[name].patch, job, body) for name, job in jobs.items()}, RENEW_S)

    def _create_job(self, cluster: Cluster) -> Manifest:
        user = self._choose_user(cluster)
        container = pod_specs.create_container(
            AGENT_CONTAINER,
            image=self._image,
            command=AGENT.create_command("respond", "--name", cluster.name),
            user=user,
            resources=RESOURCES,
            readinessProbe={"tcpSocket": {"port": agent_responder.PORT}, "periodSeconds": 1},
            volumeMounts=[AGENT.create_mount()],
        )
        ping = {"name": "net.ipv4.ping_group_range", "value": f"{user.gid} {user.gid}"}
        template = pod_specs.create_template(
            [container],
            user=user,
            labels=self._labels | MANAGED,
            security={"sysctls": [ping]} if user == pod_specs.DEFAULT_USER else {},
            restartPolicy="OnFailure",  # keeps the pod of a container that crashes, and so its log
            terminationGracePeriodSeconds=1,
            volumes=[AGENT.create_volume(self._name)],
        )
        deadline_s = self._get_deadline_s()
        namespace = cluster.namespace
        return pod_specs.create_job(
            self._name, template, namespace=namespace, deadline_s=deadline_s, labels=self._labels
        )

    def _choose_user(self, cluster: Cluster) -> pod_specs.User:
        if self._net_raw:
            return pod_specs.ROOT
        is_openshift = "security.openshift.io" in self._session.kube[cluster.name].api_groups()
        return pod_specs.ASSIGNED_USER if is_openshift else pod_specs.DEFAULT_USER
