"""Define the current state of a federation, and the results of its checks.

Readers fill one ``DatacenterState`` for each cluster: its servers, gateways and certificates, its clock, its lost
nodes, and how long it works without a command. A part that can't be read has a field with the reason, so one
unreachable cluster doesn't hide the others. Checks evaluate a ``FederationState`` without reading a cluster, and their
results become part of it. The Python API returns these values, so their fields are public.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Literal, NamedTuple

from meshkit.base.model.federation import DEFAULT_NAMESPACE, Promotion

MAX_SKEW_S = 30.0
"""The largest difference between two clocks. It allows for slow responses, NTP and the seconds of Date headers."""


class Skew(NamedTuple):
    """The difference between the clocks of two clusters."""

    behind: str
    ahead: str
    seconds: float

    def __str__(self) -> str:
        return f"the clock of {self.behind} is {self.seconds:.0f} s behind that of {self.ahead}"


def is_skewed(difference_s: float) -> bool:
    """Return whether two clocks with this difference disagree."""
    return abs(difference_s) > MAX_SKEW_S


def find_skew(offsets_s: Mapping[str, float]) -> Skew | None:
    """Return the largest difference if it is too large. The offsets are by cluster, and from any one clock."""
    names = sorted(offsets_s, key=lambda name: offsets_s[name])
    seconds = offsets_s[names[-1]] - offsets_s[names[0]] if names else 0.0
    return Skew(names[0], names[-1], seconds) if is_skewed(seconds) else None


MAX_NAMES = 5
"""Maximum number of nodes or pods that a message names."""

ReplicaGroup = Literal["servers", "gateways", "proxies"]


@dataclass(frozen=True)
class LostNode:
    """A node that doesn't respond, with the pods of the mesh on it.

    ``zone`` is empty if the node has none, or if the user may not read nodes. ``is_reported`` is whether Kubernetes
    already reports the node as NotReady.
    """

    name: str
    zone: str = ""
    is_reported: bool = False
    pods: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"node {self.name} in zone {self.zone}" if self.zone else f"node {self.name}"


@dataclass(frozen=True)
class Crowding:
    """Replicas that all run on one node or in one zone, although they could use others.

    ``pod`` is a replica that can move, or empty if moving one is unsafe. ``claims`` keep that pod where it is.
    """

    group: ReplicaGroup
    namespace: str
    replicas: int
    domain: Literal["node", "zone"]
    name: str
    pod: str = ""
    claims: tuple[str, ...] = ()


def merge_lost_nodes(nodes: Iterable[LostNode]) -> tuple[LostNode, ...]:
    """Return each node once with all its pods, sorted by name."""
    merged: dict[str, LostNode] = {}
    for node in nodes:
        known = merged.get(node.name, node)
        merged[node.name] = replace(node, pods=tuple(sorted({*known.pods, *node.pods})))
    return tuple(merged[name] for name in sorted(merged))


def describe_lost_nodes(nodes: Sequence[LostNode]) -> str:
    """Return a message such as ``node aks-2 in zone b doesn't respond (pods: consul-server-1)``."""
    parts = []
    for zone in sorted({node.zone for node in nodes}):
        names = [node.name for node in nodes if node.zone == zone]
        noun = "node" if len(names) == 1 else "nodes"
        parts.append(f"{noun} {_list_names(names)}" + (f" in zone {zone}" if zone else ""))
    verb = "doesn't" if len(nodes) == 1 else "don't"
    text = f"{' and '.join(parts)} {verb} respond"
    pods = sorted(pod for node in nodes for pod in node.pods)
    return f"{text} (pods: {_list_names(pods)})" if pods else text


def _list_names(names: Sequence[str]) -> str:
    more = len(names) - MAX_NAMES
    return ", ".join(names[:MAX_NAMES]) + (f" and {more:,} more" if more > 0 else "")


@dataclass(frozen=True)
class Deadline:
    """The time in UTC at which the mesh stops, unless you run ``command`` before. ``subject`` is what expires."""

    at: datetime
    subject: str
    command: str


@dataclass(frozen=True)
class RenewalState:
    """When a datacenter's server certificates end, and what keeps its keeper from renewing them."""

    deadline: Deadline | None = None
    keeper_problem: str = ""
    lacks_certificates: bool = False


def find_first_deadline(*deadlines: Deadline | None) -> Deadline | None:
    """Return the first deadline, or None if any is unknown."""
    known = [each for each in deadlines if each]
    return min(known, key=lambda each: each.at, default=None) if len(known) == len(deadlines) else None


@dataclass(frozen=True)
class ServerState:
    """A Consul server with its node name, its pod's address and whether the pod is ready.

    ``started_at`` is when the server started, by its node's clock. It is None if the server isn't running.
    """

    name: str
    address: str
    healthy: bool
    started_at: datetime | None = None
    is_lost: bool = False
    """Whether the server's node doesn't respond."""


@dataclass(frozen=True)
class FullVolume:
    """The volume of a Consul server that has failed to write. ``claim`` is empty if the data is on the node's disk."""

    pod: str
    claim: str
    is_certain: bool = True
    """False if the errors have ended, and the free space can't be read."""


@dataclass(frozen=True)
class GatewayState:
    """A datacenter's mesh gateways. ``resolved`` are the IP addresses to which ``address`` resolves on this machine."""

    address: str = ""
    port: int = 0
    ready: int = 0
    desired: int = 0
    resolved: tuple[str, ...] = ()
    exposed_at: str = ""
    """A public address of the load balancer, if the gateways must be internal."""
    refusals: tuple[str, ...] = ()
    """What the pods have refused at their limits."""
    counters_error: str = ""
    """Why the pods' counters can't be read."""


@dataclass(frozen=True)
class DnsState:
    """The pods of a cluster's DNS. ``reason`` is why one has just exited or none is ready, and ``fix`` what to do."""

    pods: int
    ready: int
    reason: str = ""
    fix: str = ""


@dataclass(frozen=True)
class CertificateState:
    """A certificate in a cluster. ``faults`` are reasons to replace it."""

    name: str
    not_before: datetime
    not_after: datetime
    fingerprint: str
    faults: tuple[str, ...] = ()


@dataclass(frozen=True)
class ProgramState:
    """The version of meshkit that has installed a datacenter's agent, or the proxies of a namespace."""

    kind: Literal["agent", "proxies"]
    namespace: str
    version: str
    is_older: bool
    is_newer: bool
    """Whether the version follows that of the running command. A text that is no version is neither older nor newer."""


EnvoyRole = Literal["mesh gateway", "sidecar", "proxy"]


@dataclass(frozen=True)
class EnvoyState:
    """An image of Envoy that runs in mesh gateways, in the mesh probe's sidecar or in the proxies of exposures."""

    role: EnvoyRole
    image: str
    version: str
    setting: str = ""
    """The key below the datacenter in mesh.yaml with which the user has named the image, or empty."""


@dataclass(frozen=True)
class ServiceFailover:
    """The datacenters that get a service's requests, in order, if the caller's own datacenter has no healthy instance.

    ``managed`` is whether meshkit wrote the settings. Otherwise, requests don't fail over from unreachable datacenters.
    """

    service: str
    datacenters: tuple[str, ...]
    managed: bool = True


@dataclass(frozen=True)
class ConsulState:
    """The state that a datacenter's Consul servers report about themselves and other datacenters."""

    leader: str
    wan: Mapping[str, str]
    """Serf's status of each WAN member, which is named ``<node>.<datacenter>``."""
    gateways: frozenset[str]
    """Datacenters whose mesh gateways are registered."""
    replication: str
    """Why ACL replication fails, or an empty string."""
    gateway_mode: str
    default_deny: bool
    catalogs: Mapping[str, frozenset[str]]
    """The services in the catalogs of this datacenter and of one neighbor, by datacenter."""
    unavailable: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Why catalogs could not be read, by datacenter."""
    advertised: Mapping[str, frozenset[str]] = field(default_factory=dict, hash=False)
    """The ``address:port`` of each datacenter's mesh gateways."""
    wan_addresses: Mapping[str, str] = field(default_factory=dict, hash=False)
    failovers: tuple[ServiceFailover, ...] = ()
    accessible: frozenset[str] = frozenset()
    """Services, or ``*``, to which an intention allows connections."""
    version: str = ""
    """The oldest Consul version among this datacenter's servers."""
    ca_deadline: Deadline | None = None
    primary: str = ""
    """The datacenter from which a secondary's servers replicate, or empty if they don't replicate."""


@dataclass(frozen=True)
class DatacenterState:
    """The current state of a datacenter.

    ``error`` is why its cluster is unavailable. ``consul_error`` is why Consul is unavailable.
    """

    name: str
    context: str
    primary: bool
    namespace: str = DEFAULT_NAMESPACE
    version: str = ""
    consul_version: str = ""
    """The oldest version that the Consul servers report, or empty if none responds."""
    platform: str = ""
    skew_s: float = 0.0
    servers: tuple[ServerState, ...] = ()
    gateway: GatewayState = GatewayState()
    certificates: tuple[CertificateState, ...] = ()
    consul: ConsulState | None = None
    drift: tuple[str, ...] = ()
    drift_error: str = ""
    """Why the cluster can't be compared with the desired state."""
    error: str = ""
    consul_error: str = ""
    programs: tuple[ProgramState, ...] = ()
    envoys: tuple[EnvoyState, ...] = ()
    lost_nodes: tuple[LostNode, ...] = ()
    crowding: tuple[Crowding, ...] | None = None
    """The replicas that are not spread, or None if the cluster's nodes were not listed."""
    renewal: RenewalState = field(default_factory=RenewalState)
    certificates_error: str = ""
    """Why the certificates are unknown, although the cluster responds."""
    full_volumes: tuple[FullVolume, ...] = ()
    volumes_error: str = ""
    """Why the servers' logs, which show full volumes, can't be read."""
    marked_primary: str = ""
    """The primary that the cluster's ConfigMap names. It is read only if Consul is unavailable."""
    promotion: Promotion | None = None
    former_primaries: tuple[str, ...] = ()
    """The primary's state has these two parts of the desired state."""
    chart_version: str = ""
    """The desired version of the official chart, or empty with the light chart."""
    upgrade_hint: str = ""
    """How to get the newest Consul and chart, or empty if the datacenter has them."""
    dns: DnsState | None = None
    """None if the pods of the cluster's DNS were not read."""


@dataclass(frozen=True)
class LinkState:
    """Whether the servers of one datacenter reach those of another. ``reason`` explains a failure, or is empty."""

    source: str
    target: str
    healthy: bool
    reason: str = ""
    is_known: bool = True
    """False if an API server is unreachable, so that the link may work although it doesn't count as healthy."""


Verdict = Literal["pass", "warn", "fail", "skip"]
ListedSeverity = Literal["error", "unknown", "warning"]
"""The words for a ``Severity`` in the results of ``check`` and ``status``."""
WORST_FIRST: tuple[Verdict, ...] = ("fail", "skip", "warn")


@dataclass(frozen=True)
class CheckResult:
    """The result of a check. ``detail`` and ``hint`` are empty if the check passed."""

    category: str
    check: str
    verdict: Verdict
    detail: str
    hint: str
    code: str = ""
    caused_by: str = ""
    """The code of the check whose failure explains this result, or empty."""


@dataclass(frozen=True)
class ListedProblem:
    """The public form of a ``Problem`` in the list of ``meshkit status``. ``code`` is for ``meshkit explain``.

    ``destination`` is set for a path from ``datacenter``. ``since`` is in Unix seconds, or 0 if it is unknown.
    """

    severity: ListedSeverity
    subject: str
    text: str
    fix: str = ""
    code: str = ""
    category: str = ""
    datacenter: str = ""
    destination: str = ""
    since: float = 0.0
    caused_by: str = ""
    """The code of the problem that explains this one, or empty. Consequences directly follow their cause."""


@dataclass(frozen=True)
class SiteState:
    """A site as its hub sees it. ``state`` is ``online``, ``offline``, ``no file`` or ``unknown``."""

    name: str
    hub: str
    state: str
    since: float | None = None
    """The Unix time since which the site has had this state, if that is known."""
    version: str = ""
    """The version of meshkit on the site."""
    imports: Mapping[str, str] = field(default_factory=dict)
    """The address on the site for each ``NAME:PORT`` that it may call. It is empty until the site listens."""
    import_failures: Mapping[str, str] = field(default_factory=dict)
    """``denied``, or why the site can't listen, for each import that it can't use."""
    offers: Mapping[str, str] = field(default_factory=dict)
    """``ready``, ``not exposed``, ``not offered`` or a failure, for each offer that the site or an exposure names."""
    error: str = ""
    """Why the state is unknown."""


@dataclass(frozen=True)
class FederationState:
    """The current state of a federation, or of plain clusters if ``federation`` is empty. ``seen_at`` is in UTC."""

    federation: str
    seen_at: datetime
    datacenters: tuple[DatacenterState, ...]
    links: tuple[LinkState, ...]
    unfinished_rotations: tuple[str, ...] = ()
    """The arguments with which ``meshkit rotate`` finishes them. Until then, the old secrets can still be valid."""
    is_gitops: bool = False
    checks: tuple[CheckResult, ...] = field(default=(), repr=False)
    problems: tuple[ListedProblem, ...] = ()
    examined: str = ""
    """The results of all checks, their findings by severity, and their subjects. ``health.evaluator`` adds these."""
    damaged_files: tuple[str, ...] = ()
    """The paths of the damaged files in this machine's state directory."""
    ca_key: str = field(default="", repr=False)
    """``damaged`` if this machine's CA key is damaged, or ``locked`` if the given passphrase doesn't open it."""
    due_rotations: tuple[str, ...] = ()
    """The rotations that must replace secrets that a former member or an attacker may have."""
    old_root_until: datetime | None = None
    """The time until which the sidecars of applications accept a root CA that a rotation has revoked."""
    sites: tuple[SiteState, ...] = ()

    @property
    def deadline(self) -> Deadline | None:
        """Return when the mesh stops without a command, or None if a datacenter can't be read."""
        servers = (dc.renewal.deadline for dc in self.datacenters)
        proxies = (dc.consul.ca_deadline if dc.consul else None for dc in self.datacenters)
        return find_first_deadline(*servers, *proxies)

    @property
    def healthy(self) -> bool:
        """Return whether all checks ran and found at most warnings."""
        return bool(self.checks) and all(each.verdict in ("pass", "warn") for each in self.checks)


@dataclass(frozen=True)
class Candidate:
    """A kubeconfig context and its cluster."""

    context: str
    file: str = ""
    server: str = ""
    platform: str = ""
    """The key of the cluster's platform in ``platforms.yaml``."""
    region: str = ""
    zones: tuple[str, ...] = ()
    version: str = ""
    nodes: int = 0
    uid: str = ""
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    """All tags with which ``--tag`` can select the cluster."""
    shown: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The tags that users set."""
    federation: str = ""
    datacenter: str = ""
    """The federation to which the cluster already belongs, and the name of its datacenter, or empty."""
    primary: bool = False
    reason: str = ""
    """Why the cluster can't join a federation."""
    error: str = ""
    """Why the cluster can't be read."""

    @property
    def can_join(self) -> bool:
        """Return whether the cluster can join a federation now."""
        return not (self.federation or self.reason or self.error)
