"""Collect the evidence of a path, once or until the path breaks."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.plain import request_headers
from meshkit.diagnosis.trace.plain.collect import (
    cluster_objects,
    dns_readings,
    experiments,
    first_request,
    other_sources,
    path_history,
    plain_follow_ups,
    pod_inspection,
    proxy_log,
    service_backends,
    source_access,
)
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.collect.path_survey import Survey
from meshkit.diagnosis.trace.plain.collect.path_watch import Watch, find_ended
from meshkit.diagnosis.trace.plain.collect.pod_inspection import Inspector
from meshkit.diagnosis.trace.plain.collect.source_access import TASK, Access, Agent, open_access
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, TraceOptions, encode_path
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, Attempt, Lookup

# The kubelet lists containers once a second, so the status of a pod shows an exit after a delay.
EXIT_POLLS = 6
EXIT_PAUSE_S = 0.5


@dataclass
class Tracer:
    """One trace. The session's clusters are named after their contexts, and the source's cluster is the first."""

    session: AnySession
    title: str
    source: ObjectName
    destination: Target | ObjectName
    options: TraceOptions
    confirm: Callable[[str], None]

    def run(self) -> Diagnosis:
        """Check the arguments against the clusters, enter the source's network, and diagnose the path."""
        if isinstance(self.destination, Target):
            request_headers.check_scheme(self.destination, self.options.headers)
        clock = self.session.clock
        kube = self.session.kube[self.source.cluster]
        began = clock.monotonic()
        pod = source_access.find_pod(kube, self.source, self.options.image)
        self._find_target(self._open_clusters({}))
        with open_access(self.session, kube, pod, self.options, self.confirm) as access, explain_loss(kube, pod):
            evidence = self._collect(pod, access)
            if self.options.watch_s and access.agent:
                evidence = Watch(self.session, access.agent, evidence).run(partial(self._collect, pod, access))
        self.session.observe(Progress(TASK, "", kube.context))
        return replace(diagnose(evidence), took_s=clock.monotonic() - began)

    def _open_clusters(self, unavailable: dict[str, str]) -> list[Objects]:
        return [Objects(self.session.kube[each.name], each.namespace, unavailable) for each in self.session.clusters]

    def _find_target(self, clusters: list[Objects]) -> tuple[Backend | None, Target]:
        if isinstance(name := self.destination, Target):
            return None, name
        objects = next(each for each in clusters if each.context == name.cluster)
        backend, target = service_backends.read_named(objects, name, is_local=objects is clusters[0])
        return backend, replace(target, path=encode_path(self.options.path))

    def _collect(
        self, pod: Manifest, access: Access, earlier: PlainEvidence | None = None, seen: Sequence[Attempt | Lookup] = ()
    ) -> PlainEvidence:
        """Collect all evidence. A watch passes its last evidence, and failures that may not happen again."""
        unavailable = dict(access.untested)
        agent = access.agent
        clusters = self._open_clusters(unavailable)
        named, target = self._find_target(clusters)
        self.session.observe(Progress(TASK, f"testing the path to {self.destination}", self.source.cluster))
        replica_set = None
        if target.mongo and agent:
            replica_set = first_request.discover_members(agent, target, target.mongo, self.options.timeout_s)
            if seen and earlier and earlier.replica_set:
                replica_set.traced = earlier.replica_set.traced
            target = first_request.choose_member(target, replica_set)

        def create(wanted: Target) -> PlainEvidence:
            created = PlainEvidence(self.title, self.source.cluster, pod, wanted, options=self.options, via=access.via)
            created.start_s = access.start_s
            created.unavailable = unavailable
            created.first = Leg(named if wanted.port == target.port else None)
            created.replica_set = replica_set
            created.headers = request_headers.choose_for(wanted, target, self.options.headers)
            if earlier:
                _carry_over(earlier, seen, created)
            return created

        evidence = create(target)
        if agent and target.host and experiments.try_proxy(evidence, clusters[0], agent):
            path_history.add_history(evidence, clusters, self.session.clock.now())
            return evidence
        _begin(evidence, clusters, agent)
        if agent and not evidence.proxied:
            evidence = first_request.follow_redirects(evidence, lambda wanted: _begin(create(wanted), clusters, agent))
            first_request.check_redirect_host(evidence, agent)
        return self._examine(evidence, clusters, agent, named)

    def _examine(
        self, evidence: PlainEvidence, clusters: list[Objects], agent: Agent | None, named: Backend | None
    ) -> PlainEvidence:
        """Add all evidence that follows the first request. ``named`` is the Service that the user named."""
        if agent:
            experiments.measure(evidence, agent, Inspector(self.session, evidence, self.confirm))
        if not evidence.reaches_destination or (named and evidence.is_remote and not named.is_external):
            Survey(evidence, clusters, agent).read_surroundings()
        if evidence.failures:
            self.read_ended(evidence)
        evidence = experiments.find_denied_proxy(evidence, clusters) or evidence
        path_history.add_history(evidence, clusters, self.session.clock.now())
        if agent:
            dns_readings.compare_forwarders(evidence, clusters[0], agent)
            pod_inspection.measure_throttling(self.session, evidence, agent)
            proxy_log.read_recent_errors(evidence, clusters, self.session.clock.now())
            proxy_log.compare_idle_limits(evidence, clusters, agent)
        self._look_around(evidence, clusters, agent)
        return evidence

    def _look_around(self, evidence: PlainEvidence, clusters: list[Objects], agent: Agent | None) -> None:
        """After a failure, compare with other DNS servers and sources, and read logs and recent changes."""
        found = diagnose(evidence)
        if not found.first_broken:
            return
        evidence.workload = cluster_objects.find_workload(clusters[0], evidence.pod)
        if (backend := evidence.backend) and backend.pods:
            pod = (evidence.throttling.endpoint.pod if evidence.throttling else None) or backend.pods[0]
            evidence.server_workload = cluster_objects.find_workload(get_cluster(clusters, backend.context), pod)
        is_explained = found.cause and found.cause.severity == "error"
        if agent and not is_explained:
            dns_readings.compare_name_servers(evidence, clusters[0], agent)
            if not found.cause or found.cause.code in other_sources.UNSPECIFIC:
                other_sources.try_unused_port(evidence, agent)
                other_sources.compare(self.session, evidence, clusters, self.confirm)
        if evidence.failures or not evidence.log_lines:
            proxy_log.read_request_lines(evidence, clusters)
        plain_follow_ups.read(evidence, clusters, diagnose(evidence))
        evidence.changes = [*path_history.list_changes(evidence, clusters, self.session.clock.now()), *evidence.changes]

    def read_ended(self, evidence: PlainEvidence) -> None:
        """Add the pods and applications that ended. If an open port has closed, wait for the kubelet's report."""
        attempts = evidence.attempts
        has_closed = attempts[-1].error == REFUSED and any(each.stage != "connect" for each in attempts)
        evidence.departed, evidence.exited = find_ended(self.session, evidence.backend)
        for _ in range(EXIT_POLLS if has_closed and evidence.inside else 0):
            if evidence.departed or evidence.exited:
                return
            self.session.clock.sleep(EXIT_PAUSE_S)
            evidence.departed, evidence.exited = find_ended(self.session, evidence.backend)


def _carry_over(earlier: PlainEvidence, seen: Sequence[Attempt | Lookup], evidence: PlainEvidence) -> None:
    """Add a watch's results to new evidence."""
    evidence.watch = earlier.watch
    evidence.attempts += [each for each in seen if isinstance(each, Attempt)]
    evidence.lookups += [each for each in seen if isinstance(each, Lookup)]


def _begin(evidence: PlainEvidence, clusters: list[Objects], agent: Agent | None) -> PlainEvidence:
    """Resolve the name, read the objects on the path, and send the first request."""
    survey = Survey(evidence, clusters, agent)
    survey.resolve()
    survey.read_path(evidence.first.backend)
    evidence.services = service_backends.list_services(evidence, clusters[0])
    evidence.scheme = first_request.choose_scheme(evidence)
    evidence.usual_scheme = first_request.choose_scheme(replace(evidence, target=replace(evidence.target, scheme="")))
    if agent and evidence.addresses and evidence.scheme != "udp":
        first_request.send_first(evidence, agent)
    else:
        evidence.attempts.clear()  # a watched destination has lost its address
    return evidence


@contextmanager
def explain_loss(kube: Kube, pod: Manifest) -> Iterator[None]:
    """Replace an error in the block with a clear one if the source pod was deleted meanwhile."""
    try:
        yield
    except MeshkitError as error:
        namespace = pod["metadata"]["namespace"]
        name = get_name(pod)
        current = Objects(kube, namespace, {}).get("Pod", name, namespace)
        metadata = (current or {}).get("metadata", {})
        if current is None or (metadata.get("uid") == pod["metadata"]["uid"] and "deletionTimestamp" not in metadata):
            raise
        text = f"source pod {namespace}/{name} was deleted during the trace"
        raise MeshkitError(text, hint="run the trace again to use the new pod", scope=kube.context) from error
