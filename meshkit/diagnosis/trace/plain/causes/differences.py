"""Find the smallest differences between requests that work and requests that fail. They need no rule for a cause."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.causes.endpoints import describe_group, find_failing, find_unreliable, list_others
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Origin
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Lookup

CAUSES = Causes[PlainEvidence]("network")
NODE_FIX = (
    "check the firewall, the routes, the network plugin and kube-proxy of this node, or move its pods: "
    "{kubectl_all} get pods -A -o wide --field-selector spec.nodeName={node}"
)


class Difference(NamedTuple):
    """A condition under which the request fails. With a ``fix``, it is narrow enough to stand in for a cause."""

    hop: Hop
    text: str
    fix: str = ""


def list_differences(e: PlainEvidence) -> list[Difference]:
    """Return the differences in the order of the path."""
    finders = (
        _compare_name_servers,
        _compare_sources,
        _compare_addresses,
        _compare_route,
        _compare_endpoints,
        _compare_members,
    )
    return [each for find in finders for each in find(e)]


def has_worked(results: Sequence[Attempt | Lookup]) -> bool:
    """Return whether all of these requests or lookups succeeded."""
    return bool(results) and all(each.ok if isinstance(each, Attempt) else not each.error for each in results)


def _compare_sources(e: PlainEvidence) -> Iterator[Difference]:
    working: dict[str, Origin] = {origin.kind: origin for origin, found in e.origins.items() if has_worked(found)}
    endpoint = next(iter(find_failing(e)), None)
    failing = f" to {endpoint}" if endpoint else ""
    subject = "lookups fail" if e.failed_lookup else f"requests{failing} fail"
    if origin := working.get("pod"):
        sidecar = f" with its {e.mesh} proxy" if e.mesh else ""
        text = f"{subject} only from pod {get_name(e.pod)}{sidecar}; they work from {origin.text}"
        advice = (
            f"correct the {e.mesh} settings" if e.mesh else "remove the firewall rule for the address {pod_address}"
        )
        fix = f"{advice} of this pod: {{kubectl_origin}} describe pod {{source_pod}}"
        yield Difference("source pod", text, fix)
    elif origin := working.get("node"):
        text = f"{subject} only from node {e.pod['spec']['nodeName']}; they work from {origin.text}"
        yield Difference("dns" if e.failed_lookup else "network", text, NODE_FIX)
    elif origin := working.get("cluster"):
        yield Difference(
            "network", f"{subject} only from outside the destination's cluster; they work from {origin.text}"
        )


def _compare_name_servers(e: PlainEvidence) -> Iterator[Difference]:
    for is_pod in (False, True):
        results = {server.text: found for server, found in e.name_servers.items() if server.is_pod == is_pod}
        failing = {text: found[0].error for text, found in results.items() if all(each.error for each in found)}
        working = [text for text, found in results.items() if has_worked(found)]
        if failing and working:
            text = f"lookups fail only at {', '.join(failing)} ({min(failing.values())}); they work at {working[0]}"
            yield Difference("dns", text, "repair that server, or the network path from node {node} to it")
        elif is_pod and working and len(working) == len(results) and e.failed_lookup:
            text = f"lookups fail only at the address {', '.join(e.failed_lookup.servers)}; they work at each DNS pod"
            yield Difference("dns", text, NODE_FIX)


def _compare_addresses(e: PlainEvidence) -> Iterator[Difference]:
    dead = sorted({each.address for each in e.failures})
    alive = sorted({each.address for each in e.attempts if each.ok})
    if dead and alive and {*dead}.isdisjoint(alive) and not find_failing(e):
        yield Difference("dns", f"requests fail only at {', '.join(dead)}; they work at {', '.join(alive)}")
    if e.direct and not e.works and all(map(has_worked, e.direct.values())) and not e.route:
        text = f"requests fail only at the address {e.addresses[0]} of {e.first.backend}; they work at each pod"
        yield Difference("service", text)


def _compare_route(e: PlainEvidence) -> Iterator[Difference]:
    result = e.failure or next(iter(e.attempts), None)
    inside = e.inside_answer
    is_bad = result and not e.reaches_destination and not result.needs_login and not result.location
    if e.route and is_bad and inside and inside.answer and inside.answer.ok and str(inside.answer) != str(result):
        name = f"{e.route.kind} {get_name(e.route.manifest)}"
        text = f"requests fail only through {name} ({result}); without it, {inside.scheme}:// gives: {inside.answer}"
        yield Difference("load balancer", text)


def _compare_endpoints(e: PlainEvidence) -> Iterator[Difference]:
    if failing := list(find_failing(e)) or find_unreliable(e):
        others = list_others(e, failing)
        text = f"requests fail only at {describe_group(failing, others)}; they work at {others[0]}"
        yield Difference("destination pod", text)


def _compare_members(e: PlainEvidence) -> Iterator[Difference]:
    if (found := e.replica_set) and found.answers:
        failing = [f"{name} ({result})" for name, result in found.results.items() if name not in found.answers]
        if failing:
            text = f"requests fail only at {', '.join(failing)}; they work at {', '.join(found.answers)}"
            yield Difference("destination pod", text)


@CAUSES.add(
    "works_elsewhere",
    "the same request or lookup works from another place",
    symptom="only one pod, one node or one DNS server fails",
    evidence="no other cause fits, and the request succeeds after a change of the source or the DNS server",
    fix="find out what sets the failing pod, node or server apart from the one that works",
    severity="suspected",
    rank=Rank.VAGUE,
)
def _detect_works_elsewhere(e: PlainEvidence) -> Problems:
    for each in list_differences(e):
        if each.fix and not e.works:
            yield Problem(each.text, hop=each.hop, fix=each.fix)
