"""Derive each proxy's identity and configuration from its site and the exposures.

A ``Site`` has what a namespace's proxies must know about their surroundings. meshkit adds the exposures of ``meshkit
expose``, and a controller adds those of ServiceExports, so both kinds of proxies get the same form of configuration. It
has a digest, which the proxies report after applying it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass
from fnmatch import fnmatchcase
from typing import Any

from meshkit.base.model.exposure import PODS_SUFFIX, ExposedPort, Exposure, Place, is_controller, split_all
from meshkit.services.expose.pod.denials import create_identity
from meshkit.services.expose.pod.proxy_names import MESH_PORT, PROXY
from meshkit.services.expose.pod.proxy_view import Export, HeadlessService, Import, Json, Member, Peer

CONTROLLER_SETTINGS = "meshkit-exports"
"""The ConfigMap with the settings of a controller."""

SYSTEM_NAMESPACES = ("kube-*", "openshift", "openshift-*", "gke-*", "gmp-*", "*-system")
"""The namespaces that take part in ServiceExports only if the operator names them exactly."""

# Keys of a site's options. They are no fields, because a running controller refuses unknown fields.
POLICY_ENTRIES = "policy_entries"
"""The number of ports or ranges that the network plugin keeps for each caller, if it has a limit."""

ENDPOINT_RANGES = "endpoint_ranges"
"""The CIDRs to which exported Services without a selector may lead, by namespace."""


@dataclass(frozen=True)
class Site:
    """The surroundings of a namespace's proxies. ``options`` go into their configuration unchanged."""

    datacenter: str
    namespace: str
    consul_namespace: str
    consul: str
    gateway: str
    gateway_port: int
    scrapers: Sequence[str]
    """The namespaces that may read the metrics."""
    options: Mapping[str, Any]

    @property
    def place(self) -> Place:
        """Return the namespace of the proxies."""
        return Place(self.datacenter, self.namespace)

    @property
    def agent_readers(self) -> tuple[str, ...]:
        """Return the namespaces that may read the agents' pages, starting with Consul's."""
        return (self.consul_namespace, "kube-system", *self.scrapers)


@dataclass(frozen=True)
class ControllerSettings:
    """What the operator has decided for a cluster's controller of ServiceExports."""

    site: Site
    clusters: Sequence[str]
    zone: str
    namespaces: Sequence[str] = ()

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> ControllerSettings:
        """Create settings from parsed JSON. Raise TypeError for unknown keys."""
        return cls(**{**entry, "site": Site(**entry["site"])})

    @property
    def digest(self) -> str:
        """Return the text that a controller adds to the proxies' configuration after applying these settings."""
        return create_digest(asdict(self))

    def admits(self, namespace: str) -> bool:
        """Return whether a namespace may export and import Services."""
        if namespace in (self.site.namespace, self.site.consul_namespace):
            return False
        if any(fnmatchcase(namespace, pattern) for pattern in SYSTEM_NAMESPACES):
            return namespace in self.namespaces
        return any(fnmatchcase(namespace, pattern) for pattern in self.namespaces or ("*",))


def create_digest(value: Any) -> str:
    """Return a short hash of a JSON value, in which the order of keys doesn't count."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]


def get_identity(place: Place) -> str:
    """Return the Consul service of a namespace's proxies."""
    return create_identity(str(place))


def create_config(site: Site, exposures: Sequence[Exposure], **more: Any) -> Json:
    """Return the configuration of a namespace's proxies, with a digest that they report after applying it."""
    place = site.place
    called = [each for each in exposures if place in each.callers]
    served = [each for each in exposures if place in each.servers]
    served_parts = [each for each in split_all(served) if place in each.servers]
    taken = {each.hostname for each in called if place in each.taken_over}
    config: Json = {
        "identity": get_identity(place),
        "datacenter": site.datacenter,
        "namespace": site.namespace,
        "consul": site.consul,
        "peers": {get_identity(peer): _create_peer(site, peer) for each in called for peer in each.servers},
        "imports": [_create_import(each, port, place) for each in split_all(called) for port in each.ports],
        "exports": [_create_export(each, port, site.datacenter, taken) for each in served_parts for port in each.ports],
        "headless": [
            HeadlessService(exposure=each.full_name, service=each.service, members=list(each.hostnames))
            for each in served
            if each.headless and not each.is_shared  # a controller adds missing members itself
        ],
        "names": {get_identity(caller): str(caller) for each in served for caller in each.callers},
        "admitted": _list_admitted(called, place),
        **site.options,
        **more,
    }
    return {**config, "digest": hashlib.sha256(json.dumps(config).encode()).hexdigest()[:16]}


def _list_admitted(called: Sequence[Exposure], place: Place) -> dict[str, list[str]]:
    """Return the further namespaces and the ranges by exposure, unless they are those of ``View.list_admitted``."""
    found = {}
    for each in called:
        admitted = [*each.list_guests(place), *each.list_ranges(place)]
        if admitted != ([each.namespace] if each.is_shared else []) and not is_controller(each):
            found[each.full_name] = admitted
    return found


def _create_peer(site: Site, peer: Place) -> Peer:
    if peer.datacenter == site.datacenter:
        return Peer(datacenter=site.datacenter, host=f"{PROXY}.{peer.namespace}.svc", port=MESH_PORT)
    return Peer(datacenter=peer.datacenter, host=site.gateway, port=site.gateway_port)


def _create_import(exposure: Exposure, port: ExposedPort, place: Place) -> Import:
    found = Import(
        key=exposure.get_key(port),
        name=exposure.traffic_name,
        exposure=exposure.full_name,
        service=exposure.import_name,
        hostname=exposure.dns_name,
        port=port.port,
        protocol=port.protocol,
        listen=port.proxy_port,
        peers={place.datacenter: get_identity(place) for place in exposure.servers},
        outage_s=exposure.outage_s,
        overflow=[] if port.protocol == "tcp" else list(exposure.overflow),
    )
    if exposure.target != exposure.full_name:
        found["target"] = exposure.target
    if exposure.is_routed(place):
        found["is_routed"] = True
    _add_switches(found, exposure)
    return found


def _create_export(exposure: Exposure, port: ExposedPort, datacenter: str, taken: Collection[str]) -> Export:
    """Return a served port. The ``taken`` Services lead to the proxies, so others have their pods."""
    export = Export(
        key=exposure.get_key(port),
        name=exposure.traffic_name,
        port=port.port,
        protocol=port.protocol,
        service=exposure.service_key + (PODS_SUFFIX if exposure.service_key in taken else ""),
        port_name=port.name,
        host=next(source.host for source in exposure.sources if source.datacenter == datacenter),
        callers={get_identity(place): place.datacenter for place in exposure.callers},
        jwt=asdict(exposure.jwt) if exposure.jwt else None,
        has_alternative=len(exposure.sources) > 1,
    )
    if not exposure.is_shared:
        export["target"] = exposure.target
    if port.protocol == "http" and exposure.dns_name != exposure.traffic_name:  # the Host of direct requests
        export["hostname"] = exposure.dns_name
    if exposure.member:
        export["service"] = ""
        export["member"] = Member(service=exposure.service_key, hostname=exposure.pod_hostname)
    _add_switches(export, exposure)
    return export


def _add_switches(port: Import | Export, exposure: Exposure) -> None:
    """Add only the switches that are on, because the configuration of all ports must fit into a ConfigMap."""
    if exposure.affinity:
        port["affinity"] = True
    if exposure.keeps_failing_pods:
        port["keeps_failing_pods"] = True
