"""Define exposures, which make a Kubernetes Service available in other namespaces and clusters.

An ``Exposure`` names the datacenters that serve a Service, and the namespaces that call it. Each of these namespaces
runs proxies, which have their own ``ProxySettings``. Proxies route the results of ``split``, so each member of a
headless Service is an exposure of its own.

A ``SharedExposure`` comes from ServiceExports instead of the desired state. All of these share one set of proxies in
each cluster, which a controller configures. The controllers read from each other through shared exposures too.

A ``Site`` can only dial out. One namespace in its hub calls and serves for it, so an exposure names both.

The controller's pod contains this module, so it imports only the standard library.
"""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar, Literal

PROTOCOLS = ("tcp", "http", "http2", "grpc")
PROXY_LABELS = {"meshkit.dev/proxy": "true"}
"""The proxies' pods have no common label such as ``app``, so that no selector of the application matches them."""

EVERYONE = "*"
"""Among the allowed namespaces: a routed Service stays open to all callers in its own cluster."""

PODS_SUFFIX = "-pods"
"""The end of the name of the Service that selects the pods, while the user's own Service selects the proxies."""

# The words that empty a list of an option, and that reset a value.
NONE = "none"
DEFAULT = "default"

OPTIONAL_KEYS = (
    "alias",
    "allowed_ranges",
    "outage_s",
    "overflow",
    "headless",
    "members",
    "member",
    "affinity",
    "keeps_failing_pods",
    "from_file",
    "taken_over",
    "calling_sites",
    "serving_sites",
    "offer",
)
"""Keys of an exposure that earlier releases refuse. They are stored only if they are set."""


@dataclass(frozen=True, order=True)
class Place:
    """A namespace in a datacenter."""

    datacenter: str
    namespace: str

    def __str__(self) -> str:
        return f"{self.datacenter}/{self.namespace}"


SITES_NAMESPACE = "meshkit-sites"


@dataclass(frozen=True, order=True)
class Site:
    """A machine or a cluster that connects to the datacenter ``hub``."""

    name: str
    hub: str

    @property
    def place(self) -> Place:
        """Return the namespace whose proxies call and serve for all sites of the hub."""
        return Place(self.hub, SITES_NAMESPACE)


@dataclass(frozen=True)
class SiteEntry:
    """A site in the desired state. ``key_id`` names the certificates of its file, and is empty until it has one."""

    name: str
    hub: str
    key_id: str = ""
    from_file: bool = False
    """Whether mesh.yaml has named the site. A later file without the site removes it."""

    @property
    def site(self) -> Site:
        """Return the site as exposures name it."""
        return Site(self.name, self.hub)


@dataclass(frozen=True)
class Source:
    """A datacenter that serves an exposure, from the Service's pods or from an external ``host``."""

    datacenter: str
    host: str = ""


@dataclass(frozen=True)
class ExposedPort:
    """A port of a Service. Proxies listen for it on ``proxy_port``, which is unique in the federation."""

    name: str
    port: int
    protocol: str
    proxy_port: int = field(default=0, compare=False)


@dataclass(frozen=True)
class Member:
    """A pod of a headless Service. ``proxy_ports`` has the proxies' port for each port of the exposure."""

    hostname: str
    proxy_ports: tuple[int, ...] = ()


@dataclass(frozen=True)
class Jwt:
    """The tokens that requests need. ``keys`` is a public JWKS, its URL, or empty for the issuer's own keys."""

    issuer: str
    audiences: tuple[str, ...] = ()
    keys: str = ""


CLAUSE_NOUNS = {
    "from": "serving cluster",
    "to": "caller",
    "allow-namespace": "allowed namespace",
    "allow-range": "allowed range",
}


@dataclass(frozen=True, order=True)
class Clause:
    """A serving datacenter, caller, allowed namespace or range of an exposure, as an option of ``expose delete``."""

    option: Literal["from", "to", "allow-namespace", "allow-range"]
    value: str

    @property
    def argument(self) -> str:
        """Return a text such as ``--to aks/shop``."""
        return f"--{self.option} {shlex.quote(self.value)}"

    def __str__(self) -> str:
        return f"{CLAUSE_NOUNS[self.option]} {self.value}"


@dataclass(frozen=True)
class Exposure:
    """A Service that ``callers`` reach as ``hostname``. ``allowed`` namespaces may use the callers' Services too.

    ``name`` is unique in the federation. It identifies the exposure in proxies, traffic rules and metrics.
    """

    name: str
    namespace: str
    service: str
    sources: tuple[Source, ...] = ()
    callers: tuple[Place, ...] = ()
    ports: tuple[ExposedPort, ...] = ()
    allowed: tuple[str, ...] = ()
    jwt: Jwt | None = None
    release: str = ""
    """The Helm release whose own Service has this name in the serving namespaces."""
    alias: str = ""
    """The name of the callers' Services, if an exposure from another namespace already had it as its ``name``."""
    allowed_ranges: tuple[str, ...] = ()
    """The CIDRs that may use the callers' Services too, such as those of a load balancer."""
    outage_s: float = 0
    """How long open connections survive a silent link if several datacenters serve, or 0 for the default."""
    overflow: tuple[int, ...] = ()
    """The HTTP statuses after which the calling proxy repeats a request in the next ready datacenter."""
    headless: bool = False
    members: tuple[Member, ...] = ()
    member: str = ""
    """The hostname of the one member, in the results of ``split``."""
    affinity: bool = False
    """Whether each caller stays with one pod, because the Service has ``sessionAffinity: ClientIP``."""
    keeps_failing_pods: bool = False
    """Whether pods that hang or fail still get their share of the requests."""
    from_file: tuple[Clause, ...] = ()
    """The clauses that came from mesh.yaml. A later file removes those that it no longer has."""
    taken_over: tuple[Place, ...] = ()
    """The callers whose own Service with this name selects the proxies, instead of an imported one."""
    calling_sites: tuple[Site, ...] = ()
    serving_sites: tuple[Site, ...] = ()
    """The sites behind the callers and the sources in ``SITES_NAMESPACE``. A hub prefers its first serving site."""
    offer: str = ""
    """The name under which the serving sites offer their application. ``service`` then leads to their junction."""

    is_shared: ClassVar[bool] = False
    """Whether the exposure uses the clusters' shared proxies, which a controller configures."""

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> Exposure:
        """Create an exposure from parsed JSON. Raise TypeError for unknown keys."""
        lists = {"sources": Source, "callers": Place, "ports": ExposedPort}
        values: dict[str, Any] = {key: tuple(kind(**each) for each in entry[key]) for key, kind in lists.items()}
        jwt = entry["jwt"] and Jwt(**entry["jwt"] | {"audiences": tuple(entry["jwt"]["audiences"])})
        values |= {key: tuple(entry.get(key, ())) for key in ("allowed", "allowed_ranges", "overflow")}
        values["members"] = tuple(
            Member(**e | {"proxy_ports": tuple(e["proxy_ports"])}) for e in entry.get("members", ())
        )
        values["from_file"] = tuple(Clause(**each) for each in entry.get("from_file", ()))
        values["taken_over"] = tuple(Place(**each) for each in entry.get("taken_over", ()))
        for key in ("calling_sites", "serving_sites"):
            values[key] = tuple(Site(**each) for each in entry.get(key, ()))
        return cls(**{**entry, **values, "jwt": jwt})

    def to_json(self) -> dict[str, Any]:
        """Return the entry that ``from_json`` reads."""
        return {key: value for key, value in asdict(self).items() if value or key not in OPTIONAL_KEYS}

    @property
    def hostname(self) -> str:
        """Return the name of the Service that callers use."""
        return self.alias or self.name

    @property
    def hostnames(self) -> tuple[str, ...]:
        """Return the hostnames of the members."""
        return tuple(each.hostname for each in self.members)

    @property
    def dns_name(self) -> str:
        """Return the name that callers resolve, such as ``db``, or ``db-0.db`` for a member."""
        return f"{self.member}.{self.hostname}" if self.member else self.hostname

    @property
    def import_name(self) -> str:
        """Return the name of the Service that selects the proxies. A member's may be shortened, so it has a hash."""
        if not self.member:
            return self.hostname
        digest = hashlib.sha256(self.dns_name.encode()).hexdigest()[:8]
        return f"meshkit-{self.member}"[:54] + f"-{digest}"

    @property
    def service_key(self) -> str:
        """Return the name by which the serving proxies find the application's Service."""
        return self.service

    @property
    def pod_hostname(self) -> str:
        """Return the hostname of a member's pod. The members of a ServiceExport also name their cluster."""
        return self.member.partition(".")[0]

    @property
    def traffic_name(self) -> str:
        """Return the name in metrics. Traffic rules never have a member's name, so they don't apply to members."""
        return f"{self.member}.{self.name}" if self.member else self.name

    def split(self) -> tuple[Exposure, ...]:
        """Return what proxies route: the exposure itself, or one exposure for each member of a headless Service."""
        if not self.headless or self.member:
            return (self,)

        def narrow(member: Member) -> Exposure:
            pairs = zip(self.ports, member.proxy_ports, strict=True)
            ports = tuple(replace(port, proxy_port=number) for port, number in pairs)
            return replace(self, member=member.hostname, ports=ports)

        return tuple(map(narrow, self.members))

    @property
    def datacenters(self) -> tuple[str, ...]:
        """Return the datacenters that serve the exposure."""
        return tuple(source.datacenter for source in self.sources)

    @property
    def servers(self) -> tuple[Place, ...]:
        """Return the namespaces that serve the exposure."""
        return tuple(Place(name, self.namespace) for name in self.datacenters)

    @property
    def full_name(self) -> str:
        """Return ``NAMESPACE/NAME``, which commands accept even if other namespaces expose the same name."""
        return f"{self.namespace}/{self.hostname}"

    @property
    def target(self) -> str:
        """Return the application's Service as ``NAMESPACE/NAME``. A denial applies to all exposures of that Service."""
        return f"{self.namespace}/{self.hostname if self.release or self.offer else self.service}"

    @property
    def server_names(self) -> tuple[str, ...]:
        """Return the serving sites, or else the serving datacenters."""
        return tuple(each.name for each in self.serving_sites) or self.datacenters

    @property
    def caller_names(self) -> tuple[str, ...]:
        """Return the calling namespaces, and the calling sites instead of their hubs' namespaces."""
        namespaces = (str(self.get_origin(each)) for each in self.callers if not self.list_calling_sites(each))
        return *namespaces, *(each.name for each in self.calling_sites)

    @property
    def arguments(self) -> tuple[str, ...]:
        """Return the arguments with which ``meshkit expose`` names the application."""
        offers = tuple(f"{each.name}/{self.offer}" for each in self.serving_sites)
        return offers or tuple(f"{place}/{self.service}" for place in self.servers)

    def list_calling_sites(self, place: Place) -> list[str]:
        """Return the sites that call through a namespace."""
        return [each.name for each in self.calling_sites if each.place == place]

    def list_serving_sites(self, place: Place) -> list[str]:
        """Return the sites that serve through a namespace."""
        return [each.name for each in self.serving_sites if each.place == place]

    @property
    def clauses(self) -> tuple[Clause, ...]:
        """Return the parts that users can remove one by one."""
        return (
            *(Clause("from", name) for name in self.server_names),
            *(Clause("to", name) for name in self.caller_names),
            *(Clause("allow-namespace", name) for name in self.allowed),
            *(Clause("allow-range", cidr) for cidr in self.allowed_ranges),
        )

    def without(self, clauses: Collection[Clause]) -> Exposure:
        """Return a copy without these clauses. The last takeover also ends the admission of all namespaces."""
        taken_over = tuple(each for each in self.taken_over if Clause("to", str(each)) not in clauses)
        if self.taken_over and not taken_over:
            clauses = {*clauses, Clause("allow-namespace", EVERYONE)}
        calling, unused_callers = _remove_sites(self.calling_sites, clauses, "to")
        serving, unused_sources = _remove_sites(self.serving_sites, clauses, "from")
        clauses = {*clauses, *unused_callers, *unused_sources}
        return replace(
            self,
            calling_sites=calling,
            serving_sites=serving,
            sources=tuple(each for each in self.sources if Clause("from", each.datacenter) not in clauses),
            callers=tuple(each for each in self.callers if Clause("to", str(each)) not in clauses),
            allowed=tuple(each for each in self.allowed if Clause("allow-namespace", each) not in clauses),
            allowed_ranges=tuple(each for each in self.allowed_ranges if Clause("allow-range", each) not in clauses),
            from_file=tuple(each for each in self.from_file if each not in clauses),
            taken_over=taken_over,
        )

    def without_places(self, *, datacenters: Collection[str] = (), callers: Collection[Place] = ()) -> Exposure:
        """Return a copy without these serving datacenters and callers."""
        return self.without(
            {*(Clause("from", name) for name in datacenters), *(Clause("to", str(place)) for place in callers)}
        )

    def list_guests(self, place: Place) -> tuple[str, ...]:
        """Return the further namespaces that a caller's proxies admit, which can include ``EVERYONE``."""
        if self.list_calling_sites(place):
            return ()
        return tuple(each for each in self.allowed if each != EVERYONE or self.is_routed(place))

    def list_ranges(self, place: Place) -> tuple[str, ...]:
        """Return the CIDRs that a caller's proxies admit. A site must not give anything else access in its hub."""
        return () if self.list_calling_sites(place) else self.allowed_ranges

    def get_origin(self, caller: Place) -> Place:
        """Return the namespace whose pods call through a caller's proxies."""
        return caller

    def get_import_port_name(self, port: ExposedPort) -> str:
        """Return the name of a port in the Service that selects the proxies."""
        return port.name

    def has_name(self, name: str) -> bool:
        """Return whether callers or metrics use this name for the exposure."""
        return name in (self.hostname, self.name)

    def is_routed(self, place: Place) -> bool:
        """Return whether a caller's Service belongs to a release or to the user, instead of to meshkit."""
        return (bool(self.release) and place in self.servers) or place in self.taken_over

    def get_key(self, port: ExposedPort) -> str:
        """Return the name of a port in proxies."""
        return f"{self.traffic_name.replace('.', '_')}.{port.port}"

    def __str__(self) -> str:
        return f"{self.hostname} from {' and '.join(self.server_names)} to {' and '.join(self.caller_names)}"


def _remove_sites(
    sites: Sequence[Site], clauses: Collection[Clause], option: Literal["from", "to"]
) -> tuple[tuple[Site, ...], set[Clause]]:
    """Return the sites that no clause names by themselves or by their hub, and the clauses of hubs that keep none."""
    hubs = {each: Clause(option, each.hub if option == "from" else str(each.place)) for each in sites}
    kept = tuple(each for each in sites if Clause(option, each.name) not in clauses and hubs[each] not in clauses)
    return kept, {*hubs.values()} - {hubs[each] for each in kept}


def split_all(exposures: Iterable[Exposure]) -> list[Exposure]:
    """Return the results of ``split`` for several exposures."""
    return [each for exposure in exposures for each in exposure.split()]


@dataclass(frozen=True)
class ProxySettings:
    """The user's settings for the proxies of a namespace, which may not have any yet. 0 stands for the default."""

    datacenter: str
    namespace: str
    replicas: int = 0
    workers: int = 0
    cpu_millis: int = 0
    cpu_limit_millis: int = 0
    memory_bytes: int = 0
    memory_limit_bytes: int = 0
    connections: int = 0
    window_bytes: int = 0
    agent_cpu_millis: int = 0
    agent_cpu_limit_millis: int = 0
    agent_memory_bytes: int = 0
    agent_memory_limit_bytes: int = 0
    access_log: str = ""
    """``errors`` or ``all``, or empty if the log is off."""
    hides_paths: bool = False
    """Whether the record of requests and the spans leave out URL paths."""
    otlp_collector: str = ""
    """The ``HOST:PORT`` that gets spans, or empty if the proxies create none."""

    def to_json(self) -> dict[str, Any]:
        """Return the entry in the desired state. Earlier releases refuse newer keys, so omit them if unset."""
        newer = ("access_log", "hides_paths", "otlp_collector")
        return {key: value for key, value in asdict(self).items() if value or key not in newer}

    @property
    def place(self) -> Place:
        """Return the namespace of the proxies."""
        return Place(self.datacenter, self.namespace)


@dataclass(frozen=True)
class ExposeRequest:
    """The arguments of ``meshkit expose``, or an entry in mesh.yaml, before they are compared with the clusters."""

    services: Sequence[str]
    to: Sequence[str] = ()
    name: str = ""
    ports: Sequence[int] = ()
    protocols: Sequence[str] = ()
    host: str = ""
    allowed: Sequence[str] = ()
    jwt: Jwt | None = None
    allowed_ranges: Sequence[str] | None = None
    outage: str | float | None = None
    overflow: Sequence[int | str] | None = None
    avoid_failing_pods: bool | None = None
    """These four replace the exposure's values unless they are None."""
    proxy_settings: Sequence[str] = ()
    take_over: bool = False
    weights: Mapping[str, int] | None = None
    """The weights that an entry sets, unless they are None."""


SHARED_NAMESPACE = "meshkit-system"
CONTROLLER = "meshkit-controller"
CONTROLLER_PORT = 8080

STANDARD_ZONE = "clusterset.local"
OWN_ZONE = "meshkit.local"
"""The zone for federations in which GKE's own multi-cluster Services use the standard one."""

MAX_NAME = 63


@dataclass(frozen=True)
class Part:
    """A member of a headless Service, or those ports of another Service that the same datacenters serve."""

    sources: tuple[Source, ...]
    ports: tuple[ExposedPort, ...]
    member: str = ""


@dataclass(frozen=True)
class SharedExposure(Exposure):
    """The ServiceExports with one name. ``callers`` are shared proxies, and ``allowed`` are the calling namespaces.

    Members are named ``HOSTNAME.CLUSTER``. Each cluster chooses its own ``proxy_port``.
    """

    zone: str = NONE
    parts: tuple[Part, ...] | None = None
    """None in the results of ``split``."""
    port_names: tuple[tuple[str, int, str], ...] = ()
    """The datacenter, number and name of each port whose name differs from that in the oldest export."""

    is_shared: ClassVar[bool] = True

    @property
    def servers(self) -> tuple[Place, ...]:
        """Return the proxies that serve the exposure."""
        return list_shared_places(self.datacenters)

    @property
    def dns_name(self) -> str:
        """Return the name that callers resolve. Without a zone, it is relative to the proxies' namespace."""
        if self.zone == NONE:
            return self.import_name
        return f"{super().dns_name}.{self.namespace}.svc.{self.zone}"

    @property
    def import_name(self) -> str:
        """Return the name of the Service that selects the proxies. The hash keeps a-b/c and a/b-c apart."""
        digest = hashlib.sha256(self.traffic_name.encode()).hexdigest()
        stem = f"{self.hostname}-{self.namespace}-{self.pod_hostname}".rstrip("-")
        name = f"{stem}-{digest[:8]}"
        # A team can vary the dropped end of a long name, and search for the hash of another team's name.
        return name if len(name) <= MAX_NAME else f"{stem[:38]}-{digest[:24]}"

    @property
    def service_key(self) -> str:
        """Return the application's Service with its namespace, because the proxies run in another one."""
        return f"{self.namespace}/{self.service}"

    def get_origin(self, caller: Place) -> Place:
        """Return the Service's own namespace in the caller's cluster."""
        return Place(caller.datacenter, self.namespace)

    def get_import_port_name(self, port: ExposedPort) -> str:
        """Return a name from the number, because merged exports can have an unnamed port among others."""
        return f"port-{port.port}"

    def split(self) -> tuple[Exposure, ...]:
        """Return one exposure for each part."""
        return (self,) if self.parts is None else self._split_parts

    @cached_property
    def _split_parts(self) -> tuple[Exposure, ...]:
        return tuple(
            replace(self, sources=part.sources, ports=part.ports, member=part.member, parts=None)
            for part in self.parts or ()
        )

    def with_port_names(self, datacenter: str) -> SharedExposure:
        """Return the exposure with the names that its ports have in a datacenter's Service."""
        names = {number: name for where, number, name in self.port_names if where == datacenter}
        if not names:
            return self

        def rename(ports: Sequence[ExposedPort]) -> tuple[ExposedPort, ...]:
            return tuple(replace(port, name=names.get(port.port, port.name)) for port in ports)

        parts = self.parts and tuple(replace(part, ports=rename(part.ports)) for part in self.parts)
        return replace(self, ports=rename(self.ports), parts=parts)

    def list_keys(self) -> list[str]:
        """Return the names of all ports in proxies."""
        return [part.get_key(port) for part in self.split() for port in part.ports]

    def with_listeners(self, listeners: Mapping[str, int]) -> SharedExposure:
        """Return a copy with the ports of one cluster's proxies, which are given by key."""

        def assign(each: Exposure) -> tuple[ExposedPort, ...]:
            return tuple(replace(port, proxy_port=listeners.get(each.get_key(port), 0)) for port in each.ports)

        parts = tuple(Part(each.sources, assign(each), each.member) for each in self.split())
        return replace(self, ports=assign(self), parts=parts)


def list_shared_places(datacenters: Iterable[str]) -> tuple[Place, ...]:
    """Return the shared proxies of these datacenters."""
    return tuple(Place(name, SHARED_NAMESPACE) for name in datacenters)


def expose_controllers(datacenters: Sequence[str], zone: str) -> tuple[SharedExposure, ...]:
    """Return an exposure of each datacenter's controller, through which the other controllers read its exports."""
    callers = list_shared_places(datacenters)
    return tuple(
        SharedExposure(
            name=f"meshkit-exports-{name}",
            alias=f"exports-{name}",
            namespace=SHARED_NAMESPACE,
            service=CONTROLLER,
            sources=(Source(name),),
            callers=callers,
            ports=(ExposedPort("http", CONTROLLER_PORT, "http"),),
            zone=zone,
        )
        for name in datacenters
    )


def is_controller(exposure: Exposure) -> bool:
    """Return whether an exposure leads to a controller, and not to an application."""
    return exposure.is_shared and exposure.namespace == SHARED_NAMESPACE
