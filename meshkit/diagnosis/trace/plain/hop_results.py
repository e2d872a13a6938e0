"""Describe each hop of a path. A hop passes only if the evidence shows that, and its text gives that evidence."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from statistics import median

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.result import HopResult, HopVerdict, Verdict
from meshkit.diagnosis.trace.plain.causes.dns import describe_lookup
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.findings import PLAIN_PATH
from meshkit.diagnosis.trace.plain.measurements import summarize, summarize_counts
from meshkit.diagnosis.trace.plain.path import Backend, PolicyCheck
from meshkit.diagnosis.trace.plain.sidecars import find_mesh

WAYS = {"ephemeral": "an ephemeral container in", "stand-in": "a stand-in for", "objects": "only the objects of"}


def mark_hops(e: PlainEvidence, verdict: Verdict, first: Hop | None, cause: Finding | None) -> Iterator[HopResult]:
    """Yield the hops that the path has. ``first`` is the first hop with a problem."""
    results = list(_describe_hops(e))
    marked = None
    if first:
        failure = describe_lookup(e.failed_lookup) if e.failed_lookup else e.describe_failures()
        state: HopVerdict = "degraded" if verdict == "degraded" else "broken"
        took_s = next((each.took_s for each in results if each.hop == first), None)
        marked = HopResult(first, state, took_s, cause.text if cause else failure)
    return PLAIN_PATH.mark_hops(results, marked)


def _describe_hops(e: PlainEvidence) -> Iterator[HopResult]:
    more = (f", through its {e.mesh} proxy" if e.mesh else "") + (f", with HTTP proxy {e.proxy}" if e.proxy else "")
    yield HopResult("source pod", "passes", e.start_s, f"used {WAYS[e.via]} pod {get_name(e.pod)}{more}")
    if e.lookups or not (e.addresses or e.attempts):
        text = f"{e.target.host} is {', '.join(e.addresses)}" if e.addresses else "not resolved"
        yield _create_hop("dns", e.addresses, text, (each.took_s for each in e.lookups))
    network = _describe_network(e)
    is_open = network.verdict == "passes"
    yield from _describe_policy(e, "egress policy", e.first.egress, is_crossed=is_open and e.works)
    yield network
    entry = e.first.backend
    front = [f"{entry.entrance} {e.target.authority} of {entry}"] if entry and entry.is_external else []
    if front or e.route:
        is_clean = is_open and not (e.route and e.route.problem)
        text = "; ".join([*front, *([str(e.route)] if e.route else [])])
        yield _create_hop("load balancer", is_clean, text, [network.took_s])
    if e.backend and not (e.ends_at_controller and is_open):
        yield from _describe_backend(e, e.backend, None if e.route else network.took_s)
    yield _describe_application(e)


def _describe_network(e: PlainEvidence) -> HopResult:
    if e.mesh:
        has_left = e.tested == "application" or (e.works and e.tested == "connection")
        return _create_hop("network", has_left or e.arrives, "the sidecar opens the connections")
    opened = [each for each in e.attempts if each.stage != "connect"]
    what = "queries got a response" if e.transport == "UDP" else "connections opened"
    text = f"{len(opened)} of {len(e.attempts)} {what}" if e.attempts else "not tested"
    if e.watch:
        text = f"{e.watch.opened} of {e.watch.results.total()} {what}"
    text = "packets reach the destination's node" if e.arrives else text
    return _create_hop("network", opened or e.arrives, text, (each.connect_s for each in opened))


def _describe_backend(e: PlainEvidence, backend: Backend, connect_s: float | None) -> Iterator[HopResult]:
    """Without an answer from behind a proxy, the objects show only that a request could pass."""
    is_hidden = e.works and e.tested == "proxy"
    if backend.service:
        count = (
            f"{len(backend.ready)} of {len(backend.endpoints)} endpoints ready" if backend.endpoints else "no endpoint"
        )
        text = f"{backend} in {backend.context}" + (f", {count}" if backend.endpoints is not None else "")
        is_passed = not is_hidden and not backend.is_empty and (e.reaches_destination or backend.ready)
        yield _create_hop("service", is_passed, text, [connect_s] if is_passed else ())
    for each in _describe_policy(e, "ingress policy", e.leg.ingress, is_crossed=e.reaches_destination):
        yield replace(each, verdict="unknown") if is_hidden else each
    meshes = {f"with {mesh} proxy" for pod in backend.pods or () if (mesh := find_mesh(pod))}
    text = ", ".join([*(f"{each} port {each.port}" for each in backend.ready[:3]), *meshes])
    # Some load balancers accept connections themselves.
    is_accepted = e.tested == "application" or backend.entrance != "load balancer"
    is_reached = is_accepted and e.tested != "proxy" and (e.works or not e.may_not_connect)
    direct = [each.connect_s for endpoint in backend.ready for each in e.direct.get(endpoint, ())]
    gap = describe_gap(e) if is_reached else ""
    text = f"{text}; {gap}" if gap else text
    yield _create_hop("destination pod", is_reached and not gap, text, direct if is_reached else ())


def describe_gap(e: PlainEvidence) -> str:
    """Return why one of several endpoints may fail although the requests work, or an empty string."""
    ready = e.backend.ready if e.backend else ()
    if len(ready) <= 1 or not e.works or e.ends_at_controller:
        return ""
    results = [[each for each in e.all_attempts if each.address == endpoint.address] for endpoint in ready]
    passed = sum(bool(found) and all(each.ok for each in found) for found in results)
    return f"{passed} of {len(ready)} endpoints were verified one by one" if passed < len(ready) else ""


def _describe_policy(e: PlainEvidence, hop: Hop, check: PolicyCheck, *, is_crossed: bool) -> Iterator[HopResult]:
    if check.verdict == "absent":
        return
    if check.verdict == "allowed" or not is_crossed or e.failures:
        yield _create_hop(hop, check.verdict == "allowed", check.text)
    elif check.verdict == "unknown":
        yield HopResult(hop=hop, verdict="passes", took_s=None, detail="the requests pass")
    else:
        why = "the rules depend on address translation" if e.is_remote else "the cluster may not enforce policies"
        yield HopResult(hop=hop, verdict="passes", took_s=None, detail=f"the requests pass; {why}")


def _describe_application(e: PlainEvidence) -> HopResult:
    good = [each for each in e.attempts if each.ok]
    if not e.works:
        return _create_hop("application", None, "no response" if e.attempts else "not tested")
    results = summarize_counts(e.watch.results) if e.watch else summarize(good)
    if e.tested != "application":
        why = f"a proxy may have sent {results}" if e.tested == "proxy" else results
        return _create_hop("application", None, f"not tested; {why}")
    text = results + (f" at {e.shown_target}" if e.redirects else "")
    if handshakes := [each.tls_s for each in good if each.tls_s]:
        text += f", TLS handshake {1000 * median(handshakes):.0f} ms"
    return _create_hop("application", good, text, (each.response_s for each in good))


def _create_hop(hop: Hop, proof: object, text: str, times: Iterable[float | None] = ()) -> HopResult:
    known = [each for each in times if each is not None]
    return HopResult(hop, "passes" if proof else "unknown", median(known) if known else None, text)
