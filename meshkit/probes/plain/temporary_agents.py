"""Run an agent in each cluster for the duration of one command.

Each agent is a Job that owns all other objects of the run. meshkit keeps extending the Job's deadline. If meshkit is
killed, the deadline passes and Kubernetes deletes everything, even if the pod never started.
"""

from __future__ import annotations

import secrets
import threading
import time
from functools import partial
from typing import Self

from meshkit.base.errors import NotFoundError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.pod_problems import PodError
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.plain import agents
from meshkit.probes.plain.agents import Agent
from meshkit.probes.pod import responder

DEADLINE_S = 60
RENEW_S = 10.0
PERMISSIONS = (
    *((verb, "jobs", "batch") for verb in ("create", "patch", "delete")),
    ("create", "configmaps", ""),
    ("list", "pods", ""),
    *agents.EXEC,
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
        agents.require_permissions(self._session, cluster, PERMISSIONS, "edit")
        job, _ = self._create_owners(cluster)
        try:
            return agents.wait_for_agent(self._session, cluster, job, self._labels)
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
        metadata = agents.create_metadata(self._name, job, self._labels | MANAGED)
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
            readinessProbe={"tcpSocket": {"port": responder.PORT}, "periodSeconds": 1},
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
