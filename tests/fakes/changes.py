"""Change one part of a path's evidence."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from fakes import evidence as seen
from fakes.evidence import CRITICAL, FAR, NEAR, TIMEOUT, healthy
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.diagnosis.trace.common.consul_catalog import Chain, Rule, Upstream
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, Measurement

Change = Callable[[Evidence], Evidence]


def no_answer(name: str) -> dict[DataSource, MeshkitError]:
    """Return an error for the data of an Envoy that did not respond in time."""
    return {DataSource(name): DeadlineError("no response within 4 s")}


def views(source: dict[str, object] | None = None, destination: dict[str, object] | None = None) -> Change:
    return lambda e: seen.closed(seen.with_views(e, source or {}, destination or {}))


def denied(action: str, source: str = "", destination: str = "") -> Change:
    rule = Rule(action, source, destination)
    return views({"rule": rule}, {"rule": rule})


def envoy(place: str, **changes: object) -> Change:
    return lambda e: seen.closed(seen.with_proxy(e, place, **changes))


def sidecar(**changes: object) -> Change:
    """Return a function that changes the catalog entry of the destination's sidecar."""

    def change(evidence: Evidence) -> Evidence:
        view = evidence.destination.consul
        assert view
        assert view.sidecars
        return seen.closed(seen.with_views(evidence, {}, {"sidecars": (replace(view.sidecars[0], **changes),)}))

    return change


def listening(*places: tuple[str, int]) -> Change:
    """Return a function that sets the addresses on which the destination's service listens."""

    def change(evidence: Evidence) -> Evidence:
        assert evidence.destination.pod
        envoys = {("10.42.0.5", 20000), ("127.0.0.1", 19000)}
        pod = replace(evidence.destination.pod, listening=frozenset(envoys | set(places)))
        return seen.closed(seen.with_destination(evidence, pod=pod))

    return change


def chain(**changes: object) -> Change:
    return views({"chain": Chain(**changes)})


def cut(*, source: bool | None, destination: bool | None) -> Change:
    def change(evidence: Evidence) -> Evidence:
        evidence = seen.with_measurements(evidence, FORWARD=TIMEOUT, REVERSE=TIMEOUT)
        evidence = seen.with_source(evidence, half_open=source)
        return seen.with_request(seen.with_destination(evidence, half_open=destination), ended="timeout", head="")

    return change


def measurements(**changes: Measurement) -> Change:
    return lambda e: seen.closed(seen.with_measurements(e, **changes))


def passes(change: Change) -> Change:
    """Return a function that makes a change but leaves the request successful."""
    return lambda e: replace(change(e), request=healthy().request)


def counted(evidence: Evidence, *, sidecar: dict[str, int], gateway: dict[str, int]) -> Evidence:
    """Return the evidence with these counters for the Envoys at the source, and none for those at the destination."""
    for place, counters in (("source sidecar", sidecar), ("source gateway", gateway)):
        evidence = seen.with_proxy(evidence, place, counters=counters)
    for place in ("destination gateway", "destination sidecar"):
        evidence = seen.with_proxy(evidence, place, counters={})
    return evidence


def dropped_after_gateway(evidence: Evidence) -> Evidence:
    """Return evidence that packets get lost after the source's gateway, although the probe's packets arrive."""
    sidecar, gateway = ({f"cluster.{name}.upstream_cx_total": 1} for name in (FAR, NEAR))
    through = seen.with_measurements(evidence, END_TO_END=Measurement("timeout_tls", failed=1))
    return seen.closed(counted(through, sidecar=sidecar, gateway=gateway))


def failed_handshake(source: dict[str, int], destination: dict[str, int]) -> Change:
    """Return a function that lets the TLS handshake between the sidecars fail.

    The destination's sidecar has already connected to its service.
    """

    def change(evidence: Evidence) -> Evidence:
        assert evidence.destination.sidecar
        mine = {f"cluster.{FAR}.upstream_cx_total": 1, f"cluster.{FAR}.upstream_cx_connect_fail": 1}
        local = {"cluster.local_app.upstream_cx_total": 1, "tcp.public_listener.downstream_cx_total": 1}
        evidence = seen.with_proxy(evidence, "source sidecar", counters=mine | source)
        return seen.closed(seen.with_proxy(evidence, "destination sidecar", counters=local | destination))

    return change


def gateway_pod(prefix: str) -> Change:
    """Return a function that lets one of a gateway's two pods accept connections without responding."""
    return lambda e: seen.closed(replicas(e, prefix, "ok", "timeout_tls"))


def replicas(evidence: Evidence, prefix: str, *reasons: str) -> Evidence:
    """Return the evidence with a measurement for each replica of a component. ``reasons`` are the results."""
    found = {f"{prefix}10.42.9.{n}": Measurement(reason, failed=reason != "ok") for n, reason in enumerate(reasons)}
    return replace(evidence, measurements=dict(evidence.measurements) | found)


def critical(evidence: Evidence) -> Evidence:
    view = evidence.destination.consul
    assert view
    assert view.instances
    ill = tuple(replace(entry, checks=CRITICAL) for entry in view.instances)
    return seen.closed(seen.with_views(evidence, {}, {"instances": ill}))


def leaf(place: str, **changes: object) -> Change:
    def change(evidence: Evidence) -> Evidence:
        side = evidence.source if place.startswith("source") else evidence.destination
        assert side.sidecar
        assert side.sidecar.leaf
        return seen.closed(seen.with_proxy(evidence, place, leaf=replace(side.sidecar.leaf, **changes)))

    return change


def no_upstream(evidence: Evidence) -> Evidence:
    view = evidence.source.consul
    assert view
    assert view.sidecars
    other = (replace(view.sidecars[0], upstreams=(Upstream("other", "aks", 9000),)),)
    return replace(seen.with_views(evidence, {"sidecars": other}, {}), request=None)


def no_gateway_mode(evidence: Evidence) -> Evidence:
    view = evidence.source.consul
    assert view
    assert view.sidecars
    upstream = replace(view.sidecars[0].upstreams[0], mode="")
    changed = (replace(view.sidecars[0], upstreams=(upstream,)),)
    direct = seen.with_proxy(evidence, "source sidecar", clusters={FAR: seen.cluster(FAR, "10.42.0.5", 20000)})
    return seen.closed(seen.with_views(direct, {"sidecars": changed, "gateway_mode": ""}, {}))


def remote_mode(evidence: Evidence) -> Evidence:
    """Return evidence in which the source's sidecar connects to the other datacenter's gateway directly."""
    view = evidence.source.consul
    assert view
    assert view.sidecars
    upstream = replace(view.sidecars[0].upstreams[0], mode="remote")
    changed = (replace(view.sidecars[0], upstreams=(upstream,)),)
    return seen.closed(seen.with_views(evidence, {"sidecars": changed}, {}))


def dns(reason: str, *, cluster: str = "ok", forwards: bool | None = True, by_name: bool = False) -> Change:
    """Return a function that sets the results of DNS lookups in the source's cluster."""

    def change(evidence: Evidence) -> Evidence:
        found = {
            "DNS": Measurement(reason, failed=reason != "ok"),
            "CLUSTER_DNS": Measurement(cluster, failed=cluster != "ok"),
        }
        evidence = seen.with_source(seen.with_measurements(evidence, **found), dns_forwards=forwards)
        return replace(evidence, by_name=by_name)

    return change


def skewed(place: str, skew_s: float) -> Change:
    """Return a function that changes the clock of one Envoy by this many seconds."""
    return lambda e: seen.with_proxy(e, place, skew_s=skew_s)


def crashing(evidence: Evidence) -> Evidence:
    """Return evidence that the service's container crashes while another container listens on a different port."""
    changed = listening(("127.0.0.1", 9090))(evidence)
    assert changed.destination.pod
    pod = replace(changed.destination.pod, ready=False, not_ready_reasons=("app: CrashLoopBackOff",))
    return seen.with_destination(changed, pod=pod)


def other_instance(reason: str) -> Change:
    """Return a function that adds a measurement of another instance of the destination."""

    def change(evidence: Evidence) -> Evidence:
        found = {f"{measurement_keys.OTHER_INSTANCE}10.42.0.6:20000": Measurement(reason, failed=1)}
        return seen.closed(replace(evidence, measurements=dict(evidence.measurements) | found))

    return change


def all_clocks(skew_s: float) -> Change:
    """Return a function that sets the clocks of both clusters ahead of this machine's clock."""
    return lambda e: seen.with_source(seen.with_destination(e, skew_s=skew_s), skew_s=skew_s + 0.4)


def short_timeout(evidence: Evidence) -> Evidence:
    """Return evidence that the source's Envoy aborts connections after 50 ms, although connecting takes 150 ms."""
    cluster = replace(seen.cluster(FAR, "10.43.1.1", 443), connect_timeout_s=0.05)
    counters = {f"cluster.{FAR}.upstream_cx_connect_timeout": 1}
    return seen.closed(seen.with_proxy(evidence, "source sidecar", clusters={FAR: cluster}, counters=counters))
