"""Turn the results of a cluster's nodes into a few faults, and describe them.

``suspects`` finds the nodes and paths that account for the lost probes to each target. This module looks for what
failing nodes have in common: a zone, a node pool, a kernel or a node image. A group explains them only if it fails
completely. Last, each fault names the others from which it may result, such as the broken node of a DNS server.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.nodes import suspects
from meshkit.probes.nodes.node_results import ATTRIBUTES, DNS, NODE, PEERS, POOL, ZONE, Node, NodeResults
from meshkit.probes.nodes.suspects import BOTH, CLUSTER, IN, OUT, REST, Match, Path, Suspect
from meshkit.probes.reasons import REASONS

NOUNS = {"zone": "zone", "pool": "node pool", "kernel": "kernel", "image": "node image"}

COINCIDENCE = 0.01
"""Maximum probability that randomly chosen nodes would all be in a group of which they are only a part."""


@dataclass(frozen=True)
class Group:
    """The nodes with the same value of an attribute."""

    scope: str
    name: str
    members: frozenset[str]

    def __str__(self) -> str:
        """Return the group as text, such as ``zone b``."""
        return describe_group(self.scope, self.name)


@dataclass(frozen=True)
class Explanation:
    """Failing nodes with the group that explains them, if there is one, and other groups that fit as well."""

    nodes: frozenset[str]
    group: Group | None = None
    alternatives: Sequence[Group] = ()


def describe_group(scope: str, name: str) -> str:
    """Return the name of a node, or that of a group with its kind."""
    return name if scope == NODE else f"{NOUNS[scope]} {name}"


def list_groups(nodes: Collection[Node]) -> list[Group]:
    """Return the groups that contain some but not all of the nodes."""
    members = defaultdict(set)
    for scope in ATTRIBUTES:
        for node in nodes:
            if name := getattr(node, scope):
                members[scope, name].add(node.name)
    return [Group(*key, frozenset(names)) for key, names in members.items() if len(names) < len(nodes)]


def explain_nodes(failing: Iterable[str], nodes: Collection[Node], by: str = NODE) -> Iterator[Explanation]:
    """Split failing nodes into groups that fail completely, and a rest.

    A single node is its own explanation, unless it is a whole zone and ``by`` is ``zone``.
    """
    failed = frozenset(failing)
    groups = list_groups(nodes)
    left = failed
    while whole := [group for group in groups if group.members <= failed and _adds_enough(group, left, by)]:
        best = max(whole, key=lambda group: len(group.members & left))
        taken = best.members & left
        yield Explanation(taken, best, [group for group in whole if group != best and taken <= group.members])
        left -= taken
    around = sorted((group for group in groups if left <= group.members), key=lambda group: len(group.members))
    if len(left) == 1:
        yield Explanation(left, alternatives=[group for group in around if group.members == left])
    elif left:
        unlikely = [group for group in around if (len(group.members) / len(nodes)) ** (len(left) - 1) < COINCIDENCE]
        yield Explanation(left, unlikely[0], unlikely[1:]) if unlikely else Explanation(left)


def _adds_enough(group: Group, left: frozenset[str], by: str) -> bool:
    return len(group.members & left) >= (1 if by == group.scope == ZONE else 2)


NAMED = 5
"""Maximum number of names in a sentence."""


@dataclass(frozen=True)
class Fault:
    """Nodes that can't reach targets, or that lose probes to them.

    ``scope`` is ``node``, ``zone``, ``pool``, ``kernel``, ``image`` or ``cluster``, and ``name`` the culprit of that
    kind. Unrelated nodes have the scope ``node`` and no name. If ``peers`` is set, only the paths to these nodes fail.
    ``alternatives`` fit the results as well. ``causes`` are other faults from which this one may result.
    """

    cluster: str
    scope: str
    name: str
    nodes: tuple[str, ...]
    targets: tuple[str, ...]
    sent: int
    lost: int
    is_down: bool
    reason: str = ""
    direction: str = BOTH
    peers: tuple[str, ...] = ()
    tested: int = 0
    """The number of nodes that probe the targets."""
    healthy: int = 0
    """The number of these nodes that belong to no fault."""
    group_size: int = 0
    alternatives: tuple[str, ...] = ()
    causes: tuple[str, ...] = ()

    @property
    def loss(self) -> float:
        """The share of probes that failed or lost a packet."""
        return self.lost / self.sent

    @property
    def culprit(self) -> str:
        """The culprit with its kind, such as ``aks-2`` or ``zone b``."""
        if self.scope == CLUSTER:
            return f"cluster {self.cluster}"
        name = describe_group(self.scope, self.name) if self.name else join_names(self.nodes)
        return f"the path between {name} and {join_names(self.targets)}" if self.peers else name

    @property
    def text(self) -> str:
        """One line that names the culprit and what fails."""
        return "; ".join(filter(None, (self._describe_failure(), self._describe_group(), self._describe_others())))

    @property
    def remarks(self) -> list[str]:
        """Lines with the reason of the failures, and with other explanations."""
        lines = [REASONS.get(self.reason, self.reason) or "TCP had to send packets again"]
        if self.alternatives:
            lines.append(f"several explanations fit: the cause can also be {join_names(self.alternatives, 'or')}")
        if self.causes:
            lines.append(f"this may result from the fault of {join_names(self.causes, 'or')}")
        return lines

    def _describe_failure(self) -> str:
        subject, is_plural = self._get_subject()
        targets = join_names(self.targets)
        if self.direction == IN:
            subject, targets = targets, subject
            is_plural = self.targets == (PEERS,) or len(self.targets) > 1
        if self.is_down:
            return f"{subject} can't reach {targets}"
        return f"{subject} {'lose' if is_plural else 'loses'} {self.loss:.1%} of the probes to {targets}"

    def _get_subject(self) -> tuple[str, bool]:
        """Return the subject of the sentence, and whether it is a plural."""
        number = len(self.nodes)
        if self.scope == CLUSTER:
            return f"{'all ' if number == self.tested else ''}{number:,} nodes", True
        if self.name and (self.peers or number == 1):
            return describe_group(self.scope, self.name), False
        return (f"{number:,} nodes" if self.name else join_names(self.nodes)), True

    def _describe_group(self) -> str:
        number = len(self.nodes)
        if self.scope in (NODE, CLUSTER) or self.peers:
            return ""
        if number == 1:
            return f"its only node is {self.nodes[0]}"
        which = f"all {number:,} failing nodes" if number + self.healthy == self.tested else f"all {number:,}"
        verb = "are in" if self.scope in (ZONE, POOL) else "have"
        size = f" ({number:,} of {self.group_size:,} such nodes)" if self.group_size > number else ""
        return f"{which} {verb} {describe_group(self.scope, self.name)}{size}"

    def _describe_others(self) -> str:
        if self.peers or not self.healthy:
            return ""
        is_one = self.healthy == 1
        if self.healthy + len(self.nodes) == self.tested:
            others = "the other node" if is_one else f"the other {self.healthy:,} nodes"
        else:
            others = "1 other node" if is_one else f"{self.healthy:,} other nodes"
        if self.direction == IN:
            return f"{others} {'is' if is_one else 'are'} reachable"
        if self.is_down:
            return f"{others} can"
        return f"{others} doesn't" if is_one else f"{others} don't"


def join_names(names: Sequence[str], word: str = "and") -> str:
    """Return the first names as a list in a sentence, such as ``a, b and 7 more``."""
    shown = [*names[:NAMED], f"{len(names) - NAMED:,} more"] if len(names) > NAMED + 1 else list(names)
    return f"{', '.join(shown[:-1])} {word} {shown[-1]}" if len(shown) > 1 else "".join(shown)


WIDESPREAD = 0.5
"""The share of failing nodes from which the fault is more likely at the target."""


def find_faults(results: NodeResults) -> list[Fault]:
    """Return the faults of one cluster. Failures at a target that should refuse probes are no faults."""
    paths = defaultdict(list)
    for summary in results.list_current():
        series = summary.series
        lost = summary.failed + summary.resent
        path = Path(
            source=series.source,
            peer=series.service,
            sent=summary.sent,
            lost=lost,
            failed=summary.failed,
            reason=summary.main_reason,
        )
        paths[series.destination].append(path)
    nodes = {node.name: node for node in results.nodes}
    faults: list[Fault] = []
    for target, found in sorted(paths.items(), key=lambda item: item[0] != PEERS):
        if REFUSED not in results.expected.get(target, ()):
            known = {name for fault in faults if PEERS in fault.targets for name in fault.nodes}
            ends = {name: nodes[name] for path in found for name in (path.source, path.peer) if name}
            faults += _Target(results.cluster, target, ends, results.by).find_faults(found, known)
    return add_causes(_merge_targets(faults))


def add_causes(faults: Sequence[Fault]) -> list[Fault]:
    """Name the faults from which others may result, such as the broken node of a DNS server or of a gateway."""
    found = []
    for fault in faults:
        causes = [other.culprit for other in faults if _can_cause(other, fault)]
        found.append(replace(fault, causes=tuple(dict.fromkeys(causes))))
    return sorted(found, key=lambda fault: (bool(fault.causes), not fault.is_down, fault.cluster, fault.nodes))


def _can_cause(cause: Fault, fault: Fault) -> bool:
    if _is_between_nodes(fault):
        return False
    share = len(fault.nodes) / fault.tested
    is_widespread = share >= WIDESPREAD
    if cause.cluster == fault.cluster:  # DNS servers run on other nodes
        is_involved = is_widespread or set(fault.nodes) <= {*cause.nodes, *cause.peers}
        return fault.targets == (DNS,) and _is_between_nodes(cause) and is_involved
    if not is_widespread or cause.cluster not in fault.targets or len(cause.nodes) == cause.tested:
        return False
    return _is_between_nodes(cause) or (fault.cluster in cause.targets and len(cause.nodes) / cause.tested < share)


def _is_between_nodes(fault: Fault) -> bool:
    return PEERS in fault.targets or bool(fault.peers)


def _merge_targets(faults: Sequence[Fault]) -> list[Fault]:
    """Merge the faults of the same nodes at different targets."""
    merged: dict[Any, Fault] = {}
    for place, fault in enumerate(faults):
        is_separate = bool(fault.peers) or fault.direction == IN or len(fault.nodes) == fault.tested
        key = place if is_separate else (fault.scope, fault.name, fault.nodes, fault.is_down)
        if first := merged.get(key):
            merged[key] = replace(
                first,
                targets=(*first.targets, *fault.targets),
                sent=first.sent + fault.sent,
                lost=first.lost + fault.lost,
                healthy=min(first.healthy, fault.healthy),
                alternatives=tuple(each for each in first.alternatives if each in fault.alternatives),
            )
        else:
            merged[key] = fault
    return list(merged.values())


@dataclass(frozen=True)
class _Target:
    """A target with the nodes at the ends of its paths."""

    cluster: str
    name: str
    nodes: Mapping[str, Node]
    by: str

    def find_faults(self, paths: Sequence[Path], known: Collection[str]) -> list[Fault]:
        """Return the faults of these paths. ``known`` are the nodes that already fail to reach their peers."""
        found = suspects.find_matches(paths, self.nodes)
        matches = [part for match in found for part in self._narrow(match, known)]
        of_nodes = [match for match in matches if not match.suspect.other and match.suspect.scope != CLUSTER]
        accused = {name for match in of_nodes for name in self._list_accused(match)}
        # A broken node also accounts for its remaining paths.
        of_paths = [
            match
            for match in matches
            if match.suspect.other and any(accused.isdisjoint((path.source, path.peer)) for path in match.paths)
        ]
        general = [match for match in matches if match.suspect.scope == CLUSTER]
        working = set(paths) - {path for match in matches for path in match.paths}
        healthy = len({name for path in working for name in path[:2] if name} - accused)
        whole = Suspect(CLUSTER, self.cluster)
        return [
            *(replace(fault, healthy=healthy) for fault in self._group_nodes(of_nodes)),
            *self._group_paths(of_paths),
            *(self._create_fault(whole, self.nodes.keys() - accused, match.paths) for match in general),
        ]

    def _narrow(self, match: Match, known: Collection[str]) -> list[Match]:
        """Blame known culprits instead of the whole cluster, if the other nodes lose nothing notable.

        In a large cluster, each node sends too few probes to a shared target to stand out there.
        """
        others = [path for path in match.paths if path.source not in known]
        if match.suspect.scope != CLUSTER or len(others) in (0, len(match.paths)):
            return [match]
        if suspects.find_matches(others, self.nodes):
            return [match]
        own = [path for path in match.paths if path.source in known]
        return [Match(Suspect(NODE, path.source), [path], is_down=suspects.is_down(own)) for path in own]

    def _group_nodes(self, matches: Sequence[Match]) -> Iterator[Fault]:
        """Yield one fault for nodes that fail in the same way and have something in common."""
        kinds = defaultdict(list)
        for match in matches:
            kinds[match.is_down, IN if match.suspect.direction == IN else BOTH].append(match)
        for (_, direction), same in kinds.items():
            accused = [(match, self._list_accused(match)) for match in same]
            failing = {name for _, names in accused for name in names}
            for found in explain_nodes(failing, self.nodes.values(), self.by):
                own = [match for match, names in accused if names & found.nodes]
                paths = [path for match in own for path in match.paths if found.nodes & {*path[:2]}]
                if found.group:
                    suspect = Suspect(found.group.scope, found.group.name, direction=direction)
                else:
                    suspect = Suspect(NODE, min(found.nodes) if len(found.nodes) == 1 else "", direction=direction)
                others = self._describe_alternatives(own[0]) if len(own) == 1 else []
                if found.group and len(found.group.members) == 1:
                    others += found.nodes
                yield replace(
                    self._create_fault(suspect, found.nodes, paths),
                    group_size=len(found.group.members) if found.group else 0,
                    alternatives=(*map(str, found.alternatives), *others),
                )

    def _group_paths(self, matches: Sequence[Match]) -> Iterator[Fault]:
        """Yield one fault for the paths that have one end in common."""
        left = [self._prefer_zones(match) for match in matches]
        while left:
            hub, _ = Counter(key for match in left for key in _list_ends(match)).most_common(1)[0]
            own = [match for match in left if hub in _list_ends(match)]
            left = [match for match in left if hub not in _list_ends(match)]
            suspect = hub[0]
            far = [m.suspect.other if m.suspect.name == suspect.name else m.suspect.name for m in own]
            near = self._list_members(suspect.scope, suspect.name)
            paths = [path for match in own for path in match.paths]
            yield replace(
                self._create_fault(suspect, near, paths),
                targets=tuple(_describe_end(suspect.scope, name) for name in far),
                peers=tuple(sorted({name for path in paths for name in path[:2]} - near)),
                alternatives=tuple(self._describe_alternatives(own[0])) if len(own) == 1 else (),
            )

    def _prefer_zones(self, match: Match) -> Match:
        """Name the path between two zones instead of that between their only nodes, if the user asked for zones."""
        zones = [each for each in match.alternatives if each.scope == ZONE and each.other not in ("", REST)]
        if self.by != ZONE or match.suspect.scope == ZONE or not zones:
            return match
        return replace(match, suspect=zones[0], alternatives=[match.suspect, *match.alternatives])

    def _create_fault(self, suspect: Suspect, nodes: Collection[str], paths: Sequence[Path]) -> Fault:
        reasons = Counter(path.reason for path in paths if path.reason)
        failed = sum(path.failed for path in paths)
        lost = sum(path.lost for path in paths)
        return Fault(
            cluster=self.cluster,
            scope=suspect.scope,
            name=suspect.name,
            nodes=tuple(sorted(nodes)),
            targets=(self.name,),
            sent=sum(path.sent for path in paths),
            lost=lost,
            is_down=suspects.is_down(paths),
            reason=reasons.most_common(1)[0][0] if 2 * failed > lost else "",
            direction=suspect.direction,
            tested=len(self.nodes),
        )

    def _describe_alternatives(self, match: Match) -> list[str]:
        """Describe the other suspects, except for those that are only other names of the same nodes."""
        seen = {self._identify(match.suspect)}
        texts = []
        for suspect in match.alternatives:
            if (key := self._identify(suspect)) not in seen:
                seen.add(key)
                texts.append(_describe_suspect(suspect))
        return texts

    def _identify(self, suspect: Suspect) -> object:
        if suspect.other in ("", REST):
            return self._list_members(suspect.scope, suspect.name)
        return suspect.scope, frozenset({suspect.name, suspect.other})

    def _list_accused(self, match: Match) -> frozenset[str]:
        ends = {name for path in match.paths for name in path[:2]}
        return self._list_members(match.suspect.scope, match.suspect.name) & ends

    def _list_members(self, scope: str, name: str) -> frozenset[str]:
        if scope == NODE:
            return frozenset({name})
        return frozenset(key for key, node in self.nodes.items() if scope == CLUSTER or getattr(node, scope) == name)


def _list_ends(match: Match) -> list[tuple[Suspect, bool]]:
    """Return each end of a path with the direction in which it fails, and whether the path is down."""
    scope, name, other, direction = match.suspect
    ends = [Suspect(scope, name, direction=direction)]
    if other != REST:
        ends.append(Suspect(scope, other, direction=IN if direction == OUT else BOTH))
    return [(end, match.is_down) for end in ends]


def _describe_end(scope: str, name: str) -> str:
    return f"other {NOUNS[scope]}s" if name == REST else describe_group(scope, name)


def _describe_suspect(suspect: Suspect) -> str:
    if suspect.scope == CLUSTER:
        return "the whole cluster"
    name = describe_group(suspect.scope, suspect.name)
    if suspect.other in ("", REST):
        return name
    return f"the path between {name} and {describe_group(suspect.scope, suspect.other)}"
