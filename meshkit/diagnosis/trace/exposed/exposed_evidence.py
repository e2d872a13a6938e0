"""Define the data that a trace reads on the path to an exposed port.

``collect`` fills one ``ExposedEvidence`` with the proxies of both ends, the application's pods and the results of test
requests. The detections in ``causes`` read only that record. None means that the data could not be read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value
from meshkit.base.model.exposure import PODS_SUFFIX, Place, is_controller
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import LostNode
from meshkit.base.model.problems import Hop
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, is_breaking
from meshkit.deploy.routed_services import TAKEOVER_LABEL
from meshkit.diagnosis.trace.common.application_hop import describe_shared, find_foreign
from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.diagnosis.trace.common.shared_evidence import SERVER_ERROR, DataSource, Pod
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed.connection_legs import Fault, Legs, locate
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.services.expose import proxy_status
from meshkit.services.expose.access_rules import AccessRules, Block
from meshkit.services.expose.pod.differing_pods import Level, Status
from meshkit.services.expose.pod.proxy_names import NOT_ADMITTED, REFUSAL, UNRESOLVED
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.recent_outcomes import MIN_PERIOD_S
from meshkit.services.expose.pod.status_page import (
    AvoidedPod,
    DestinationStatus,
    DifferingPod,
    Outcomes,
    ProxyStatus,
    is_failing,
)
from meshkit.services.expose.proxy_status import NEEDS_JWT
from meshkit.services.expose.requests.recorded_requests import APPLICATION, OK, RecordedRequest
from meshkit.services.sites.junction_status import NoJunctionError
from meshkit.services.sites.pod.site_contract import JunctionStatus

CONNECTED = "connected"
TIMED_OUT = "timed out"
ROUND_TRIPS = 4
"""The round trips of a request on a new connection: one for TCP, two for TLS 1.2 and one for HTTP."""
READING_GAP_S = 3.0
"""The time by which a proxy's outcomes can be older than its record."""
REQUEST = "request"
NETWORK = "gateways and network"
HOP_TESTS = "test connections"
RECORD = "recorded requests"
"""The names of data sources. NETWORK stands for the trace between the mesh probes."""


def has_failed(answer: Json) -> bool:
    """Return whether a test request got no response, a proxy's error or a server error."""
    return bool(answer["error"] or answer["status"] >= SERVER_ERROR)


def find_rejecting(answers: Mapping[str, Json]) -> dict[str, int]:
    """Return the status of each address that rejects or redirects a request that another address accepts."""
    levels = {at: Status(each["status"]).level for at, each in answers.items() if not has_failed(each)}
    best = min(levels.values(), default=Level.FAILED)
    return {at: answers[at]["status"] for at, level in levels.items() if best < level < Level.FAILED}


@dataclass(frozen=True)
class Proxies:
    """A namespace's proxies. ``pages`` has the status of each pod, and ``config`` is the desired configuration."""

    place: Place
    context: str
    config: Json
    primary: str = ""
    """The name of the federation's primary datacenter."""
    error: MeshkitError | None = None
    now: datetime | None = None
    deployment: Manifest | None = None
    is_namespace_deleted: bool = False
    services: Mapping[str, Manifest] = field(default_factory=dict)
    """The namespace's Services by name. Shared proxies also have the exported ones by ``NAMESPACE/NAME``."""
    pods: Sequence[Pod] = ()
    pages: Mapping[str, ProxyStatus] = field(default_factory=dict)
    silent: Sequence[str] = ()
    """The started pods whose Envoy doesn't respond."""
    silent_relays: Sequence[str] = ()
    """The started pods whose relay doesn't respond, or has not applied its settings."""
    instances: Sequence[Instance] | None = None
    rules: AccessRules | None = None
    isolation: Mapping[str, str] | None = None
    """The stored outcomes of the isolation test, by exposure."""
    datacenter: Datacenter | None = None
    """The desired state that decides what the outcomes mean."""
    policy_fault: str = ""
    """What is wrong with the proxies' NetworkPolicy, or an empty string."""
    members: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The current members of each served headless Service, by exposure, with the reasons why they aren't ready."""
    records: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The addresses that DNS has for the members of each called headless Service, by exposure and hostname."""
    lost_nodes: Sequence[LostNode] = ()
    """The lost nodes with these proxies, or with the pods of Consul in the same cluster."""
    junction: JunctionStatus | NoJunctionError | None = None
    """In a hub's namespace for sites: the junction's page, or the error that it has no pod."""
    unavailable: Mapping[DataSource, MeshkitError] = field(default_factory=dict)

    @property
    def ready(self) -> list[str]:
        """The names of the ready pods."""
        return [pod.name for pod in self.pods if pod.ready]

    @property
    def serving(self) -> dict[str, ProxyStatus]:
        """The status of each ready pod."""
        return {pod: self.pages[pod] for pod in self.ready if pod in self.pages}

    @property
    def withdrawn(self) -> dict[str, str]:
        """Why pods leave the calls to their siblings."""
        return {pod: reason for pod, page in self.pages.items() if (reason := page["withdrawn"])}

    @property
    def has_failed_lookups(self) -> bool:
        """Whether a proxy can resolve neither an imported Service nor its peers. One name may just be missing."""
        pages = (page for page in self.pages.values() if "dns" in page["errors"])
        failures = (each for page in pages for each in page["name_failures"].values())
        return any(each.startswith(UNRESOLVED) for each in failures)

    def is_bypassed(self, pod: str) -> bool:
        """Return whether other pods get all new calls."""
        return bool(self.ready) and pod not in self.ready


@dataclass(frozen=True)
class Application:
    """The pods behind an exposed port, and the first ready addresses as ``HOST:PORT``."""

    pods: Sequence[Manifest] = field(default=(), repr=False)
    addresses: Sequence[str] = ()

    def find_pods(self, addresses: Collection[str]) -> list[Manifest]:
        """Return the pods with these addresses."""
        hosts = {each.rpartition(":")[0] for each in addresses}
        return [pod for pod in self.pods if get_value(pod, "status.podIP") in hosts]

    def find_foreign(self, pods: Sequence[Manifest], *, is_refusing: bool) -> list[str]:
        """Return the workloads of failing pods if these run another application than the Service's other pods."""
        port = int(self.addresses[0].rpartition(":")[2]) if is_refusing and self.addresses else 0
        return find_foreign(pods, [each for each in self.pods if each not in pods], refused_port=port)


@dataclass(frozen=True)
class ExposedEvidence:
    """All data about a path to an exposed port.

    ``connections`` has the result of a connection from the destination's proxy to each address of the application, and
    ``entrance`` that from the caller's proxy to the imported Service. ``mesh`` is the trace between the mesh probes.
    ``blocking`` are the NetworkPolicies that keep the source's workload from reaching the proxies.
    ``gateways`` has the addresses to which each gateway pod of the destination sends connections for the proxies.
    """

    path: ExposedPath
    source: Proxies
    destination: Proxies
    answer: Json | None = None
    connections: Mapping[str, str] = field(default_factory=dict)
    entrance: str = ""
    mesh: Diagnosis | None = None
    gateways: Mapping[str, Collection[tuple[str, int]]] = field(default_factory=dict)
    blocking: Sequence[str] = ()
    denied_nodes: Sequence[str] = ()
    """The addresses from which the source's workload calls with ``hostNetwork``, and that some proxies don't admit."""
    application: Application = Application()
    gateway_pods: Mapping[str, Sequence[Manifest]] = field(default_factory=dict, repr=False)
    """The pods of the mesh gateways by datacenter."""
    repeated: Json | None = None
    """The answer to a second request after a slow one, with the times of its phases."""
    direct: Mapping[str, Json] = field(default_factory=dict)
    """The answer of each address of the application to a request from the destination's proxy."""
    legs: Legs = ()
    recorded: Sequence[RecordedRequest] | None = field(default=None, repr=False)
    """The callers' requests on this path in the last minute."""
    unavailable: Mapping[DataSource, MeshkitError] = field(default_factory=dict)

    @property
    def sides(self) -> Iterator[tuple[Proxies, Hop]]:
        """The proxies whose cluster could be read, with their hops."""
        if self.path.is_exposed and not self.source.error:
            yield self.source, "source sidecar"
        if self.path.is_exposed and not self.destination.error and self.path.server != self.path.caller:
            yield self.destination, "destination sidecar"

    @property
    def block(self) -> Block | None:
        """The rule with which a user has denied the caller."""
        path = self.path
        rules = self.destination.rules
        return rules.find_block(path.exposure, path.caller, path.server, path.origin.namespace) if rules else None

    @property
    def imports(self) -> list[dict[str, DestinationStatus]]:
        """The report of each calling proxy about this port, by datacenter."""
        return [page["imports"].get(self.path.key, {}) for page in self.source.serving.values()]

    @property
    def reports(self) -> list[DestinationStatus]:
        """The report of each calling proxy about the destination's datacenter."""
        return [each[name] for each in self.imports if (name := self.path.server.datacenter) in each]

    @property
    def states(self) -> set[str]:
        """The states of the port in the destination's datacenter, as the proxies at both ends report them."""
        own = (page["exports"].get(self.path.key) for page in self.destination.serving.values())
        return {*(each["state"] for each in self.reports), *filter(None, own)}

    @property
    def receivers(self) -> list[str]:
        """The datacenters that get the caller's requests."""
        return sorted({name for each in self.imports for name, report in each.items() if report["weight"]})

    @property
    def is_elsewhere(self) -> bool:
        """Whether only other datacenters get the caller's requests."""
        return bool(self.receivers) and self.path.server.datacenter not in self.receivers

    @cached_property
    def fault(self) -> Fault | None:
        """The part at which the proxies' test connections fail, unless a missing NetworkPolicy rule explains that."""
        reported = (page["name_failures"].get(self.path.key, "") for page in self.source.serving.values())
        return None if any(each.startswith(NOT_ADMITTED) for each in reported) else locate(self.legs)

    @cached_property
    def outcomes(self) -> Outcomes:
        """The callers' recent requests, in those calling proxies that have failed or slow ones."""
        found = [each for page in self.source.pages.values() if (each := page["outcomes"].get(self.path.key))]
        # A controller's polls fail at each start, and it reports lasting failures itself.
        if self.is_elsewhere or is_controller(self.path.exposure):
            found = []
        return Outcomes(
            requests=sum(each["requests"] for each in found),
            failed=sum(each["failed"] for each in found),
            unanswered=sum(each["unanswered"] for each in found),
            by_callers=sum(each.get("by_callers", 0) for each in found),
            slow=sum(each.get("slow", 0) for each in found),
            period_s=max((each.get("period_s", 0) for each in found), default=MIN_PERIOD_S),
        )

    @property
    def stalls(self) -> Counter[str]:
        """The recent connections without data by caller's address, unless other datacenters get the requests."""
        pages = () if self.is_elsewhere else self.source.pages.values()
        return sum((Counter(page["stalls"].get(self.path.key, {})) for page in pages), Counter())

    @property
    def request_count(self) -> float:
        """The number of recent requests. Only the record has those of the proxies without bad ones."""
        return max(self.outcomes["requests"], sum(each.weight for each in self.recent_requests))

    @property
    def are_callers_failing(self) -> bool:
        """Whether so many real requests fail that the path is broken. Rejecting callers without a JWT is no fault."""
        rejected = self.outcomes["by_callers"] if self.path.exposure.jwt else 0
        return is_breaking(self.outcomes["failed"] - rejected, self.request_count)

    @cached_property
    def recent_requests(self) -> list[RecordedRequest]:
        """The recorded requests of the period of ``outcomes``."""
        return [each for each in self.recorded or () if each.age_s <= self.outcomes["period_s"] + READING_GAP_S]

    @property
    def avoided(self) -> list[AvoidedPod]:
        """The application's pods that one of the destination's proxies avoids."""
        by_port = (page["avoided_pods"] for page in self.destination.serving.values())
        return proxy_status.merge_avoided_pods(pod for each in by_port for pod in each.get(self.path.key, ()))

    @property
    def differing(self) -> list[DifferingPod]:
        """The pods that reject or redirect real requests that their siblings accept."""
        return proxy_status.merge_differing_pods(self.destination.serving.values(), self.path.key)

    @property
    def error(self) -> str:
        """The reason why the request failed, after ``client``, ``source``, ``destination`` or ``application``."""
        return str(self.answer["error"]) if self.answer else ""

    @property
    def refusal(self) -> str:
        """The error with which the application has refused the test connection, or an empty string."""
        return self.error.removeprefix(REFUSAL) if self.error.startswith(REFUSAL) else ""

    @property
    def greeting(self) -> str:
        """The protocol of an application that has greeted the test connection."""
        return str((self.answer or {}).get("greeting", ""))

    @property
    def needs_jwt(self) -> bool:
        """Whether the destination's proxy asked for a JWT."""
        return self.error.startswith(NEEDS_JWT)

    @property
    def succeeded(self) -> bool:
        """Whether a datacenter answered without a server error, or asked for a JWT."""
        return self.needs_jwt or bool(self.answer and not self.error and self.answer["status"] < SERVER_ERROR)

    @property
    def is_unanswered(self) -> bool:
        """Whether a proxy was asked to send the test request, and reported no result."""
        return self.lacks(REQUEST)

    def lacks(self, source: str) -> bool:
        """Return whether a data source with this name is unavailable."""
        return any(each.name == source for each in self.unavailable)

    @property
    def is_accepting(self) -> bool:
        """Whether all tested addresses of the application accepted a connection."""
        return set(self.connections.values()) == {CONNECTED}

    @property
    def service(self) -> Manifest | None:
        """The exposed Service, unless the application is a host outside Kubernetes."""
        return None if self.path.host else self.destination.services.get(self.service_name)

    @property
    def service_name(self) -> str:
        """The name of the Service that selects the application's pods."""
        name = self.path.exposure.service_key
        pods = self.destination.services.get(name + PODS_SUFFIX)
        return name + PODS_SUFFIX if pods and TAKEOVER_LABEL in get_labels(pods) else name

    @property
    def publishes_unready(self) -> bool:
        """Whether the exposed Service's pods get connections before they are ready."""
        return bool(get_value(self.service, "spec.publishNotReadyAddresses"))

    @property
    def rtt_s(self) -> float:
        """The shortest round-trip time that a calling proxy reports, or 0."""
        return min((each["rtt_s"] for each in self.reports if each["rtt_s"]), default=0.0)

    @property
    def is_slow(self) -> bool:
        """Whether the last request to the destination succeeded late."""
        answer = self.repeated or self.answer
        if not answer or not self.succeeded or self.is_elsewhere:
            return False
        used = [report["rtt_s"] or 0.0 for each in self.imports for report in each.values() if report["weight"]]
        return bool(answer["seconds"] > SLOW_RESPONSE_S + ROUND_TRIPS * max(used, default=self.rtt_s))

    @property
    def slow_directly(self) -> dict[str, float]:
        """The seconds after which the application's slow addresses have answered."""
        return {
            at: each["seconds"]
            for at, each in self.direct.items()
            if not each["error"] and each["seconds"] > SLOW_RESPONSE_S
        }

    @property
    def failed_directly(self) -> dict[str, Json]:
        """The failed answers of the application's addresses that accept connections."""
        connected = {at: each for at, each in self.direct.items() if "connect_s" in each}
        return {at: each for at, each in connected.items() if has_failed(each)}

    @property
    def rejected_directly(self) -> dict[str, int]:
        """The statuses with which addresses have rejected or redirected the request, if another one has accepted it."""
        return find_rejecting(self.direct)

    @property
    def affected(self) -> list[str]:
        """The application's addresses whose connections fail, or else whose requests fail or are slow."""
        unconnected = [at for at, result in self.connections.items() if result != CONNECTED]
        return unconnected or list(self.failed_directly) or list(self.slow_directly)

    def describe_affected(self, affected: Collection[str], tested: Collection[str]) -> str:
        """Return the end of a finding's text, which names the affected pods if others are unaffected."""
        others = set(tested).difference(affected)
        if not affected or not others:
            return ""
        pods = self.application.find_pods(affected)
        if self._is_failure_elsewhere({get_name(pod) for pod in pods}):
            return "; the callers' requests show that this affects several pods"
        text = f"; this affects {len(affected)} of {len(tested)} pods: {', '.join([*map(get_name, pods)] or affected)}"
        shared = describe_shared(pods, self.application.find_pods(others))
        return f"{text}; {shared}" if shared else text

    def _is_failure_elsewhere(self, pods: Collection[str]) -> bool:
        """Return whether other pods fail real requests too. One test for each pod then picks pods by chance."""
        bad = [
            each.pod
            for each in self.recent_requests
            if each.outcome != OK and each.stage == APPLICATION and each.pod and not each.is_unusual
        ]
        others = sum(pod not in pods for pod in bad)
        return bool(pods) and is_failing(Outcomes(requests=len(bad), failed=others, unanswered=0))
