"""Hold everything that determines Envoy's configuration.

A ``View`` has the configuration and the traffic rules that meshkit or a controller has written, the namespace's
EndpointSlices, the values from Consul, and the results of the agent's own tests. It is immutable, so the agent writes
Envoy's files only when two views differ. Its methods derive the rest, such as the ready pods and the state of a port.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NotRequired, TypedDict, cast

from meshkit.services.expose.pod.denials import Denial, find_denials, is_allowed
from meshkit.services.expose.pod.proxy_names import (
    ALL,
    DEFAULT_LIMITS,
    DRAINED,
    EXPORT_SEPARATOR,
    MESH_PORT,
    NO_HOST,
    NO_KEYS,
    NO_PODS,
    PROXY,
    PROXY_LABEL,
    READY,
    SERVICE_LABEL,
)
from meshkit.services.expose.pod.record_format import Sampling
from meshkit.services.expose.pod.status_page import Outcomes

Slice = Mapping[str, Any]
Endpoint = Mapping[str, Any]


def is_within(address: str, ranges: Sequence[str]) -> bool:
    """Return whether an address is in one of these CIDRs."""
    try:
        return any(IPv4Address(address) in IPv4Network(each) for each in ranges)
    except ValueError:  # Kubernetes accepts leading zeros
        return False


def _restrict_slice(endpoint_slice: Slice, ranges: Sequence[str]) -> Slice:
    """Return a slice with only the endpoints in these CIDRs."""
    endpoints = endpoint_slice.get("endpoints") or ()
    return {**endpoint_slice, "endpoints": [each for each in endpoints if is_within(each["addresses"][0], ranges)]}


def _list_endpoints(endpoint_slice: Slice, condition: str) -> list[Endpoint]:
    """Return the IPv4 endpoints whose condition is true or unset."""
    if endpoint_slice["addressType"] != "IPv4":
        return []
    endpoints = endpoint_slice.get("endpoints") or ()
    return [each for each in endpoints if each.get("conditions", {}).get(condition) is not False]


def get_hostname(endpoint: Endpoint) -> str:
    """Return an endpoint's name in DNS, which is its address with dashes unless the pod has a hostname."""
    return str(endpoint.get("hostname") or endpoint["addresses"][0].replace(".", "-"))


def trim_slice(endpoint_slice: Slice) -> dict[str, Any]:
    """Return only the fields that a view reads, so that the slices of a whole cluster fit into memory."""
    metadata = endpoint_slice["metadata"]
    keys = ("addresses", "conditions", "hostname", "nodeName")
    return {
        "metadata": {"namespace": metadata["namespace"], "labels": {SERVICE_LABEL: metadata["labels"][SERVICE_LABEL]}},
        "addressType": endpoint_slice["addressType"],
        "ports": endpoint_slice.get("ports"),
        "endpoints": [
            {key: each[key] for key in keys if key in each} for each in endpoint_slice.get("endpoints") or ()
        ],
    }


Json = dict[str, Any]
Address = tuple[str, int]
VALID_PORTS = range(1, 1 << 16)
"""A hand-written EndpointSlice can have any number, for which Envoy would reject the clusters of all Services."""


class Import(TypedDict):
    """A port that this namespace calls. ``key`` is ``NAME.PORT``, and ``peers`` are identities by datacenter.

    ``outage_s`` is the silence that open connections survive, or 0 for the default. ``overflow`` has the statuses after
    which a request is repeated in another datacenter. ``service`` is the Service that selects the proxies.
    ``target`` is the application's Service for denials, if ``exposure`` doesn't name it.
    """

    key: str
    name: str
    exposure: str
    service: str
    hostname: str
    port: int
    protocol: str
    listen: int
    peers: dict[str, str]
    outage_s: float
    overflow: list[int]
    target: NotRequired[str]
    is_routed: NotRequired[bool]
    is_ending: NotRequired[bool]
    """Whether the Service of an HTTP port leads to its pods again, so that clients should leave their connections."""
    affinity: NotRequired[bool]
    keeps_failing_pods: NotRequired[bool]


class Member(TypedDict):
    """One pod of a headless Service. It replaces the export's ``service``, which would lead to all of the pods."""

    service: str
    hostname: str


class HeadlessService(TypedDict):
    """A headless Service that this namespace serves, with the hostnames of its exposed members."""

    exposure: str
    service: str
    members: list[str]


class Export(TypedDict):
    """A port that this namespace serves, from a Service or from a host. ``callers`` are datacenters by identity."""

    key: str
    name: str
    port: int
    protocol: str
    service: str
    port_name: str
    host: str
    callers: dict[str, str]
    jwt: Json | None
    has_alternative: bool
    target: NotRequired[str]
    """The Service for denials as ``NAMESPACE/NAME``, unless the proxies are shared."""
    hostname: NotRequired[str]
    member: NotRequired[Member]
    affinity: NotRequired[bool]
    keeps_failing_pods: NotRequired[bool]


class Peer(TypedDict):
    """Another proxy. ``host`` is its Service, or the local mesh gateway's if the proxy is in another datacenter."""

    datacenter: str
    host: str
    port: int


@dataclass(frozen=True)
class Detour:
    """How new connections to a peer avoid a lost node, or a gateway or proxy that finishes no handshakes."""

    gateways: tuple[Address, ...] = ()
    """The pods to use instead of the local gateways' Service."""
    connect_timeout_s: float = 0.0
    """A shorter time for each attempt to connect, if the loss is in the peer's cluster."""
    status_timeout_s: float = 0.0
    """The same for the agent's connection, which also gets it before the peer has reported a loss."""
    renewals: int = 0
    status_renewals: int = 0
    """Each change moves new HTTP requests, or those of the agent, to new connections."""
    is_distant: bool = False
    """Whether the pings of the agent's connection get more time."""

    @property
    def is_active(self) -> bool:
        """Return whether the applications' connections take the detour."""
        return bool(self.gateways or self.connect_timeout_s)


@dataclass(frozen=True)
class Avoidance:
    """The requests because of which a pod is avoided. On trial, the pod gets a small share of the requests."""

    outcomes: Outcomes
    is_on_trial: bool = False


@dataclass(frozen=True)
class View:
    """What the agent has read and tested. Only the applied view has the last three fields."""

    config: Mapping[str, Any] = field(default_factory=dict)
    rules: Mapping[str, Any] = field(default_factory=dict)
    credentials: Mapping[str, str] = field(default_factory=dict, repr=False)
    slices: Sequence[Mapping[str, Any]] | None = None
    services: Mapping[str, Mapping[str, Any]] = field(default_factory=dict, compare=False)
    """The spec of each import's Service and of serving proxies by name. It is empty if the Service is missing."""
    trust_domain: str = ""
    roots: str = ""
    root_ids: Sequence[str] = ()
    issuer: str = ""
    """The ID of the active root, if ``leaf`` is from its current signing key."""
    leaf: Mapping[str, Any] = field(default_factory=dict, repr=False)
    intentions: Sequence[tuple[str, str]] | None = None
    """The sources and actions of the intentions for this proxy, in the order of their precedence."""
    intentions_read_at: float = field(default=0.0, compare=False)
    addresses: Mapping[str, str] = field(default_factory=dict)
    jwks: Mapping[str, str] = field(default_factory=dict)
    failed_hosts: frozenset[str] = frozenset()
    failures: Mapping[str, str] = field(default_factory=dict)
    """Why connections to the applications fail, by export. Callers then prefer other datacenters."""
    tested: frozenset[str] = frozenset()
    """The exports whose test connections have had a result."""
    avoided_pods: Mapping[str, Mapping[Address, Avoidance]] = field(default_factory=dict)
    unreliable_peers: frozenset[str] = frozenset()
    """The peers that respond promptly, although some handshakes with them fail."""
    gateway_pods: Sequence[Address] = ()
    silent_pods: frozenset[Address] = frozenset()
    ended_pods: frozenset[Address] = frozenset()
    """The gateways and proxies whose nodes seem to be lost, and those that have ended normally."""
    sampling: Sampling = field(default_factory=Sampling)
    detours: Mapping[str, Detour] = field(default_factory=dict)
    responsive_peers: frozenset[str] = frozenset()
    logged_pods: Mapping[str, str] = field(default_factory=dict)
    """The pods that the access log can name, by address."""

    @cached_property
    def imports(self) -> Sequence[Import]:
        """Return the ports that this namespace calls."""
        defaults = {"service": "", "outage_s": 0, "overflow": []}  # a stored configuration can lack these keys
        return [
            cast("Import", defaults | {"hostname": each["name"], "exposure": each["name"]} | each)
            for each in self.config.get("imports", ())
        ]

    @cached_property
    def imports_by_key(self) -> Mapping[str, Import]:
        """Return the called ports by their keys."""
        return {each["key"]: each for each in self.imports}

    @cached_property
    def proxy_addresses(self) -> frozenset[str]:
        """Return the addresses from which the namespace's proxies connect, also while they are unready."""
        endpoints = (endpoint for each in self._list_slices(PROXY) for endpoint in each.get("endpoints") or ())
        return frozenset({"127.0.0.1", *(each["addresses"][0] for each in endpoints)})

    @property
    def records_paths(self) -> bool:
        """Return whether the record of requests may contain their paths."""
        return bool(self.config.get("record_paths", True))

    @cached_property
    def exports(self) -> Sequence[Export]:
        """Return the ports that this namespace serves."""
        return list(self.config.get("exports", ()))

    @cached_property
    def keys(self) -> frozenset[str]:
        """Return the keys of all called and served ports."""
        return frozenset(each["key"] for ports in (self.imports, self.exports) for each in ports)

    @property
    def headless_services(self) -> Sequence[HeadlessService]:
        """Return the headless Services that this namespace serves."""
        return list(self.config.get("headless", ()))

    @cached_property
    def peers(self) -> Mapping[str, Peer]:
        """Return the proxies that serve the imports, by identity."""
        return dict(self.config.get("peers", {}))

    @property
    def limits(self) -> Mapping[str, int]:
        """Return the limits of this pod, with the keys of ``DEFAULT_LIMITS``."""
        return DEFAULT_LIMITS | dict(self.config.get("limits", {}))

    @property
    def is_complete(self) -> bool:
        """Return whether all sources have been read once."""
        return bool(self.config and self.rules and self.leaf) and None not in (self.slices, self.intentions)

    def is_own(self, identity: str) -> bool:
        """Return whether a peer is this namespace itself. Calls to it stay in the calling proxy."""
        return identity == self.config.get("identity")

    def is_drained(self, name: str, datacenter: str) -> bool:
        """Return whether a datacenter must get no new requests for a service."""
        drained = self.rules.get("drained", {})
        # A Service may be exported after the drain of its datacenter. The names of members have dots.
        follows_all = EXPORT_SEPARATOR in name and "." not in name
        is_listed = datacenter in drained.get(name, ()) or (follows_all and datacenter in drained.get(ALL, ()))
        return is_listed or self.is_switched_off(name, datacenter)

    def is_switched_off(self, name: str, datacenter: str) -> bool:
        """Return whether a datacenter must not even keep its open connections, because only another one may serve."""
        return bool(self.rules.get("exclusive", {}).get(name, datacenter) != datacenter)

    def is_retired(self, name: str, datacenter: str, state: str) -> bool:
        """Return whether a datacenter has no pods or is switched off, after the user has taken its weight."""
        weights = self.rules.get("weights", {}).get(name, {})
        is_out = state == NO_PODS or self.is_switched_off(name, datacenter)
        return is_out and bool(weights) and not weights.get(datacenter)

    def has_entrance(self, port: Import) -> bool:
        """Return whether an import's Service leads to its listener. Assume that until the Service has been read."""
        spec = self.services.get(port["service"])
        if spec is None:
            return True
        targets = {each["port"]: each.get("targetPort") for each in spec.get("ports") or ()}
        return spec.get("selector") == {PROXY_LABEL: "true"} and targets.get(port["port"]) == port["listen"]

    def is_allowed(self, identity: str) -> bool:
        """Return whether the intentions let another proxy connect."""
        return is_allowed(self.intentions or (), identity)

    def is_refused_on_purpose(self, identity: str) -> bool:
        """Return whether an intention names another proxy, and denies it."""
        return not self.is_allowed(identity) and (identity, "deny") in map(tuple, self.intentions or ())

    @cached_property
    def denials(self) -> Sequence[Denial]:
        """Return the denials for single Services."""
        return find_denials(self.intentions or ())

    def is_denied(self, port: Import) -> bool:
        """Return whether a denial keeps this proxy from an import."""
        target = port.get("target", port["exposure"])
        return any(each.matches_identity(self.config["identity"], target) for each in self.denials)

    def list_callers(self, export: Export) -> dict[str, str]:
        """Return the datacenters of an export's callers by identity, without the callers that a denial blocks."""
        target = export.get("target") or (export["member"]["service"] if "member" in export else export["service"])
        return {
            identity: datacenter
            for identity, datacenter in export["callers"].items()
            if not any(each.matches_identity(identity, target) for each in self.denials)
        }

    def list_admitted(self, port: Import) -> frozenset[str]:
        """Return the namespaces and ranges that may connect to an import. By default, an export admits its team."""
        team = [port["exposure"].partition("/")[0]] if EXPORT_SEPARATOR in port["name"] else []
        return frozenset({self.config["namespace"], *self.config.get("admitted", {}).get(port["exposure"], team)})

    @property
    def place(self) -> str:
        """Return ``CLUSTER/NAMESPACE`` of this proxy."""
        return f"{self.config['datacenter']}/{self.config['namespace']}"

    def get_spiffe_id(self, identity: str, datacenter: str) -> str:
        """Return the name in a proxy's certificate."""
        return f"spiffe://{self.trust_domain}/ns/default/dc/{datacenter}/svc/{identity}"

    def get_server_name(self, identity: str, datacenter: str) -> str:
        """Return the SNI by which mesh gateways route a connection to a namespace's proxies."""
        return f"{identity}.default.{datacenter}.internal.{self.trust_domain}"

    def find_endpoints(self, export: Export, condition: str = "ready") -> list[tuple[str, int]]:
        """Return the addresses of a Service's pods that are ``ready`` or ``serving``. An unset condition is true."""
        if "member" in export:
            return [(address, export["port"]) for address in self._find_member(export["member"], condition)]
        return sorted(
            {
                (endpoint["addresses"][0], port["port"])
                for each in self._list_slices(export["service"])
                for port in each.get("ports") or ()
                if port.get("name", "") == export["port_name"] and (port.get("port") or 0) in VALID_PORTS
                for endpoint in _list_endpoints(each, condition)
            }
        )

    def find_proxies(self) -> list[Address]:
        """Return the addresses of the namespace's ready proxies."""
        return sorted({(each["addresses"][0], MESH_PORT) for each in self._list_ready(PROXY)})

    def find_peer(self, identity: str) -> list[Address]:
        """Return the address of the Service that leads to another namespace's proxies, once it is resolved."""
        peer = self.peers[identity]
        address = self.addresses.get(peer["host"])
        return [(address, peer["port"])] if address else []

    def find_pods(self, export: Export) -> list[Address]:
        """Return the pods for new connections. Like kube-proxy, use terminating pods while no pod is ready."""
        return self.find_endpoints(export) or self.find_endpoints(export, "serving")

    def find_pod_names(self, export: Export) -> dict[str, str]:
        """Return the names of a Service's ready pods by address. An endpoint without a pod has an empty name."""
        endpoints = self._list_ready(export["service"])
        return {each["addresses"][0]: (each.get("targetRef") or {}).get("name", "") for each in endpoints}

    def can_skip_pods(self, export: Export) -> bool:
        """Return whether a proxy should leave out a pod that accepts no connections."""
        if export.get("keeps_failing_pods"):
            return self.has_several_nodes(export)
        return len(self.find_pods(export)) > 1

    def list_hostnames(self, service: str) -> set[str]:
        """Return the hostnames of a headless Service's ready pods."""
        return {each["hostname"] for each in self._list_ready(service) if each.get("hostname")}

    def has_several_nodes(self, export: Export) -> bool:
        """Return whether the ready pods of a Service are on different nodes."""
        return len({each.get("nodeName") for each in self._list_ready(export["service"])}) > 1

    def list_used_slices(self) -> list[Mapping[str, Any]]:
        """Return the EndpointSlices of the proxies and of the Services that they serve."""
        services = {PROXY, *(each["service"] for each in self.headless_services)}
        services |= {each["member"]["service"] if "member" in each else each["service"] for each in self.exports}
        return [each for service in sorted(services) for each in self._list_slices(service)]

    def get_detour(self, identity: str) -> Detour:
        """Return the detour to a peer."""
        return self.detours.get(identity, Detour())

    def _find_member(self, member: Member, condition: str) -> list[str]:
        """Return at most one address. During a restart, a Service can list both the old pod and the new one."""
        found = [
            each for each in self._list_ready(member["service"], condition) if get_hostname(each) == member["hostname"]
        ]
        found.sort(key=lambda each: (bool(each.get("conditions", {}).get("terminating")), each["addresses"]))
        return [each["addresses"][0] for each in found[:1]]

    def _list_ready(self, service: str, condition: str = "ready") -> Iterator[Endpoint]:
        for each in self._list_slices(service):
            yield from _list_endpoints(each, condition)

    def _list_slices(self, service: str) -> Sequence[Mapping[str, Any]]:
        """Return the slices of ``[NAMESPACE/]SERVICE``."""
        return self._slices_by_service.get(service, ())

    @cached_property
    def _slices_by_service(self) -> Mapping[str, Sequence[Mapping[str, Any]]]:
        own = self.config.get("namespace")
        manual = set(self.config.get("manual_services", ()))
        found: dict[str, list[Mapping[str, Any]]] = {}
        for each in self.slices or ():
            namespace = each["metadata"].get("namespace", own)
            name = each["metadata"]["labels"][SERVICE_LABEL]
            ranges = self.config.get("endpoint_ranges", {}).get(namespace, ())
            full_name = f"{namespace}/{name}"
            found.setdefault(full_name, []).append(_restrict_slice(each, ranges) if full_name in manual else each)
            if namespace == own:
                found.setdefault(name, []).append(each)
        return found

    def awaits_test(self, export: Export) -> bool:
        """Return whether callers must not leave another datacenter for this export yet."""
        is_due = export.get("has_alternative", False) and not export["host"] and export["key"] not in self.tested
        return is_due and self.get_state(export) == READY

    def get_state(self, export: Export) -> str:
        """Return whether an export is ready for requests, or why not."""
        if self.is_drained(export["name"], self.config["datacenter"]):
            return DRAINED
        if export["jwt"] and export["name"] not in self.jwks:
            return NO_KEYS
        if export["host"]:
            return NO_HOST if export["key"] in self.failed_hosts else READY
        return READY if self.find_endpoints(export) else NO_PODS


def get_member_group(port: Import | Export) -> str:
    """Return the name of the ServiceExport of which a port is a member, or an empty string."""
    member, _, name = port["name"].rpartition(".")
    return name if member and EXPORT_SEPARATOR in name else ""


def has_affinity(port: Import | Export) -> bool:
    """Return whether each client must stay with one of several pods. The name of a member has a dot."""
    return port.get("affinity", False) and "." not in port["name"]
