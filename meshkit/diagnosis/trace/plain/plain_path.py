"""Define the objects on a path: Services with their endpoints, routes, and the decisions of policies."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from meshkit.base.kubernetes import Manifest, get_name
from meshkit.diagnosis.trace.common.application_hop import Destination

PolicyVerdict = Literal["allowed", "denied", "partly", "unknown", "absent"]

Entrance = Literal["cluster IP", "load balancer", "node port", "pod address"]


@dataclass(frozen=True)
class Endpoint:
    """An address behind a Service. ``pod`` is None if no readable pod has the address."""

    address: str
    port: int
    is_ready: bool = True
    node: str = ""
    pod: Manifest | None = field(default=None, compare=False)
    zone: str = ""

    def __str__(self) -> str:
        return f"pod {get_name(self.pod)}" if self.pod else f"endpoint {self.address}"


@dataclass(frozen=True)
class Backend:
    """The Service or single pod that receives connections to ``port``. Lists are None if the user can't read them."""

    context: str
    namespace: str
    name: str
    entrance: Entrance
    port: int
    service: Manifest = field(default_factory=dict)
    service_port: Manifest = field(default_factory=dict)
    endpoints: Sequence[Endpoint] | None = None
    pods: Sequence[Manifest] | None = None
    neighbors: Sequence[Manifest] = ()
    """The pods in the namespace, if the selector matches none."""
    workloads: Sequence[Manifest] = ()
    """The workloads whose pods the selector would match, if it matches none."""
    entry_node: str = ""
    """The node that has the requested address."""
    transport: str = "TCP"

    @property
    def spec(self) -> Manifest:
        """Return the Service's spec, which is empty for a single pod."""
        return self.service.get("spec") or {}

    @property
    def destination(self) -> Destination:
        """Return the Service's selector and target port, with its pods."""
        selector = self.spec.get("selector") or {}
        return Destination(selector=selector, target_port=self.service_port.get("targetPort"), pods=self.pods)

    @property
    def ready(self) -> list[Endpoint]:
        """Return the endpoints that get connections."""
        return [each for each in self.endpoints or () if each.is_ready]

    @property
    def is_empty(self) -> bool:
        """Whether it is known that no endpoint gets connections."""
        return self.endpoints is not None and not self.ready

    @property
    def lacks_port(self) -> bool:
        """Whether the Service forwards only other ports."""
        return bool(self.spec.get("clusterIP", "None") != "None" and not self.service_port)

    @property
    def is_external(self) -> bool:
        """Whether connections arrive through a load balancer or a node port."""
        return self.entrance in ("load balancer", "node port")

    @property
    def source_ranges(self) -> list[str]:
        """Return the ranges to which the load balancer limits its clients."""
        if self.entrance != "load balancer":
            return []
        annotations = self.service["metadata"].get("annotations") or {}
        annotated = annotations.get("service.beta.kubernetes.io/load-balancer-source-ranges", "").split(",")
        ranges = [each.strip() for each in self.spec.get("loadBalancerSourceRanges") or annotated if each.strip()]
        return [] if "0.0.0.0/0" in ranges else ranges

    def __str__(self) -> str:
        return f"{'Service' if self.service else 'pod'} {self.namespace}/{self.name}"


@dataclass(frozen=True)
class Route:
    """The Ingress, Gateway or HTTPRoute for a request. ``text`` describes the problem, or else the rule."""

    context: str
    kind: str
    manifest: Manifest
    text: str
    problem: Literal["", "unmatched", "rejected", "dangling"] = ""
    backend: Backend | None = None
    controller: str = ""
    """The controller of the Ingress's class, such as ``k8s.io/ingress-nginx``."""
    prefix: str = ""
    """The start of the URL path that the rule matches."""
    missing_certificate: str = ""
    """Why the Ingress gives the controller no certificate for the host."""
    correction: Sequence[Manifest] = ()
    """A JSON patch that repairs a dangling reference, if only one value fits."""

    def __str__(self) -> str:
        return f"{self.kind} {self.manifest['metadata']['namespace']}/{get_name(self.manifest)} {self.text}"


@dataclass(frozen=True)
class PolicyCheck:
    """The decision for all endpoints in one direction. ``partly`` depends on the endpoint or the client's address."""

    verdict: PolicyVerdict = "absent"
    text: str = ""
    context: str = ""
    allowing: Manifest = field(default_factory=dict)
    denied: frozenset[str] = frozenset()
    """The addresses of the endpoints that the client's most likely address can't reach."""
    is_translated: bool = False
    allows_pod_address: bool = False
    """Whether a rule allows the address that the client has before translation."""
    is_suspect: bool = False
    """Whether the connection needs a policy of another kind, because no NetworkPolicy allows it."""
    is_doubted: bool = False
    """Whether ``denied`` is only likely, because it depends on the network plugin or on unreadable policies."""


@dataclass(frozen=True)
class Leg:
    """One connection on the path. An ingress controller opens a second one. ``backend`` is None if unknown."""

    backend: Backend | None = None
    egress: PolicyCheck = PolicyCheck()
    ingress: PolicyCheck = PolicyCheck()

    @property
    def is_allowed(self) -> bool:
        """Whether NetworkPolicies are ruled out as a cause."""
        return {self.egress.verdict, self.ingress.verdict} <= {"allowed", "absent"}
