"""Turn the results of a cluster's nodes into a few faults, and describe them.

First come the suspects: the few nodes, groups of nodes or paths that account for the lost probes to one target. Each
suspect stands for a set of paths. Paths that are down are covered first, by the suspects with the most of them.
Then the suspect whose loss differs most from the remaining paths is taken, until none differs by more than chance.
All tests use the Chernoff bound: n probes deviate by a divergence D with a probability of at most exp(-n * D).

Failing nodes may have something in common: a zone, a node pool, a kernel or a node image. A group explains them only
if it fails completely. Last, each fault names the others from which it may result, such as the broken node of a DNS
server.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.nodes.node_results import ATTRIBUTES, DNS, NODE, PEERS, POOL, ZONE, Node, NodeResults
from meshkit.probes.reasons import REASONS

FALSE_ALARMS = 0.001
"""Maximum probability that paths with the tolerated loss yield a suspect."""

FALSE_CONTRASTS = 0.01
"""Maximum probability that one kind of suspect stands out if all paths have the same loss."""

ALSO_FITS = math.log(20)
"""Another suspect is listed too, unless the best one makes the results 20 times as likely."""

PATH_ATTRIBUTES = (ZONE, POOL)
"""Groups that have their own subnets or firewall rules, so that only the paths between two of them can fail."""

BOTH = "both"
OUT = "out"
IN = "in"
CLUSTER = "cluster"
REST = "*"


class Path(NamedTuple):
    """The probes from a node to a peer, or to a shared target if ``peer`` is empty. Lost probes include failed ones."""

    source: str
    peer: str
    sent: int
    lost: int
    failed: int
    reason: str = ""


class Suspect(NamedTuple):
    """A node or a group. With ``other``, it stands only for the paths to that node or group, or to the ``REST``."""

    scope: str
    name: str
    other: str = ""
    direction: str = BOTH

    @property
    def rank(self) -> tuple[int, bool, bool]:
        """The order among suspects that have the same paths."""
        order = (NODE, CLUSTER, *ATTRIBUTES).index(self.scope)
        return order, self.other in ("", REST), (self.direction != BOTH or self.other == REST)


EVERYTHING = Suspect(CLUSTER, "")


@dataclass(frozen=True)
class Match:
    """A suspect with the paths that it accounts for, and other suspects that fit them too."""

    suspect: Suspect
    paths: Sequence[Path]
    is_down: bool
    alternatives: Sequence[Suspect] = ()


def _find_matches(paths: Sequence[Path], nodes: Mapping[str, Node]) -> list[Match]:
    """Return the suspects for the paths to one target. ``nodes`` contains both ends of each path."""
    if not any(path.lost > MAX_LOSS * path.sent for path in paths):
        return []
    search = _Search(paths, _list_covers(paths, nodes))
    return [*search.cover_down(), *search.find_lossy(), *search.match_rest()]


def is_down(paths: Sequence[Path]) -> bool:
    """Return whether all probes of these paths failed."""
    return all(path.failed == path.sent for path in paths)


def get_divergence(rate: float, expected: float) -> float:
    """Return the Kullback-Leibler divergence of an observed rate from an expected one."""
    expected = min(max(expected, 1e-12), 1 - 1e-12)
    of_losses = rate * math.log(rate / expected) if rate > 0 else 0.0
    of_successes = (1 - rate) * math.log((1 - rate) / (1 - expected)) if rate < 1 else 0.0
    return of_losses + of_successes


def _list_covers(paths: Sequence[Path], nodes: Mapping[str, Node]) -> dict[Suspect, set[int]]:
    """Return the positions of each suspect's paths. An attribute that all nodes share explains nothing."""
    varying = [name for name in ATTRIBUTES if len({getattr(node, name) for node in nodes.values()}) > 1]
    covers = defaultdict(set)
    for place, path in enumerate(paths):
        suspects = list(_list_suspects(NODE, path.source, path.peer))
        for name in varying:
            there = getattr(nodes[path.peer], name) if path.peer else ""
            suspects += _list_suspects(name, getattr(nodes[path.source], name), there)
        for suspect in (*suspects, EVERYTHING):
            covers[suspect].add(place)
    return covers


def _list_suspects(scope: str, here: str, there: str) -> Iterator[Suspect]:
    """Yield the suspects of a path between two nodes or groups. An empty name is no group, or a shared target."""
    if here:
        yield Suspect(scope, here)
    if here and there:
        yield Suspect(scope, here, direction=OUT)
    if there:
        yield Suspect(scope, there)
        yield Suspect(scope, there, direction=IN)
    if here and there and here != there and scope in (NODE, *PATH_ATTRIBUTES):
        yield Suspect(scope, min(here, there), max(here, there))
        yield Suspect(scope=scope, name=here, other=there, direction=OUT)
        if scope != NODE:
            yield Suspect(scope, here, REST)
            yield Suspect(scope, there, REST)


class _Search:
    """The paths that no suspect accounts for yet. Each suspect's paths and counts shrink as others take them."""

    def __init__(self, paths: Sequence[Path], covers: Mapping[Suspect, set[int]]) -> None:
        self._paths = paths
        self._covers = dict(sorted(covers.items(), key=lambda item: (item[0].rank, item[0])))
        self._counts = {suspect: self._count(cover) for suspect, cover in covers.items()}
        self._limit = math.log(len(covers) / FALSE_ALARMS)
        self._kinds = Counter((suspect.scope, bool(suspect.other)) for suspect in covers)
        self._suspects: list[list[Suspect]] = [[] for _ in paths]
        for suspect, cover in covers.items():
            for place in cover:
                self._suspects[place].append(suspect)

    def cover_down(self) -> Iterator[Match]:
        """Yield suspects whose probes all failed, unless the loss of the other paths makes that likely."""
        covers = self._covers
        down = {place for place, path in enumerate(self._paths) if path.failed == path.sent}
        sent, lost = self._count(covers[EVERYTHING] - down)
        usual = max(MAX_LOSS, lost / sent if sent else 0.0)
        left = [suspect for suspect, cover in covers.items() if cover <= down]
        while left := [suspect for suspect in left if self._exceeds(suspect, usual)]:
            best = max(left, key=lambda suspect: len(covers[suspect]))
            yield self._take(best, [suspect for suspect in left if covers[suspect] == covers[best]])

    def find_lossy(self) -> Iterator[Match]:
        """Yield suspects that lose clearly more probes than the other paths."""
        covers = self._covers
        left = list(covers)
        while left := [suspect for suspect in left if self._exceeds(suspect)]:
            scores = {suspect: score for suspect in left if (score := self._get_contrast(suspect))}
            ranked = sorted(scores, key=lambda suspect: -scores[suspect])
            best = next(filter(self._is_even, ranked), None)
            if best is None:
                return
            near = (s for s in ranked if abs(scores[best] - scores[s]) < ALSO_FITS and covers[s] & covers[best])
            yield self._take(best, list(filter(self._is_even, near)))

    def match_rest(self) -> Iterator[Match]:
        """Yield a suspect for all remaining paths, if they lose too many probes together."""
        if self._exceeds(EVERYTHING):
            fitting = [suspect for suspect, cover in self._covers.items() if cover == self._covers[EVERYTHING]]
            yield self._take(fitting[0], fitting)

    def _take(self, best: Suspect, fitting: Sequence[Suspect]) -> Match:
        places = sorted(self._covers[best])
        for place in places:
            path = self._paths[place]
            for suspect in self._suspects[place]:
                sent, lost = self._counts[suspect]
                self._counts[suspect] = sent - path.sent, lost - path.lost
                self._covers[suspect].remove(place)
        paths = [self._paths[place] for place in places]
        return Match(best, paths, is_down(paths), [each for each in fitting if each != best])

    def _count(self, places: Iterable[int]) -> tuple[int, int]:
        """Return the numbers of sent and of lost probes."""
        chosen = [self._paths[place] for place in places]
        return sum(path.sent for path in chosen), sum(path.lost for path in chosen)

    def _exceeds(self, suspect: Suspect, rate: float = MAX_LOSS) -> bool:
        sent, lost = self._counts[suspect]
        return lost > rate * sent and sent * get_divergence(lost / sent, rate) > self._limit

    def _get_contrast(self, suspect: Suspect) -> float:
        """Return the log-likelihood ratio for a separate loss rate of a suspect's paths, or 0 if it is too low."""
        sent, lost = self._counts[suspect]
        all_sent, all_lost = self._counts[EVERYTHING]
        other_sent = all_sent - sent
        if not other_sent:
            return 0.0
        rate = lost / sent
        other_rate = (all_lost - lost) / other_sent
        common = all_lost / all_sent
        score = sent * get_divergence(rate, common) + other_sent * get_divergence(other_rate, common)
        limit = math.log(self._kinds[suspect.scope, bool(suspect.other)] / FALSE_CONTRASTS)
        return score if rate > 2 * other_rate and score > limit else 0.0

    def _is_even(self, suspect: Suspect) -> bool:
        """Return False if one of a suspect's paths, or one node of a group, is clearly healthier than the others."""
        places = self._covers[suspect]
        sent, lost = self._counts[suspect]
        rate = lost / sent
        parts = [{place} for place in places]
        if suspect.scope != NODE:
            ends = {name for place in places for name in self._paths[place][:2] if name}
            parts += [self._covers[Suspect(NODE, name)] & places for name in ends]
        limit = math.log(len(parts) / FALSE_ALARMS)
        return not any(
            part_lost < part_sent * rate / 2 and part_sent * get_divergence(part_lost / part_sent, rate) > limit
            for part_sent, part_lost in map(self._count, parts)
        )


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
        found = _find_matches(paths, self.nodes)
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
        if _find_matches(others, self.nodes):
            return [match]
        own = [path for path in match.paths if path.source in known]
        return [Match(Suspect(NODE, path.source), [path], is_down=is_down(own)) for path in own]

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
            is_down=is_down(paths),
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
