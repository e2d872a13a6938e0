"""Find the sidecars, upstream, gateways and other Envoys of a path, and replicas that don't respond."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.common.consul_catalog import Instance, Upstream
from meshkit.diagnosis.trace.engine.hops import ServicePath
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, Measurement, PathEnd
from meshkit.mesh.consul.envoy_admin import Proxy
from meshkit.probes.reasons import PROBER_FAULTS


def find_sidecar(side: PathEnd) -> Instance | None:
    """Return one of the service's sidecars, if possible a healthy one."""
    known = (side.consul.sidecars if side.consul else ()) or ()
    return next((entry for entry in known if not entry.critical), known[0] if known else None)


def find_upstream(source: PathEnd, route: ServicePath) -> Upstream | None:
    """Return the source's upstream that leads to the destination.

    An upstream without a datacenter stays in the source's datacenter, unless a resolver redirects it.
    """
    entry = find_sidecar(source)
    named = [found for found in entry.upstreams if found.service == route.destination.service] if entry else []
    for found in named:
        if (found.datacenter or route.source.datacenter) == route.destination.datacenter:
            return found
    chain = source.consul.local_chain if source.consul else None
    redirected = {target.datacenter for target in chain.targets} if chain else set()
    leads_there = route.destination.datacenter in redirected
    return next((found for found in named if not found.datacenter and leads_there), None)


def find_gateway_mode(evidence: Evidence) -> str:
    """Return the mesh gateway mode in the source's upstream, service-defaults or proxy-defaults, or an empty string."""
    found = find_upstream(evidence.source, evidence.route)
    view = evidence.source.consul
    defaults = (view.service_gateway_mode or view.gateway_mode) if view else ""
    return (found.mode if found else "") or defaults


def merge_gateways(gateways: Sequence[Proxy]) -> Proxy | None:
    """Return the first gateway that has a configuration, with the sums of all gateways' counters."""
    if not gateways:
        return None
    first = next((proxy for proxy in gateways if proxy.configured), gateways[0])
    counters: Counter[str] = Counter()
    for proxy in gateways:
        counters.update(proxy.counters)
    return replace(first, counters=dict(counters))


def has_unresponsive_replica(evidence: Evidence) -> bool:
    """Return whether one of several gateway pods or instances fails, so that results depend on load balancing."""
    prefixes = (measurement_keys.SOURCE_POD, measurement_keys.DESTINATION_POD)
    pods = (find_unresponsive_pods(evidence, prefix) for prefix in prefixes)
    return any(find_failed(evidence, measurement_keys.OTHER_INSTANCE)) or any(pods)


def find_failed(evidence: Evidence, prefix: str) -> dict[str, Measurement]:
    """Return failed measurements by address, except those that failed because of the prober itself."""
    return {
        name.removeprefix(prefix): found
        for name, found in evidence.measurements.items()
        if name.startswith(prefix) and not found.ok and found.reason not in PROBER_FAULTS
    }


def find_unresponsive_pods(evidence: Evidence, prefix: str) -> dict[str, Measurement]:
    """Return failed handshakes with a gateway's pods by address.

    These handshakes end at the destination's sidecar. So a failed handshake identifies a pod only if another pod
    succeeds and everything beyond the gateway works.
    """
    tried = [found for name, found in evidence.measurements.items() if name.startswith(prefix)]
    is_destination = prefix == measurement_keys.DESTINATION_POD
    beyond = (
        (measurement_keys.AT_SIDECAR,)
        if is_destination
        else (measurement_keys.FORWARD, measurement_keys.AT_REMOTE_GATEWAY)
    )
    later = [evidence.measurements.get(name) for name in beyond]
    works_beyond = all(found is not None and found.ok and not found.resent for found in later)
    if not works_beyond or not any(found.ok for found in tried):
        return {}
    return {} if find_failed(evidence, measurement_keys.OTHER_INSTANCE) else find_failed(evidence, prefix)


def list_sidecars(evidence: Evidence) -> Iterator[tuple[PathEnd, Hop]]:
    """Yield both ends of the path, each with the hop of its sidecar."""
    yield evidence.source, "source sidecar"
    yield evidence.destination, "destination sidecar"


def envoys(evidence: Evidence) -> Iterator[tuple[Proxy, PathEnd, Hop]]:
    """Yield every Envoy on the path whose admin interface could be read."""
    source = evidence.source
    destination = evidence.destination
    found: tuple[tuple[Proxy | None, PathEnd, Hop], ...] = (
        (source.sidecar, source, "source sidecar"),
        (source.gateway, source, "source gateway"),
        (destination.gateway, destination, "destination gateway"),
        (destination.sidecar, destination, "destination sidecar"),
    )
    for proxy, side, hop in found:
        if proxy is not None:
            yield proxy, side, hop
