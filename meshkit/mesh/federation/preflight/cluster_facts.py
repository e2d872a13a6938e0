"""Read the state of a cluster for the preflight checks.

``observe`` reads everything at once, and the checks evaluate its result without further requests. Missing permissions
are facts too, so that preflight lists them all instead of failing at the first read.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Permission, Ref
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all, call_each, call_together
from meshkit.mesh.consul import gateway_service
from meshkit.mesh.consul.consul_names import GATEWAY_SERVICE, SERVER_SELECTOR
from meshkit.mesh.consul.mesh_images import get_server_version
from meshkit.mesh.federation.charts.chart_interface import VERBS
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.mesh.federation.markers import Marker, read_marker
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.preflight.node_capacity import NODE_FIELDS, Capacity, allow_for_autoscaler, read_capacity

DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"

SERVICE_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "spec.type",
    "spec.clusterIP",
    "spec.ports.port",
    "status.loadBalancer",
)
"""The fields of Services that preflight reads. Whole Services need much memory in large clusters."""

REVIEWS_AT_ONCE = 16


def get_required_permissions(namespace: str) -> tuple[Permission, ...]:
    """Return the permissions that ``federate``, ``leave`` and ``destroy`` need with every chart."""
    inside = {
        "": ("secrets", "configmaps", "services", "serviceaccounts"),
        "apps": ("statefulsets", "deployments"),
        "policy": ("poddisruptionbudgets",),
        "networking.k8s.io": ("networkpolicies",),
        "rbac.authorization.k8s.io": ("roles", "rolebindings"),
        "coordination.k8s.io": ("leases",),
    }
    wanted = [
        Permission(verb, resource, group, namespace)
        for group, resources in inside.items()
        for resource in resources
        for verb in VERBS
    ]
    wanted += [Permission(verb, "persistentvolumeclaims", "", namespace) for verb in ("list", "delete")]
    wanted += [Permission(verb, "pods", "", namespace) for verb in ("get", "list")]
    # WebSockets start with a GET, and API servers from 1.35 also require create.
    wanted += [Permission(verb, "pods/portforward", "", namespace) for verb in ("get", "create")]
    wanted += [Permission(verb, "namespaces") for verb in ("get", "create", "patch", "delete")]
    wanted += [
        Permission("update", "secrets", "", namespace),  # Helm updates its releases
        Permission("get", "pods/log", "", namespace),
        Permission("list", "events", "", namespace),
        Permission("list", "cronjobs", "batch", namespace),
        # For the probe agent's Role, because users can't grant permissions that they lack.
        Permission("update", "configmaps", "", namespace),
        Permission("list", "services"),
        Permission("list", "nodes"),
        Permission("list", "storageclasses", "storage.k8s.io"),
        Permission("list", "statefulsets", "apps"),
    ]
    return tuple(wanted)


@dataclass(frozen=True)
class ClusterFacts:
    """The state of a cluster before the installation."""

    datacenter: str
    version: str
    uid: str
    skew_s: float
    """The cluster's time minus this machine's, in seconds."""
    context: str = ""
    refused: tuple[Permission, ...] = ()
    storage_class: str = ""
    """The StorageClass that the servers' volumes would get, or an empty string."""
    wanted_storage_class: str = ""
    has_load_balancer: bool = False
    """Whether a Service has a load balancer's address."""
    may_have_load_balancer: bool = False
    """Whether a Service has a load balancer's address, or the nodes belong to a cloud."""
    has_private_nodes: bool = False
    """Whether a node has no public address, so that it reaches other clouds through a NAT."""
    platform: str = ""
    features: frozenset[str] = frozenset()
    """The keys of the cluster's features in ``platforms.yaml``."""
    is_ipv6: bool = False
    """Whether IPv6 is the cluster's only or first address family."""
    keeps_load_balancer: bool = False
    """Whether the mesh gateway's Service exists, and stays internal or public."""
    capacity: Capacity = field(default_factory=Capacity)
    port_holders: tuple[str, ...] = ()
    """Other Services with a load balancer on the mesh gateway's port."""
    platform_refused: tuple[str, ...] = ()
    """Resources that the official chart needs on this platform and that the credentials can't create."""
    namespace_phase: str = ""
    foreign_consul: tuple[str, ...] = ()
    """StatefulSets of Consul servers that meshkit did not install."""
    has_servers: bool = False
    """Whether the namespace has Consul servers."""
    consul_version: str = ""
    """The version of the Consul servers in the namespace, or an empty string if it is unknown."""
    lives_in: str = ""
    """Another namespace in which meshkit installed Consul."""
    marker: Marker | None = None


def observe(kube: Kube, datacenter: Datacenter, clock: Clock, for_chart: Sequence[Permission] = ()) -> ClusterFacts:
    """Read the state of a cluster. ``for_chart`` are the further permissions that the federation's chart needs."""
    version = kube.version()
    skew = (kube.clock() - clock.now()).total_seconds()
    facts = ClusterFacts(
        datacenter=datacenter.name,
        version=version,
        uid="",
        skew_s=skew,
        context=datacenter.context,
        platform=datacenter.platform,
    )
    needed = (*get_required_permissions(datacenter.namespace), *for_chart)
    found, errors = call_all(
        {
            "refused": partial(_find_missing_permissions, kube, needed),
            "system": partial(kube.get, Ref("Namespace", "kube-system")),
            "objects": partial(_read_objects, facts, kube, datacenter),
        }
    )

    def require(name: str) -> Any:
        if name in errors:
            raise errors[name]
        return found[name]

    # Preflight lists the missing permissions, so the errors of these reads would add nothing.
    refused = require("refused")
    unreadable = {p.resource for p in refused if p.verb in ("get", "list")}
    system = None if "namespaces" in unreadable else require("system")
    if unreadable.isdisjoint({"namespaces", "configmaps", "storageclasses", "statefulsets", "services", "nodes"}):
        facts = require("objects")
    return replace(facts, uid=str(system["metadata"]["uid"]) if system else "", refused=refused)


def _find_missing_permissions(kube: Kube, needed: Sequence[Permission]) -> tuple[Permission, ...]:
    """Return the permissions that the credentials lack. One question settles a namespace in which they allow all."""
    namespaces = {each.namespace for each in needed if each.namespace}
    settled = {namespace for namespace in namespaces if kube.can(Permission("*", "*", "*", namespace))}
    asked = [each for each in needed if each.namespace not in settled]
    answers = call_each(kube.can, asked, limit=REVIEWS_AT_ONCE)
    return tuple(each for each, allowed in zip(asked, answers, strict=True) if not allowed)


def _read_objects(facts: ClusterFacts, kube: Kube, datacenter: Datacenter) -> ClusterFacts:
    """Return the facts with additional facts from the cluster's objects, which need permission to read."""
    namespace = datacenter.namespace
    found, marker, servers, nodes, services, classes, features, public = call_together(
        partial(kube.get, Ref("Namespace", namespace)),
        partial(read_marker, kube, namespace),
        partial(kube.list, "StatefulSet", selector=SERVER_SELECTOR),
        partial(kube.list, "Node", only=NODE_FIELDS),
        partial(kube.list, "Service", only=SERVICE_FIELDS),
        partial(kube.list, "StorageClass"),
        partial(read_features, kube),
        partial(kube.get, Ref("Service", GATEWAY_SERVICE, namespace)),
    )
    ours = next((s for s in servers if s["metadata"]["namespace"] == namespace), None)
    elsewhere = {s["metadata"]["namespace"] for s in servers} - {namespace}
    marked = next((place for place in sorted(elsewhere) if _is_marked(kube, place)), "")
    wanted = str(get_value(datacenter.values, "server.storageClass") or "")
    has_load_balancer = any((s.get("status", {}).get("loadBalancer") or {}).get("ingress") for s in services)
    return replace(
        facts,
        storage_class=_find_storage_class(classes, wanted),
        wanted_storage_class=wanted,
        has_load_balancer=has_load_balancer,
        may_have_load_balancer=has_load_balancer or any(node["spec"].get("providerID") for node in nodes),
        has_private_nodes=any(map(_is_private, nodes)),
        features=features,
        is_ipv6=_is_ipv6(services),
        keeps_load_balancer=public is not None and not gateway_service.needs_new_load_balancer(datacenter, public),
        capacity=allow_for_autoscaler(kube, read_capacity(nodes, features)),
        port_holders=_find_port_holders(services, datacenter),
        platform_refused=_find_platform_refusals(kube, datacenter),
        namespace_phase=found["status"]["phase"] if found else "",
        foreign_consul=_find_foreign_consul(servers, {namespace if marker else "", marked}),
        has_servers=ours is not None,
        consul_version=get_server_version(ours) if ours else "",
        lives_in=marked,
        marker=marker,
    )


def _is_private(node: Manifest) -> bool:
    types = {address["type"] for address in get_value(node, "status.addresses") or ()}
    return "InternalIP" in types and "ExternalIP" not in types


def _is_ipv6(services: Sequence[Manifest]) -> bool:
    """Return whether the API server's Service, which always has the cluster's first address family, uses IPv6."""
    own = (s for s in services if (s["metadata"]["namespace"], s["metadata"]["name"]) == ("default", "kubernetes"))
    return any(":" in service["spec"].get("clusterIP", "") for service in own)


def _is_marked(kube: Kube, namespace: str) -> bool:
    """Return whether another namespace has meshkit's marker.

    Return False without permission to read other namespaces.
    """
    try:
        return kube.get(Ref("ConfigMap", FEDERATION_CONFIGMAP, namespace)) is not None
    except ForbiddenError:
        return False


def _find_storage_class(classes: Sequence[Manifest], wanted: str) -> str:
    """Return the name of the StorageClass for the servers' volumes, or an empty string if it does not exist.

    By default, this is the cluster's default StorageClass.
    """
    for entry in classes:
        name = str(entry["metadata"]["name"])
        annotations = entry["metadata"].get("annotations") or {}
        if name == wanted or (not wanted and annotations.get(DEFAULT_CLASS) == "true"):
            return name
    return ""


def _find_port_holders(services: Sequence[Manifest], datacenter: Datacenter) -> tuple[str, ...]:
    """Return other Services with a load balancer on the mesh gateway's port, as namespace/name."""
    holders = (
        (s["metadata"]["namespace"], s["metadata"]["name"])
        for s in services
        if s["spec"].get("type") == "LoadBalancer"
        and any(port.get("port") == datacenter.gateway_port for port in s["spec"].get("ports") or ())
    )
    return tuple(f"{n}/{name}" for n, name in holders if (n, name) != (datacenter.namespace, GATEWAY_SERVICE))


def _find_platform_refusals(kube: Kube, datacenter: Datacenter) -> tuple[str, ...]:
    """Return the resources that the official chart needs on this platform and that the credentials can't create."""
    platform = get_platform(datacenter.platform)
    if platform is None:
        return ()
    refused = []
    for name in platform.permissions:
        resource, _, group = name.partition(".")
        if not kube.can(Permission("create", resource, group)):
            refused.append(f"{resource}.{group}")
    return tuple(refused)


def _find_foreign_consul(servers: Sequence[Manifest], managed: set[str]) -> tuple[str, ...]:
    """Return the StatefulSets of Consul servers outside the managed namespaces, as namespace/name."""
    names = ((s["metadata"]["namespace"], s["metadata"]["name"]) for s in servers)
    return tuple(f"{namespace}/{name}" for namespace, name in names if namespace not in managed)
