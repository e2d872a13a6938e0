"""Find the few nodes, groups of nodes or paths that account for the lost probes to one target.

Each suspect stands for a set of paths. Paths that are down are covered first, by the suspects with the most of them.
Then the suspect whose loss differs most from the remaining paths is taken, until none differs by more than chance.
All tests use the Chernoff bound: n probes deviate by a divergence D with a probability of at most exp(-n * D).
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.nodes.node_results import ATTRIBUTES, NODE, POOL, ZONE, Node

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


def find_matches(paths: Sequence[Path], nodes: Mapping[str, Node]) -> list[Match]:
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
