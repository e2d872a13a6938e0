"""Find what failing nodes have in common: a zone, a node pool, a kernel or a node image."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from meshkit.probes.nodes.inventory import ATTRIBUTES, NODE, ZONE, Node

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
        return describe(self.scope, self.name)


@dataclass(frozen=True)
class Explanation:
    """Failing nodes with the group that explains them, if there is one, and other groups that fit as well."""

    nodes: frozenset[str]
    group: Group | None = None
    alternatives: Sequence[Group] = ()


def describe(scope: str, name: str) -> str:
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


def explain(failing: Iterable[str], nodes: Collection[Node], by: str = NODE) -> Iterator[Explanation]:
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
