"""Define a fault, and describe it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.probes.nodes import groups
from meshkit.probes.nodes.inventory import NODE, POOL, ZONE
from meshkit.probes.nodes.results import PEERS
from meshkit.probes.nodes.suspects import BOTH, CLUSTER, IN
from meshkit.probes.reasons import REASONS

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
        name = groups.describe(self.scope, self.name) if self.name else join_names(self.nodes)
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
            return groups.describe(self.scope, self.name), False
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
        return f"{which} {verb} {groups.describe(self.scope, self.name)}{size}"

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
