"""Run an agent on each node for the duration of one command, and collect the results.

The pods name their nodes, so they bypass the scheduler, which would preempt other pods to make room. A Job without
pods of its own owns everything, so that Kubernetes cleans up after a kill, as for ``TemporaryAgents``.

An agent should run on every node, so it tolerates all taints. Policies such as those of AKS Automatic refuse that
wildcard. The agents then name each taint of the nodes that the policy lets them tolerate.

A ``Measurement`` gives each agent its probes, and fetches its results at the end. Each node needs two short port
forwards, of which at most ``MAX_CALLS`` are open at a time. So neither meshkit nor the API servers hold a connection
for each node.
"""

from __future__ import annotations

import json
import math
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Any

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.base.protocols import http1_parser
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.clusters.pod_problems import PodError, PodWatcher
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.node_control import node_selection
from meshkit.probes.node_control.node_selection import Nodes
from meshkit.probes.nodes import node_plans, node_results
from meshkit.probes.nodes.node_plans import NodePlan
from meshkit.probes.nodes.node_results import REFUSED, RESERVED, SILENT, STARTING, STOPPED, Node, NodeResults
from meshkit.probes.plain import plain_agents
from meshkit.probes.plain.plain_agents import Agent, TemporaryAgents
from meshkit.probes.pod import agent_responder
from meshkit.probes.pod.node_protocol import CONTROL_PORT
from meshkit.probes.probe import Probe
from meshkit.probes.specs.probe_request import Pace

WILDCARD: Sequence[Manifest] = ({"operator": "Exists"},)
TEST_POD = "mesh-probe-node-dry-run"


@dataclass(frozen=True)
class Tolerations:
    """The agents' tolerations, and the keys of the taints that they may not tolerate."""

    allowed: Sequence[Manifest] = WILDCARD
    reserved: Sequence[str] = ()


def choose_tolerations(session: AnySession, cluster: Cluster, template: Manifest) -> Tolerations:
    """Return the widest tolerations with which the cluster admits a pod of this template in a dry run."""
    kube = session.kube[cluster.name]
    is_admitted = partial(_is_admitted, kube, cluster.namespace, template)
    # If the pod is also refused without tolerations, they aren't the reason, and the real pods report it.
    if is_admitted(WILDCARD) or not is_admitted(()):
        return Tolerations()
    nodes = kube.list("Node", only=node_results.NODE_FIELDS)
    keys = sorted({key for node in nodes for key in node_results.list_taints(node)})
    wanted = [{"key": key, "operator": "Exists"} for key in keys]
    answers = call_each(lambda each: is_admitted([each]), wanted)
    reserved = [key for key, is_allowed in zip(keys, answers, strict=True) if not is_allowed]
    text = "the cluster refuses pods that tolerate all taints, so the agents tolerate only the nodes' current taints"
    exception = f", except {', '.join(reserved)}" if reserved else ""
    session.observe(Note(text + exception, cluster.name))
    return Tolerations(allowed=[each for each in wanted if each["key"] not in reserved], reserved=reserved)


def _is_admitted(kube: Kube, namespace: str, template: Manifest, tolerations: Sequence[Manifest]) -> bool:
    pod = pod_specs.create_pod(TEST_POD, template, namespace=namespace)
    # Many policies refuse pods without a controller.
    owner = {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": TEST_POD, "uid": str(uuid.uuid4())}
    pod["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    try:
        kube.validate(pod | {"spec": pod["spec"] | {"tolerations": list(tolerations)}})
    except (ForbiddenError, NotFoundError):
        return False
    return True


PERMISSIONS = (*plain_agents.PERMISSIONS, ("create", "pods", ""), *plain_agents.PORT_FORWARD)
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

    def start_all(self, nodes: node_selection.Nodes) -> tuple[dict[str, list[Node]], dict[str, MeshkitError]]:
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
                is_lost = now is not None and now.untested == node_results.NOT_READY
                found.append(replace(node, untested=node_results.NOT_READY if is_lost else STOPPED, detail=""))
            else:
                found.append(node)
        return found

    def _prepare(self, cluster: Cluster, nodes: Sequence[Node]) -> tuple[_Cluster, Manifest]:
        plain_agents.require_permissions(self._session, cluster, PERMISSIONS, "edit")
        template = self._create_template(cluster)
        chosen = choose_tolerations(self._session, cluster, template)
        template["spec"]["tolerations"] = list(chosen.allowed)
        if chosen.reserved:
            latest = node_selection.read_nodes(self._session, cluster, chosen.reserved)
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
            self._session.wait(plain_agents.TASK, cluster.name, pending, hint=hint)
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
        listed = node_results.add_agents(node_selection.read_nodes(self._session, cluster), pods)
        with_pod = {node_results.get_node_name(pod) for pod in pods}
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
            readinessProbe={"tcpSocket": {"port": agent_responder.PORT}, "periodSeconds": 1},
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


TASK = "probe"
REQUEST_S = 15.0
POLL_S = 1.0


@dataclass(frozen=True)
class Measurement:
    """A run on nodes with agents. ``templates`` has the probes of each cluster that sends some."""

    session: AnySession
    nodes: Nodes
    templates: Mapping[str, Sequence[Probe]]
    timing: Pace

    @property
    def senders(self) -> int:
        """The number of nodes that send probes."""
        return sum(not node.untested for name in self.templates for node in self.nodes[name])

    @property
    def duration_s(self) -> float:
        """The time for which each node sends probes."""
        timing = self.timing
        wanted_s = timing.for_s or (timing.count or 0) * timing.interval_s
        return node_plans.get_duration_s(wanted_s, timing.interval_s, self.senders)

    def run(self) -> list[NodeResults]:
        """Return the results of each cluster. A node whose agent doesn't respond is untested."""
        senders = self.senders
        duration_s = self.duration_s
        plans = {name: NodePlan(self.nodes[name], found, senders) for name, found in self.templates.items()}
        tested = [(name, node) for name in plans for node in self.nodes[name] if not node.untested]
        self.session.observe(Progress(TASK, "sending the probes to the agents"))
        starts = {(name, node): partial(self._start, name, node, plans[name], duration_s) for name, node in tested}
        started, errors = call_all(starts, REQUEST_S)
        self._wait(duration_s if started else 0.0)
        self.session.observe(Progress(TASK, "reading the results of the agents"))
        reads = {key: partial(self._read, *key) for key in started}
        summaries, late = call_all(reads, self.timing.longest_s + 2 * REQUEST_S)
        return [self._collect(name, summaries, errors | late) for name in plans]

    def _start(self, cluster: str, node: Node, plan: NodePlan, duration_s: float) -> None:
        probes = [probe.as_json() for probe in plan.list_probes(node.name)]
        body = json.dumps({"probes": probes, "for_s": duration_s, "may_repeat": self.timing.may_repeat})
        request = f"POST / HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        namespace = self.session.get_cluster(cluster).namespace
        reply = self.session.kube[cluster].loopback_send(node.pod, namespace, CONTROL_PORT, request, REQUEST_S)
        if http1_parser.parse_status(reply.data) != HTTPStatus.OK:
            raise UnreachableError("the agent did not accept the probes", scope=cluster)

    def _wait(self, duration_s: float) -> None:
        clock = self.session.clock
        end = clock.monotonic() + duration_s
        text = f"probing from {self.senders:,} {'node' if self.senders == 1 else 'nodes'}"
        while (left_s := end - clock.monotonic()) > 0:
            self.session.observe(Progress(TASK, text, share=1 - left_s / duration_s))
            clock.sleep(min(left_s, POLL_S))

    def _read(self, cluster: str, node: Node) -> list[Summary]:
        """Return a node's summaries as soon as its last probe has ended."""
        clock = self.session.clock
        namespace = self.session.get_cluster(cluster).namespace
        end = clock.monotonic() + self.timing.longest_s + REQUEST_S
        while clock.monotonic() < end:
            _, body = self.session.kube[cluster].pod_get(node.pod, namespace, CONTROL_PORT, "/results")
            try:
                answer = json.loads(body)
                summaries = [Summary.from_json(each) for each in answer.get("summaries", ())]
                is_done = answer["done"]
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                raise UnreachableError("can't parse the response of the agent", scope=cluster) from error
            if is_done and not summaries:
                raise UnreachableError("the agent has restarted", scope=cluster)
            if is_done:
                return summaries
            clock.sleep(POLL_S)
        raise DeadlineError("the probes did not end in time", scope=cluster)

    def _collect(
        self,
        cluster: str,
        summaries: Mapping[tuple[str, Node], Sequence[Summary]],
        errors: Mapping[tuple[str, Node], MeshkitError],
    ) -> NodeResults:
        nodes = self.nodes[cluster]
        marked = []
        for node in nodes:
            error = errors.get((cluster, node))
            marked.append(replace(node, untested=SILENT, detail=error.text) if error else node)
        found = [summary for node in nodes for summary in summaries.get((cluster, node), ())]
        expected = {template.series.destination: template.expect for template in self.templates[cluster]}
        return NodeResults(cluster, marked, found, expected)
