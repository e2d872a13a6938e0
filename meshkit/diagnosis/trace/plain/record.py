"""Define what a trace reads and measures on a path without a federation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from meshkit.base.kubernetes import Manifest
from meshkit.base.protocols.header_fields import Fields
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.engine.result import PathService
from meshkit.diagnosis.trace.plain.arguments import Target, TraceOptions, Via
from meshkit.diagnosis.trace.plain.authorization import Authorization
from meshkit.diagnosis.trace.plain.circumstances import Forwarding, PathRestart, ReplicaSet, Throttling, Upstream
from meshkit.diagnosis.trace.plain.measurements import Inside, NameServer, Origin, Variation
from meshkit.diagnosis.trace.plain.path import Backend, Endpoint, Leg, Route
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Lookup, Plateau, Request
from meshkit.diagnosis.trace.plain.watch_log import WatchLog


@dataclass
class PathRecord:
    """The evidence of one path. Fields stay empty if a step didn't run, and ``unavailable`` lists the reasons."""

    title: str
    context: str
    pod: Manifest
    target: Target
    options: TraceOptions = field(default_factory=TraceOptions)
    via: Via = "ephemeral"
    start_s: float | None = None
    scheme: str = ""
    headers: Fields = field(default=(), repr=False)
    """The user's headers that may go to ``target``."""
    usual_scheme: str = ""
    """The scheme that the objects and the port suggest."""
    addresses: Sequence[str] = ()
    proxy: str = ""
    proxied: Attempt | None = None
    """A request that failed through the proxy. The other requests then bypass the proxy."""
    no_proxy: Sequence[str] = ()
    """The assignments of variables with which the destination would bypass the proxy."""

    lookups: list[Lookup] = field(default_factory=list)
    cluster_lookup: Lookup | None = None
    """The result of asking the cluster's DNS Service for the full name."""
    dns: Leg = field(default_factory=Leg)
    namesakes: Sequence[str] = ()
    """Services with a name like the host's, or with the port of localhost, as CONTEXT/NAMESPACE/NAME."""
    hidden_address: str = ""
    """The name's own address in DNS, if the requests went to another one and got answers."""
    is_cluster_name: bool = False
    parent: Backend | None = None
    """The Service in an unresolved name of the form POD.SERVICE."""

    first: Leg = field(default_factory=Leg)
    route: Route | None = None
    second: Leg | None = None
    services: Sequence[PathService] = ()
    own_range: str = ""
    node_addresses: Sequence[str] = ()
    middlewares: Sequence[Manifest] = ()
    """Traefik's Middlewares on a route that refuses the request."""
    authorization: Authorization | None = None
    strict_mtls: str = ""
    registry_only: str = ""
    departed: Sequence[str] = ()
    """Destination pods that terminated during the trace."""
    exited: Mapping[str, str] = field(default_factory=dict)
    """Destination pods whose application exited during the trace, each with a description of the exit."""

    request: Request | None = None
    """The traced request, once its scheme is known."""
    attempts: list[Attempt] = field(default_factory=list)
    variations: dict[Variation, list[Attempt]] = field(default_factory=dict)
    redirects: Sequence[str] = ()
    """The URLs that redirected the request before it reached ``target``."""
    is_looping: bool = False
    dead_redirect: str = ""
    """The other host to which the destination redirects, and why clients can't use it."""
    origins: dict[Origin, Sequence[Attempt | Lookup]] = field(default_factory=dict)
    name_servers: dict[NameServer, Sequence[Lookup]] = field(default_factory=dict)
    log_lines: Sequence[str] = ()
    log_source: str = "the proxy"
    proxy_errors: Sequence[str] = ()
    """The errors that the proxy recently logged, without the details of the requests."""
    upstream: Upstream | None = None
    restarts: list[PathRestart] = field(default_factory=list)
    throttling: Throttling | None = None
    forwarding: Forwarding | None = None
    replica_set: ReplicaSet | None = None
    watch: WatchLog | None = None
    idle_obstacle: str = ""
    """Why --idle has no result."""
    conclusions: dict[str, Sequence[Conclusion]] = field(default_factory=dict)
    """What the trace read after it had found a cause, by the cause's code."""
    changes: Sequence[str] = ()
    workload: Manifest | None = None
    """The controller of the source pod."""
    server_workload: Manifest | None = None
    direct: dict[Endpoint, list[Attempt]] = field(default_factory=dict)
    nearby: dict[Endpoint, list[Attempt]] = field(default_factory=dict)
    """The requests from a temporary pod in the destination's namespace."""
    inside: dict[Endpoint, Inside] = field(default_factory=dict)
    routers: Sequence[str] = ()
    plateau: Plateau | None = None
    unavailable: dict[str, str] = field(default_factory=dict)
