"""Collect the evidence of a path, once or until the path breaks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from meshkit.backends.base.kube import Kube, Manifest
from meshkit.errors import MeshkitError
from meshkit.events import Note, Progress
from meshkit.fleet.session import AnySession
from meshkit.kubernetes import get_name
from meshkit.trace.plain.arguments import ObjectName, Target, TraceOptions, encode_path
from meshkit.trace.plain.causes.pod_states import describe_exit
from meshkit.trace.plain.collect import (
    backends,
    changes,
    experiments,
    first_request,
    http_proxy,
    name_servers,
    origins,
    proxy_log,
    redirects,
    schemes,
    service_chain,
    source,
    workloads,
)
from meshkit.trace.plain.collect.access import Access, open_access
from meshkit.trace.plain.collect.agent import Agent
from meshkit.trace.plain.collect.containers import TASK
from meshkit.trace.plain.collect.destination import Survey
from meshkit.trace.plain.collect.inspection import Inspector
from meshkit.trace.plain.collect.objects import Objects
from meshkit.trace.plain.diagnosis import diagnose
from meshkit.trace.plain.evidence import PlainEvidence
from meshkit.trace.plain.path import Backend, Leg
from meshkit.trace.plain.pod.messages import REFUSED, Attempt, Lookup, Question, Request
from meshkit.trace.result import Diagnosis

WATCH_PAUSE_S = 0.2
CAREFUL_PAUSE_S = 10.0
"""The pause for servers that count connections. The penalty of OpenSSH for one connection lasts a second."""

REFRESH_S = 60.0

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
        clock = self.session.clock
        kube = self.session.kube[self.source.cluster]
        began = clock.monotonic()
        pod = source.find_pod(kube, self.source, self.options.image)
        self._find_target(self._open_clusters({}))
        with open_access(self.session, kube, pod, self.options, self.confirm) as access, explain_loss(kube, pod):
            evidence = self._collect(pod, access)
            if self.options.watch_s and access.agent:
                evidence = self._watch(evidence, access, access.agent)
        self.session.observe(Progress(TASK, "", kube.context))
        return replace(diagnose(evidence), took_s=clock.monotonic() - began)

    def _open_clusters(self, unavailable: dict[str, str]) -> list[Objects]:
        return [Objects(self.session.kube[each.name], each.namespace, unavailable) for each in self.session.clusters]

    def _find_target(self, clusters: list[Objects]) -> tuple[Backend | None, Target]:
        if isinstance(name := self.destination, Target):
            return None, name
        objects = next(each for each in clusters if each.context == name.cluster)
        backend, target = backends.read_named(objects, name, is_local=objects is clusters[0])
        return backend, replace(target, path=encode_path(self.options.path))

    def _collect(self, pod: Manifest, access: Access, seen: Attempt | Lookup | None = None) -> PlainEvidence:
        """Collect all evidence. ``seen`` is a failure that may not happen again."""
        unavailable = dict(access.untested)
        agent = access.agent
        clusters = self._open_clusters(unavailable)
        named, target = self._find_target(clusters)

        def create(wanted: Target) -> PlainEvidence:
            created = PlainEvidence(
                title=self.title,
                context=self.source.cluster,
                pod=pod,
                target=wanted,
                options=self.options,
                via=access.via,
            )
            created.start_s = access.start_s
            created.unavailable = unavailable
            created.first = Leg(named if wanted.port == target.port else None)
            return created

        evidence = create(target)
        evidence.attempts += [seen] if isinstance(seen, Attempt) else []
        evidence.lookups += [seen] if isinstance(seen, Lookup) else []
        self.session.observe(Progress(TASK, f"testing the path to {self.destination}", evidence.context))
        if agent and target.host and http_proxy.try_proxy(evidence, clusters[0], agent):
            return evidence
        _begin(evidence, clusters, agent)
        if agent:
            if not evidence.proxied:
                evidence = redirects.follow(evidence, lambda wanted: _begin(create(wanted), clusters, agent))
            experiments.measure(evidence, agent, Inspector(self.session, evidence, self.confirm))
        if not evidence.reaches_destination or (named and evidence.is_remote and not named.is_external):
            Survey(evidence, clusters, agent).read_surroundings()
        if evidence.failures:
            self.read_ended(evidence)
        evidence = http_proxy.find_denied_proxy(evidence, clusters) or evidence
        self._look_around(evidence, clusters, agent)
        return evidence

    def _look_around(self, evidence: PlainEvidence, clusters: list[Objects], agent: Agent | None) -> None:
        """After a failure, compare with other DNS servers and sources, and read logs and recent changes."""
        found = diagnose(evidence)
        if not found.first_broken:
            return
        evidence.workload = workloads.find_workload(clusters[0], evidence.pod)
        is_explained = found.cause and found.cause.severity == "error"
        if agent and not is_explained:
            name_servers.compare(evidence, clusters[0], agent)
            if not found.cause or found.cause.code in origins.UNSPECIFIC:
                origins.compare(self.session, evidence, clusters, self.confirm)
        proxy_log.read(evidence, clusters)
        evidence.changes = changes.list_changes(evidence, clusters, self.session.clock.now())

    def read_ended(self, evidence: PlainEvidence) -> None:
        """Add the pods and applications that ended. If an open port has closed, wait for the kubelet's report."""
        attempts = evidence.attempts
        has_closed = attempts[-1].error == REFUSED and any(each.stage != "connect" for each in attempts)
        evidence.departed, evidence.exited = self._find_ended(evidence.backend)
        for _ in range(EXIT_POLLS if has_closed and evidence.inside else 0):
            if evidence.departed or evidence.exited:
                return
            self.session.clock.sleep(EXIT_PAUSE_S)
            evidence.departed, evidence.exited = self._find_ended(evidence.backend)

    def _find_ended(self, backend: Backend | None) -> tuple[list[str], dict[str, str]]:
        """Return the pods of an earlier snapshot that are now terminating or gone, and the exits in the others."""
        if not backend or not backend.spec.get("selector"):
            return [], {}
        objects = Objects(self.session.kube[backend.context], backend.namespace, {})
        if (pods := objects.list_pods(backend.namespace, backend.spec["selector"])) is None:
            return [], {}
        staying = {pod["metadata"]["uid"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}
        departed = []
        exited = {}
        for before, port in [(each.pod, each.port) for each in backend.ready if each.pod]:
            if not (after := staying.get(before["metadata"]["uid"])):
                departed.append(get_name(before))
            elif how := describe_exit(before, after, port):
                exited[get_name(before)] = how
        return departed, exited

    def _watch(self, evidence: PlainEvidence, access: Access, agent: Agent) -> PlainEvidence:
        clock = self.session.clock
        is_first = True
        end = clock.monotonic() + self.options.watch_s
        while evidence.request and not evidence.failures and diagnose(evidence).verdict in ("healthy", "degraded"):
            if is_first:
                self.session.observe(Note("the path works; repeating the request until it fails (Ctrl-C stops)"))
            if is_first and evidence.risk:
                self.session.observe(Note(f"warning: connecting every {CAREFUL_PAUSE_S:g} s, although {evidence.risk}"))
            seen = self._await_failure(evidence, agent, evidence.request, min(end, clock.monotonic() + REFRESH_S))
            if not seen and clock.monotonic() >= end:
                break
            earlier = evidence.backend
            departed = self._find_ended(earlier)[0] if seen else []
            if seen:
                self.session.observe(Note(f"the path failed at {clock.now():%H:%M:%S} UTC"))
            evidence = self._collect(evidence.pod, access, seen)
            is_first = False
            if seen:
                evidence.departed = departed or evidence.departed
                evidence.exited = evidence.exited or self._find_ended(earlier)[1]
                break
        return evidence

    def _await_failure(
        self, evidence: PlainEvidence, agent: Agent, request: Request, end: float
    ) -> Attempt | Lookup | None:
        request = replace(request, max_bytes=experiments.REPEAT_BYTES)
        clock = self.session.clock
        while (left_s := end - clock.monotonic()) > 0:
            clock.sleep(min(CAREFUL_PAUSE_S if evidence.risk else WATCH_PAUSE_S, left_s))
            if evidence.lookups and not request.is_proxied:
                if (lookup := agent.resolve(Question(evidence.target.host))).error:
                    return lookup
                request = replace(request, address=lookup.addresses[0])
            if not (attempt := agent.send(request)).ok:
                return attempt
        return None


def _begin(evidence: PlainEvidence, clusters: list[Objects], agent: Agent | None) -> PlainEvidence:
    """Resolve the name, read the objects on the path, and send the first request."""
    survey = Survey(evidence, clusters, agent)
    survey.resolve()
    survey.read_path(evidence.first.backend)
    evidence.services = service_chain.list_services(evidence, clusters[0])
    evidence.scheme = schemes.choose_scheme(evidence)
    evidence.usual_scheme = schemes.choose_scheme(replace(evidence, target=replace(evidence.target, scheme="")))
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
