"""Choose the clusters of a release. A cluster that has the release keeps it while its tags match."""

from __future__ import annotations

import hashlib
import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.base.kubernetes import get_value, is_ready
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy.candidates import Candidates
from meshkit.deploy.release import Capacity, Placement, Release

MeasureLatency = Callable[[Sequence[PlainCluster], str, str], Mapping[str, float]]
"""A function that returns the round-trip times in seconds from clusters to a context, by the clusters' names.

Its last argument is the route between clusters without a federation.
"""

GPUS = re.compile(r".*/gpu|gpu\.intel\.com/(i915|xe)")


class Finding(NamedTuple):
    """Whether a cluster meets a rule, and the evidence."""

    is_met: bool
    text: str


def place(
    release: Release, found: Candidates, members: Collection[str], measure: MeasureLatency
) -> tuple[list[str], dict[str, str]]:
    """Return the chosen clusters, and a reason for each cluster. Raise UsageError if the rules can't be met."""
    rules = release.placement
    findings = defaultdict[str, list[Finding]](list)
    clusters = [*found.session.clusters, *(each.cluster for each in found.selection.unreachable)]
    for cluster in found.session.clusters:
        findings[cluster.name] += _check_tags(rules, found, cluster)
    for each in found.selection.unreachable:
        is_certain = each.is_selected and not (rules.count or rules.spread or rules.free or rules.near)
        is_certain = is_certain and all(one.is_met for one in _check_tags(rules, found, each.cluster))
        findings[each.cluster.name].append(Finding(is_certain or each.cluster.name in members, "unreachable"))

    def get_eligible(without: Collection[str] = ()) -> list[PlainCluster]:
        return [c for c in clusters if c.name not in without and all(one.is_met for one in findings[c.name])]

    # Members are not measured again: the release itself uses their capacity, and latency varies.
    is_full = 0 < rules.count <= len(get_eligible()) - len(get_eligible(members)) and not rules.spread
    if (free := rules.free) and not is_full:
        for name, more in found.session.each(
            lambda c: _check_capacity(found.session.kube[c.name], free), get_eligible(members)
        ).items():
            findings[name] += more
    if rules.near and not is_full and (new := get_eligible(members)):
        times = measure(new, found.find_context(rules.near.cluster, "placement.near"), rules.near.via)
        for cluster in new:
            seconds = times.get(cluster.name, math.inf)
            text = f"{seconds * 1e3:.0f} ms to" if seconds < math.inf else "no measurement for"
            findings[cluster.name].append(Finding(seconds <= rules.near.max_latency_s, f"{text} {rules.near.cluster}"))
    chosen = _choose(release, get_eligible(), members)
    reasons = {c.name: _explain(findings[c.name], is_chosen=c in chosen, is_member=c.name in members) for c in clusters}
    _require_enough(release, chosen, reasons)
    return [c.name for c in clusters if c in chosen], reasons


def _check_tags(rules: Placement, found: Candidates, cluster: PlainCluster) -> Iterator[Finding]:
    if rules.clusters:
        is_listed = bool([word for word in rules.clusters if found.matches(word, cluster, "placement.clusters")])
        yield Finding(is_listed, "listed" if is_listed else "not listed")
    for name in dict.fromkeys(filter(None, (*rules.tags, rules.spread))):
        value = cluster.tags.get(name)
        yield Finding(
            value == rules.tags[name] if name in rules.tags else bool(value),
            f"{name}={value}" if value else f"no tag {name}",
        )


def _check_capacity(kube: Kube, wanted: Capacity) -> list[Finding]:
    from kubernetes.utils.quantity import parse_quantity  # noqa: PLC0415 - slow to import, and often not needed

    try:
        nodes = kube.list(
            "Node", only=("metadata.name", "spec.unschedulable", "status.allocatable", "status.conditions")
        )
        pods = kube.list(
            "Pod",
            fields="status.phase!=Succeeded,status.phase!=Failed",
            only=("spec.nodeName", "spec.containers.resources.requests"),
        )
    except ForbiddenError:
        return [Finding(is_met=False, text="no permission to list its nodes and pods")]
    usable = {
        each["metadata"]["name"]: each for each in nodes if is_ready(each) and not get_value(each, "spec.unschedulable")
    }
    amounts = [(1, get_value(each, "status.allocatable")) for each in usable.values()]
    amounts += [
        (-1, get_value(each, "resources.requests"))
        for pod in pods
        if get_value(pod, "spec.nodeName") in usable
        for each in pod["spec"]["containers"]
    ]
    free = defaultdict[str, float](float)
    for sign, resources in amounts:
        for name, quantity in (resources or {}).items():
            free["gpus" if GPUS.fullmatch(name) else name] += sign * float(parse_quantity(quantity))
    texts = {
        "cpu": f"{free['cpu']:.1f} CPUs",
        "memory": f"{free['memory'] / 2**30:.1f} GiB",
        "gpus": f"{free['gpus']:g} GPUs",
    }
    return [Finding(free[name] >= amount, f"{texts[name]} free") for name, amount in wanted if amount]


def _choose(release: Release, eligible: Sequence[PlainCluster], members: Collection[str]) -> list[PlainCluster]:
    """Take members, then clusters of the least used group. A hash decides ties the same way on each machine."""
    rules = release.placement
    chosen = list[PlainCluster]()
    used = Counter[str]()
    groups = {each.name: each.tags.get(rules.spread, "") for each in eligible}
    left = sorted(eligible, key=lambda each: hashlib.sha256(f"{release.name}/{each.name}".encode()).digest())
    # An unreachable member's group is unknown. New groups must not move a release that is already spread.
    own = [groups[name] for name in groups if name in members]
    keeps_members = "" in own or bool(rules.count and len(set(own)) >= min(rules.count, 2))
    if rules.count:
        number = rules.count
    elif not rules.spread:
        number = len(left)
    elif "" in own:
        number = len(own)
    else:
        number = len(set(groups.values()))

    def rank(cluster: PlainCluster) -> tuple[bool, int, bool]:
        is_new = cluster.name not in members
        return keeps_members and is_new, used[groups[cluster.name]], is_new

    while left and len(chosen) < number:
        best = min(left, key=rank)
        left.remove(best)
        chosen.append(best)
        used[groups[best.name]] += 1
    return chosen


def _explain(findings: Sequence[Finding], *, is_chosen: bool, is_member: bool) -> str:
    if is_chosen:
        return ", ".join([*(each.text for each in findings), *(["chosen earlier"] if is_member else ())]) or "selected"
    return ", ".join(each.text for each in findings if not each.is_met) or "enough other clusters"


def _require_enough(release: Release, chosen: Sequence[PlainCluster], reasons: Mapping[str, str]) -> None:
    rules = release.placement
    if len(chosen) < max(rules.count, 1):
        text = f"{len(chosen)} of {len(reasons)} clusters meet its rules, but it needs {max(rules.count, 1)}"
    elif rules.spread and rules.count != 1 and len({each.tags.get(rules.spread) or each.name for each in chosen}) == 1:
        text = f"all suitable clusters have the same {rules.spread}"
    else:
        return
    detail = "\n".join(f"{name}: {reason}" for name, reason in reasons.items())
    raise UsageError(
        f"can't place release {release.name}: {text}",
        "relax its placement, or look for more clusters: meshkit discover",
        detail,
    )
