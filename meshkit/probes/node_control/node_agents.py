"""Run an agent on each node for the duration of one command.

The pods name their nodes, so they bypass the scheduler, which would preempt other pods to make room. A Job without pods
of its own owns everything, so that Kubernetes cleans up after a kill, as for ``TemporaryAgents``.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.pod_problems import PodError, PodWatcher
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.node_control import selection, tolerations
from meshkit.probes.nodes import inventory
from meshkit.probes.nodes.inventory import REFUSED, RESERVED, STARTING, STOPPED, Node
from meshkit.probes.plain import agents, temporary_agents
from meshkit.probes.plain.agents import Agent
from meshkit.probes.plain.temporary_agents import TemporaryAgents
from meshkit.probes.pod import responder

PERMISSIONS = (*temporary_agents.PERMISSIONS, ("create", "pods", ""), *agents.PORT_FORWARD)
RESOURCES = {"requests": {"cpu": "0", "memory": "32Mi"}, "limits": {"cpu": "500m", "memory": "128Mi"}}
"""Without a CPU request, the agent also fits on nodes whose CPUs are all reserved."""

NUMBER_LABEL = "meshkit.dev/agent"
POD_FIELDS = ("metadata.name", "metadata.deletionTimestamp", "spec.nodeName", "status")

STRAGGLER_S = 60.0
"""Seconds to wait for the last agents after the latest one has started. A lost node is not ready after 50 s."""

LISTED_PER_S = 100.0
"""Pods that a wait reads per second, on average."""


@dataclass
class _Cluster:
    """The objects of a cluster's agents. ``numbers`` has the number of each node's pod."""

    nodes: Sequence[Node]
    job: Manifest
    config_map: Manifest
    numbers: dict[str, int] = field(default_factory=dict)


class NodeAgents(TemporaryAgents):
    """A context manager that deletes its agents. ``values`` has the Helm values for the image, by cluster."""

    def __init__(self, session: AnySession, image: str, values: Mapping[str, Mapping[str, Any]]) -> None:
        super().__init__(session, image, net_raw=False)
        self._values = values
        self._clusters: dict[str, _Cluster] = {}

    def start_all(self, nodes: selection.Nodes) -> tuple[dict[str, list[Node]], dict[str, MeshkitError]]:
        """Start agents on these nodes. Return the nodes with their agents, and the errors of whole clusters."""
        session = self._session
        owners, errors = session.try_each(lambda c: self._prepare(c, nodes[c.name]), map(session.get_cluster, nodes))
        calls = {
            (name, node): partial(session.kube[name].create, self._create_pod(owner, template, node))
            for name, (owner, template) in owners.items()
            for node in owner.numbers
        }
        _, refusals = call_all(calls, cancel=session.clock.cancel)
        for (name, node), error in refusals.items():
            owner = self._clusters[name]
            del owner.numbers[node]
            owner.nodes = [
                replace(n, untested=REFUSED, detail=error.text) if n.name == node else n for n in owner.nodes
            ]
            if not owner.numbers:
                errors[name] = error
        started, late = session.try_each(self._wait, [session.get_cluster(n) for n in owners if n not in errors])
        return started, errors | late

    def get_agent(self, cluster: str, node: Node) -> Agent:
        """Return a node's agent. Its labels select all agents of the cluster."""
        return Agent(node.pod, node.address, self._clusters[cluster].job, self._labels)

    def mark_stopped(self, cluster: Cluster, nodes: Sequence[Node]) -> list[Node]:
        """Return the nodes after a run. A node whose agent has disappeared is untested, and not a fault."""
        latest = {node.name: node for node in self._read(cluster)}
        found = []
        for node in nodes:
            now = latest.get(node.name)
            if node.is_peer and (now is None or now.untested or now.address != node.address):
                is_lost = now is not None and now.untested == inventory.NOT_READY
                found.append(replace(node, untested=inventory.NOT_READY if is_lost else STOPPED, detail=""))
            else:
                found.append(node)
        return found

    def _prepare(self, cluster: Cluster, nodes: Sequence[Node]) -> tuple[_Cluster, Manifest]:
        agents.require_permissions(self._session, cluster, PERMISSIONS, "edit")
        template = self._create_template(cluster)
        chosen = tolerations.choose(self._session, cluster, template)
        template["spec"]["tolerations"] = list(chosen.allowed)
        if chosen.reserved:
            latest = selection.read_nodes(self._session, cluster, chosen.reserved)
            reserved = {node.name: node for node in latest if node.untested == RESERVED}
            nodes = [reserved.get(node.name, node) for node in nodes]
        job, config_map = self._create_owners(cluster)
        numbers = {node.name: number for number, node in enumerate(nodes) if not node.untested}
        self._clusters[cluster.name] = _Cluster(nodes, job, config_map, numbers)
        return self._clusters[cluster.name], template

    def _wait(self, cluster: Cluster) -> list[Node]:
        """Wait until each agent runs or can't run, or until only stragglers are left."""
        clock = self._session.clock
        nodes: list[Node] = []
        watchers: dict[str, PodWatcher] = {}
        read_at = changed_at = -math.inf
        running = 0

        def pending() -> str:
            nonlocal nodes, read_at, changed_at, running
            if clock.monotonic() - read_at >= len(nodes) / LISTED_PER_S:
                nodes = self._read(cluster)
                read_at = clock.monotonic()
            starting = [node for node in nodes if node.untested == STARTING]
            if (number := sum(not node.untested for node in nodes)) > running:
                running = number
                changed_at = clock.monotonic()
            if not starting or (running and clock.monotonic() - changed_at > STRAGGLER_S):
                return ""
            problem = "" if running else self._find_common_problem(cluster, starting, watchers)
            return problem or f"{running} of {running + len(starting)} node agents ready"

        hint = f"look for the cause: {kubectl(cluster.context, cluster.namespace)} get events"
        try:
            self._session.wait(agents.TASK, cluster.name, pending, hint=hint)
        except PodError as error:
            error.hint = hint if self._name in error.hint else error.hint  # only the events will still exist
            raise
        return nodes

    def _find_common_problem(self, cluster: Cluster, starting: Sequence[Node], known: dict[str, PodWatcher]) -> str:
        """Watch one pod if all have a problem, such as a wrong image. Raise PodError if waiting can't help."""
        if any(node.detail in ("", "ContainerCreating") for node in starting):
            return ""
        session = self._session
        number = self._clusters[cluster.name].numbers[starting[0].name]
        selector = f"{self._selector},{NUMBER_LABEL}={number}"
        kube = session.kube[cluster.name]
        watcher = PodWatcher(kube, cluster, selector, session.clock, session.observe, rules=session.pod_rules)
        return known.setdefault(selector, watcher).find_problem()

    @property
    def _selector(self) -> str:
        return ",".join(f"{name}={value}" for name, value in self._labels.items())

    def _read(self, cluster: Cluster) -> list[Node]:
        """Return the current state of the nodes that got a pod, and the other nodes unchanged."""
        owner = self._clusters[cluster.name]
        pods = self._session.kube[cluster.name].list("Pod", cluster.namespace, selector=self._selector, only=POD_FIELDS)
        listed = inventory.add_agents(selection.read_nodes(self._session, cluster), pods)
        with_pod = {inventory.get_node_name(pod) for pod in pods}
        current = {node.name: node for node in listed if node.name in with_pod}
        return [
            current.get(node.name, replace(node, untested=STOPPED)) if node.name in owner.numbers else node
            for node in owner.nodes
        ]

    def _create_job(self, cluster: Cluster) -> Manifest:
        template = self._create_template(cluster)
        deadline_s = self._get_deadline_s()
        namespace = cluster.namespace
        job = pod_specs.create_job(
            self._name, template, namespace=namespace, deadline_s=deadline_s, labels=self._labels
        )
        job["spec"]["parallelism"] = 0
        return job

    def _create_template(self, cluster: Cluster) -> Manifest:
        values = self._values.get(cluster.name, {})
        user = self._choose_user(cluster)
        container = pod_specs.create_container(
            AGENT_CONTAINER,
            image=values.get("imagePython", self._image),
            command=AGENT.create_command("node", "--name", cluster.name),
            imagePullPolicy=values.get("imagePullPolicy", "IfNotPresent"),
            resources=RESOURCES,
            readinessProbe={"tcpSocket": {"port": responder.PORT}, "periodSeconds": 1},
            volumeMounts=[AGENT.create_mount()],
        )
        ping = {"name": "net.ipv4.ping_group_range", "value": f"{user.gid} {user.gid}"}
        return pod_specs.create_template(
            [container],
            user=user,
            labels=self._labels | MANAGED,
            security={"sysctls": [ping]} if user == pod_specs.DEFAULT_USER else {},
            imagePullSecrets=list(values.get("imagePullSecrets", ())),
            restartPolicy="OnFailure",
            terminationGracePeriodSeconds=0,  # otherwise, the pod of a lost node stays until the node returns
            volumes=[AGENT.create_volume(self._name)],
        )

    def _create_pod(self, owner: _Cluster, template: Manifest, node: str) -> Manifest:
        number = owner.numbers[node]
        pod = pod_specs.create_pod(f"{self._name}-{number}", template, namespace=owner.job["metadata"]["namespace"])
        # kubectl drain refuses pods without a controller, and the Job's controller would disown them.
        controller = pod_specs.create_owner_reference(owner.config_map) | {"controller": True}
        labels = pod["metadata"]["labels"] | {NUMBER_LABEL: str(number)}
        metadata = pod["metadata"] | {"labels": labels, "ownerReferences": [controller]}
        return pod | {"metadata": metadata, "spec": pod["spec"] | {"nodeName": node}}
