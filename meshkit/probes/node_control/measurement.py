"""Give each temporary agent its probes, and fetch its results at the end.

Each node needs two short port forwards, of which at most ``MAX_CALLS`` are open at a time. So neither meshkit nor the
API servers hold a connection for each node.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus

from meshkit.base.errors import DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Progress
from meshkit.base.protocols import http1_parser
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.session import AnySession
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.node_control.selection import Nodes
from meshkit.probes.nodes import planning
from meshkit.probes.nodes.inventory import SILENT, Node
from meshkit.probes.nodes.planning import NodePlan
from meshkit.probes.nodes.results import NodeResults
from meshkit.probes.pod.node_protocol import CONTROL_PORT
from meshkit.probes.probe import Probe
from meshkit.probes.specs.request import Pace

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
        return planning.get_duration_s(wanted_s, timing.interval_s, self.senders)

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
