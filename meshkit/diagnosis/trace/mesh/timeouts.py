"""Find the timeouts of Envoy that expired during the tagged request, with their values and origins."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.mesh import components, request_progress, responder, settings
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.diagnosis.trace.mesh.settings import CONNECT_TIMEOUT, Setting
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.envoy_admin import Proxy

CLUSTER_COUNTERS = {
    "upstream_rq_timeout": envoy_admin.ROUTE_TIMEOUT,
    "upstream_rq_per_try_timeout": envoy_admin.PER_TRY_TIMEOUT,
    "upstream_rq_max_duration_reached": envoy_admin.MAX_DURATION,
}
LISTENER_COUNTERS = {
    "downstream_rq_idle_timeout": envoy_admin.ROUTE_IDLE_TIMEOUT,
    "downstream_rq_timeout": envoy_admin.REQUEST_TIMEOUT,
    "downstream_rq_max_duration_reached": envoy_admin.MAX_DURATION,
    "idle_timeout": envoy_admin.TCP_IDLE_TIMEOUT,
}
DEFAULTS_S = envoy_admin.DEFAULTS_S | {CONNECT_TIMEOUT: 5.0}

EARLY_S = 0.05
"""The seconds by which a timer can seem to expire early, because it starts before the request is sent."""


@dataclass(frozen=True)
class Timeout:
    """An expired timeout of an Envoy. ``origin`` is None if no known config entry or registration sets it."""

    proxy: Proxy
    datacenter: str
    hop: Hop
    name: str
    seconds: float
    origin: Setting | None
    has_all_entries: bool

    def __str__(self) -> str:
        is_default = self.seconds == DEFAULTS_S.get(self.name)
        unknown = "an escape hatch or an Envoy extension" if self.has_all_entries else "an entry that could not be read"
        origin = self.origin or ("default" if is_default else unknown)
        return f"{self.name} of {format_seconds(self.seconds)}, set by {origin}"


def format_seconds(seconds: float) -> str:
    """Return a time such as ``20 ms`` or ``1.5 s``."""
    return f"{round(seconds, 2):g} s" if seconds >= 1 else f"{1000 * seconds:.0f} ms"


def list_request_timeouts(evidence: Evidence) -> Iterator[Timeout]:
    """Yield the timeouts that ended the request. Those that are longer than the request ended other requests."""
    request = evidence.request
    answering = responder.find_responder(evidence)
    if request is None or evidence.succeeded or request.ended == "timeout":
        return
    for proxy, side, hop in components.envoys(evidence):
        listener = responder.find_listener(evidence, hop)
        if listener is None or (request.status and hop != answering):
            continue
        clusters = [f"cluster.{each.name}." for each in request_progress.find_target_clusters(proxy, evidence)]
        counters = {prefix + counter: name for prefix in clusters for counter, name in CLUSTER_COUNTERS.items()}
        counters |= {listener.prefix + counter: name for counter, name in LISTENER_COUNTERS.items()}
        for name in dict.fromkeys(name for counter, name in counters.items() if proxy.counters.get(counter)):
            if limits := [
                each for each in listener.list_limits(name, request.path) if each <= request.took_s + EARLY_S
            ]:
                origin = settings.find_origin(evidence, hop, name, max(limits))
                yield Timeout(
                    proxy,
                    side.datacenter,
                    hop,
                    name,
                    seconds=max(limits),
                    origin=origin,
                    has_all_entries=settings.has_all_entries(side),
                )


def list_connect_timeouts(evidence: Evidence) -> Iterator[Timeout]:
    """Yield a timeout for each Envoy that aborted a connection on the path."""
    for proxy, side, hop in components.envoys(evidence):
        clusters = request_progress.find_target_clusters(proxy, evidence)
        expired = [each for each in clusters if proxy.growth(f"cluster.{each.name}.", "upstream_cx_connect_timeout")]
        if expired:
            seconds = min(cluster.connect_timeout_s for cluster in expired)
            origin = settings.find_origin(evidence, hop, CONNECT_TIMEOUT, seconds)
            yield Timeout(
                proxy,
                side.datacenter,
                hop,
                name=CONNECT_TIMEOUT,
                seconds=seconds,
                origin=origin,
                has_all_entries=settings.has_all_entries(side),
            )
