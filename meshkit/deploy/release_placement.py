"""Choose the clusters of a release among those that a command may use.

``Candidates`` holds the selected clusters, and resolves the names and tags with which app.yaml refers to them.
``place`` evaluates the release's rules for each cluster: tags first, then free capacity and latency, which need
requests.

The choice is stable. A cluster that has the release keeps it while its tags match, and a hash decides ties the same way
on each machine. Each cluster gets a reason for the plan.
"""

from __future__ import annotations

import hashlib
import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.config.tags import has_tags, parse_selectors
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.base.kubernetes import get_value, is_ready
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.backends.kubeconfig_files import ContextEntry, read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.cluster_selection import Selection
from meshkit.clusters.context_names import find_context
from meshkit.clusters.session import Session
from meshkit.deploy import release_values
from meshkit.deploy.app_yaml import Capacity, Placement, Release


@dataclass(frozen=True)
class Candidates:
    """The selected clusters. ``session`` has the reachable ones, and ``aliases`` are contexts by datacenter."""

    session: Session[PlainCluster]
    selection: Selection
    aliases: Mapping[str, str] = field(default_factory=dict)

    @cached_property
    def _entries(self) -> Sequence[ContextEntry]:
        return read_contexts()

    @cached_property
    def _contexts(self) -> dict[str, str]:
        clusters = (*self.session.clusters, *(each.cluster for each in self.selection.unreachable))
        listed = {name: each.name for each in self._entries for name in (datacenter_name(each.name), each.name)}
        return {**listed, **self.aliases, **{each.name: each.context for each in clusters}}

    def open(self, namespace: str, names: Collection[str] | None = None) -> Session[PlainCluster]:
        """Return a session for a namespace in these reachable clusters (default: all)."""
        chosen = (each for each in self.session.clusters if names is None or each.name in names)
        return replace(self.session, clusters=tuple(replace(each, namespace=namespace) for each in chosen))

    def find_context(self, word: str, key: str) -> str:
        """Return the context for a cluster's name under a key of app.yaml, or raise UsageError."""
        context = self._contexts.get(word) or self._contexts.get(find_context(word, self._entries))
        if not context:
            text = describe_unknown(word, sorted(self._contexts), "cluster")
            raise UsageError(f"{key}: {word}: {text}", "list your clusters: meshkit discover")
        return self.selection.duplicates.get(context, context)

    def matches(self, word: str, cluster: PlainCluster, key: str) -> bool:
        """Return whether a word is ``*``, a name of the cluster, or some of its tags as ``TAG=VALUE[,TAG=VALUE]``."""
        if "=" in word:
            return has_tags(cluster.tags, parse_selectors(word.split(",")))
        return word in ("*", cluster.name) or self.find_context(word, key) == cluster.context

    def require_match(self, word: str, key: str, release: Release) -> None:
        """Raise UsageError if a word under a key of a release matches no reachable cluster."""
        if not any(self.matches(word, each, key) for each in self.session.clusters):
            hint = "correct or remove it. To list the clusters with their tags, run: meshkit discover"
            raise UsageError(f"{key}: {word} matches no cluster of release {release.name}", hint)

    def get_values(self, release: Release, cluster: PlainCluster) -> release_values.Values:
        """Return a cluster's values with their placeholders: those for all clusters, by tag, and by cluster."""
        by_tag = (
            each
            for tags, each in release.values_by_tag.items()
            if has_tags(cluster.tags, parse_selectors(tags.split(",")))
        )
        own = (
            each for word, each in release.values_by_cluster.items() if self.matches(word, cluster, "valuesByCluster")
        )
        return release_values.combine([release.values, *by_tag, *own])

    def require_reachable(self, names: Collection[str]) -> None:
        """Raise the errors of those of the clusters that can't be read."""
        errors = {each.cluster.name: each.error for each in self.selection.unreachable if each.cluster.name in names}
        try:
            self.session.raise_errors(errors, len(errors) + len(self.session.clusters))
        except MeshkitError as error:
            error.add_note(f"nothing was changed. To continue without {', '.join(errors)}, add --skip-unreachable")
            raise


MeasureLatency = Callable[[Sequence[PlainCluster], str, str], Mapping[str, float]]
"""A function that returns the round-trip times in seconds from clusters to a context, by the clusters' names.

Its last argument is the route between clusters without a federation.
"""

GPUS = re.compile(r".*/gpu|gpu\.intel\.com/(i915|xe)")


class RuleResult(NamedTuple):
    """Whether a cluster meets a rule, and the evidence."""

    is_met: bool
    text: str


def place(
    release: Release, found: Candidates, members: Collection[str], measure: MeasureLatency
) -> tuple[list[str], dict[str, str]]:
    """Return the chosen clusters, and a reason for each cluster. Raise UsageError if the rules can't be met."""
    rules = release.placement
    findings = defaultdict[str, list[RuleResult]](list)
    clusters = [*found.session.clusters, *(each.cluster for each in found.selection.unreachable)]
    for cluster in found.session.clusters:
        findings[cluster.name] += _check_tags(rules, found, cluster)
    for each in found.selection.unreachable:
        is_certain = each.is_selected and not (rules.count or rules.spread or rules.free or rules.near)
        is_certain = is_certain and all(one.is_met for one in _check_tags(rules, found, each.cluster))
        findings[each.cluster.name].append(RuleResult(is_certain or each.cluster.name in members, "unreachable"))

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
            findings[cluster.name].append(
                RuleResult(seconds <= rules.near.max_latency_s, f"{text} {rules.near.cluster}")
            )
    chosen = _choose(release, get_eligible(), members)
    reasons = {c.name: _explain(findings[c.name], is_chosen=c in chosen, is_member=c.name in members) for c in clusters}
    _require_enough(release, chosen, reasons)
    return [c.name for c in clusters if c in chosen], reasons


def _check_tags(rules: Placement, found: Candidates, cluster: PlainCluster) -> Iterator[RuleResult]:
    if rules.clusters:
        is_listed = bool([word for word in rules.clusters if found.matches(word, cluster, "placement.clusters")])
        yield RuleResult(is_listed, "listed" if is_listed else "not listed")
    for name in dict.fromkeys(filter(None, (*rules.tags, rules.spread))):
        value = cluster.tags.get(name)
        yield RuleResult(
            value == rules.tags[name] if name in rules.tags else bool(value),
            f"{name}={value}" if value else f"no tag {name}",
        )


def _check_capacity(kube: Kube, wanted: Capacity) -> list[RuleResult]:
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
        return [RuleResult(is_met=False, text="no permission to list its nodes and pods")]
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
    return [RuleResult(free[name] >= amount, f"{texts[name]} free") for name, amount in wanted if amount]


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


def _explain(findings: Sequence[RuleResult], *, is_chosen: bool, is_member: bool) -> str:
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
