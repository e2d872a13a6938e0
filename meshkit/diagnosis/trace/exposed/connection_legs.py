"""Find the replica or the link at which the proxies' test connections fail.

The connections enter the path at each hop, and a serving proxy answers most of them. So the innermost entry that
shows faults is their place, and all entries before it only inherit them. Only a few connections cross the link, so
it is the place of their faults if the many connections inside both clusters have none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import pairwise
from statistics import median_low

from meshkit.base.model.thresholds import SLOW_STEP_S, is_breaking, is_lossy
from meshkit.services.expose.pod.status_page import REFUSED, RESENT, RESET, SILENT, UNANSWERED, Series

SLOW = "were slow"
DELAYS = frozenset({SLOW, RESENT})

ENOUGH = 100
"""The connections for each replica. They miss a fault that hits 5% of them in 1 of 170 traces."""

ENOUGH_CROSSING = 4
"""The connections to the other cluster. Their 100 round trips show packet loss, but only frequent failures show."""

CONTRAST = 5
MIN_EXCESS = 6
"""A replica stands out if it has this multiple of the median share of faults, and this many more faults."""

MAX_CHANCE = 0.01
"""Connections without a fault clear a part only if they would rarely all miss its fault."""


class Entry(Enum):
    """Where test connections enter the path."""

    CALLING_PROXY = auto()
    SOURCE_GATEWAY = auto()
    """Through a gateway pod to the mesh probe of the same cluster."""
    WHOLE_PATH = auto()
    """Through a gateway pod to the serving proxies."""
    LINK = auto()
    """From the calling proxies to the public address of the destination's gateways."""
    BALANCER = auto()
    """To the same address from its own cluster."""
    RETURN = auto()
    """From the serving proxies to the public address of the source's gateways, which lead to its mesh probe."""
    DESTINATION_GATEWAY = auto()
    SERVING_PROXY = auto()
    APPLICATION = auto()


CROSSING = frozenset({Entry.WHOLE_PATH, Entry.LINK, Entry.RETURN})


@dataclass(frozen=True)
class Leg:
    """The connections of one round from the proxy ``origin`` to a pod or an address."""

    entry: Entry
    origin: str
    target: str
    sent: int
    faults: Mapping[str, int] = field(default_factory=dict)
    rtt_s: float = 0.0
    round: int = 1

    @classmethod
    def parse(cls, entry: Entry, series: Series, *, origin: str, target: str) -> Leg:
        """Return the leg of a proxy's report."""
        sent = len(series["times_s"]) + sum(series["faults"].values())
        return cls(entry, origin=origin, target=target, sent=sent, faults=series["faults"], rtt_s=series["rtt_s"])

    @property
    def bad(self) -> int:
        """The number of connections with any fault."""
        return sum(self.faults.values())

    @property
    def failed(self) -> int:
        """The number of connections that got no answer."""
        return sum(number for fault, number in self.faults.items() if fault not in DELAYS)

    @property
    def own(self) -> int:
        """The number of faults that no later hop can have caused."""
        return sum(self.faults.get(fault, 0) for fault in (REFUSED, UNANSWERED, RESENT))


Legs = Sequence[Leg]


@dataclass(frozen=True)
class Fault:
    """A faulty part. Without ``replicas``, all of them are affected. ``spared`` are the legs of the other replicas."""

    entry: Entry
    legs: Legs
    replicas: Sequence[str] = ()
    spared: Legs = ()
    is_outgoing: bool = False
    """Whether the replicas opened the connections."""

    @property
    def share(self) -> float:
        """The share of the connections that had a fault."""
        return count_faults(self.legs).total() / count_sent(self.legs)

    @property
    def weight(self) -> float:
        """The share with which the fault competes with others. A few crossing connections can exaggerate theirs."""
        is_crossing = any(each.entry in CROSSING for each in self.legs)
        return self.share * min(count_sent(self.legs) / ENOUGH, 1) if is_crossing else self.share


def select(legs: Iterable[Leg], *entries: Entry) -> list[Leg]:
    """Return the legs with one of these entries."""
    return [each for each in legs if each.entry in entries]


def count_sent(legs: Legs) -> int:
    """Return the number of connections."""
    return sum(each.sent for each in legs)


def count_faults(legs: Legs) -> Counter[str]:
    """Return how often each fault has occurred."""
    return sum((Counter(each.faults) for each in legs), Counter())


def count_slow(delays_s: Sequence[float]) -> int:
    """Return how many connections were clearly slower than the rest, or than 0.

    The pauses of a busy node cause delays of every length, at all hops. They leave no gap, and show no place.
    """
    steps = enumerate(pairwise(sorted((0, *delays_s))))
    return next((len(delays_s) - number for number, (less, more) in steps if more - less > SLOW_STEP_S), 0)


def is_dead(legs: Legs) -> bool:
    """Return whether no connection got an answer."""
    return bool(legs) and all(each.failed == each.sent for each in legs)


def is_faulty(legs: Legs) -> bool:
    """Return whether a target has faults in both rounds. A pod that ends, or one pause of a node, affects only one."""
    groups = [legs, *_group(legs, lambda each: each.target).values()]
    return any(len({each.round for each in group if each.bad}) > 1 and has_many_faults(group) for group in groups)


def has_many_faults(legs: Legs) -> bool:
    """Return whether legs have more faults than healthy ones. Busy nodes cause a few delays, but no failures."""
    sent = count_sent(legs)
    return is_lossy(sum(each.failed for each in legs), sent) or is_breaking(count_faults(legs).total(), sent)


def is_link_faulty(legs: Legs) -> bool:
    """Return whether crossing connections have faults. They are too few to expect failures in both rounds."""
    return is_faulty(legs) or is_lossy(sum(each.failed for each in legs), count_sent(legs))


def has_lone_link_failure(legs: Legs) -> bool:
    """Return whether exactly one connection across the link has failed, and all got a reply.

    One failure is too little evidence of a fault. A missing reply may mean that the NAT has no ports for more tests.
    """
    across = select(legs, Entry.LINK, Entry.WHOLE_PATH)
    faults = count_faults(across)
    return sum(each.failed for each in across) == 1 and not faults[UNANSWERED] and not faults[SILENT]


def has_link_resets(legs: Legs) -> bool:
    """Return whether connections to the other cluster's address were reset.

    Each connection has many packets. So a link that resets a share of the packets ends all of them, like a firewall.
    """
    return count_faults(select(legs, Entry.LINK))[RESET] > 0


def is_mostly_unanswered(legs: Legs) -> bool:
    """Return whether at least half of the connections got no reply at all, as behind a NAT without free ports."""
    faults = count_faults(legs)
    return bool(legs) and 2 * (faults[UNANSWERED] + faults[SILENT]) >= count_sent(legs)


def drop_disturbed_round(legs: Legs) -> Legs:
    """Return only the better round if no connection has failed."""
    if any(each.failed for each in legs):
        return legs
    return min(_group(legs, lambda each: str(each.round)).values(), key=lambda each: count_faults(each).total())


def is_return_faulty(legs: Legs) -> bool:
    """Return whether connections from the destination's cluster to the source's fail to open."""
    back = select(legs, Entry.RETURN)
    return is_lossy(sum(each.own for each in back), count_sent(back))


def keep_usable(legs: Legs) -> list[Leg]:
    """Leave out the shortcuts that a firewall blocks, although the path of real requests works."""
    if is_dead(select(legs, Entry.WHOLE_PATH)):
        return list(legs)
    shortcuts = (Entry.SOURCE_GATEWAY, Entry.LINK, Entry.BALANCER, Entry.RETURN, Entry.DESTINATION_GATEWAY)
    blocked = {entry for entry in shortcuts if is_dead(select(legs, entry))}
    whole = select(legs, Entry.WHOLE_PATH)
    are_both_reset = has_link_resets(legs) and count_faults(whole)[RESET] > 0
    if are_both_reset or _is_mostly_failed(whole):  # a single free NAT port can let one connection through
        blocked.discard(Entry.LINK)
    return [each for each in legs if each.entry not in blocked]


def locate(legs: Legs) -> Fault | None:
    """Return the faulty part that explains the legs. A few faults at an inner part can't explain many."""
    candidates = (
        _find_origin(select(legs, Entry.DESTINATION_GATEWAY), Entry.SERVING_PROXY),
        _find_target(legs, Entry.SERVING_PROXY),
        _find_target(legs, Entry.DESTINATION_GATEWAY),
        _find_origin(select(legs, Entry.SOURCE_GATEWAY), Entry.CALLING_PROXY),
        _find_target(legs, Entry.CALLING_PROXY),
        _find_source_gateway(legs),
        _find_isolated_gateway(legs),
        _find_in_network(legs),
        _find_origin(select(legs, Entry.APPLICATION), Entry.SERVING_PROXY),
        _find_target(legs, Entry.APPLICATION),
    )
    found = [each for each in candidates if each]
    worst = max((each.weight for each in found), default=0)
    return next((each for each in found if each.weight * CONTRAST >= worst), None)


def _find_origin(legs: Legs, entry: Entry) -> Fault | None:
    """Return the proxies whose connections fail, while their siblings' connections to the same targets work."""
    if not is_faulty(legs):
        return None
    groups = _group(legs, lambda each: each.origin)
    names = _find_outliers(groups, lambda each: each.bad) or _find_outliers(groups, lambda each: each.own)
    if not names:
        return None
    spared = [each for each in legs if each.origin not in names]
    return Fault(entry, [each for name in names for each in groups[name]], names, spared, is_outgoing=True)


def _find_target(all_legs: Legs, entry: Entry) -> Fault | None:
    legs = select(all_legs, entry)
    if not is_faulty(legs):
        return None
    groups = _group(legs, lambda each: each.target)
    # Between two proxies, either end can be at fault. Their connections to themselves tell which one.
    inner = _group([each for each in legs if each.origin == each.target], lambda each: each.target)
    names = _find_outliers(inner, lambda each: each.bad) or _find_outliers(groups, lambda each: each.bad)
    if not names:
        return Fault(entry, legs)
    spared = [each for each in legs if each.target not in names and each.origin not in names]
    return Fault(entry, [each for name in names for each in groups[name]], names, spared)


def _find_in_network(legs: Legs) -> Fault | None:
    across = select(legs, Entry.LINK, Entry.WHOLE_PATH)
    near = select(legs, Entry.BALANCER)
    # A firewall may block all connections to a cluster's own public address, and a NAT may limit them.
    is_blocked = is_dead(near) and is_return_faulty(legs)
    is_limited = count_faults(near)[UNANSWERED] > 0 and not any(each.bad for each in across)
    if is_faulty(near) and not is_blocked and not is_limited:
        return Fault(Entry.BALANCER, near)
    return Fault(Entry.LINK, across) if is_link_faulty(across) else None


def _find_source_gateway(legs: Legs) -> Fault | None:
    """Return the source's gateways, unless the proxies before them are at fault."""
    fault = _find_target(legs, Entry.SOURCE_GATEWAY)
    if not fault or fault.replicas:
        return fault
    back = select(legs, Entry.RETURN)
    if not any(each.bad for each in back) and (1 - fault.share) ** count_sent(back) < MAX_CHANCE:
        return Fault(Entry.CALLING_PROXY, fault.legs, is_outgoing=True)  # the same gateways work for other clients
    return fault


def _find_isolated_gateway(legs: Legs) -> Fault | None:
    """Return the source's gateways that can't reach the other cluster, although the proxies can."""
    link = select(legs, Entry.LINK)
    groups = _group(select(legs, Entry.WHOLE_PATH), lambda each: each.target)
    names = sorted(name for name, group in groups.items() if is_dead(group) and is_faulty(group))
    if not names or not link or any(each.bad for each in link):
        return None
    spared = [each for name, group in groups.items() if name not in names for each in group]
    return Fault(Entry.SOURCE_GATEWAY, [each for name in names for each in groups[name]], names, spared)


def _is_mostly_failed(legs: Legs) -> bool:
    return bool(legs) and 2 * sum(each.failed for each in legs) >= count_sent(legs)


def _find_outliers(groups: Mapping[str, Legs], count: Callable[[Leg], int]) -> list[str]:
    shares = {name: sum(map(count, legs)) / count_sent(legs) for name, legs in groups.items()}
    usual = median_low(shares.values()) if shares else 0
    return [
        name
        for name, share in sorted(shares.items())
        if (share - CONTRAST * usual) * count_sent(groups[name]) >= MIN_EXCESS
    ]


def _group(legs: Legs, get_name: Callable[[Leg], str]) -> dict[str, list[Leg]]:
    groups: dict[str, list[Leg]] = {}
    for each in legs:
        groups.setdefault(get_name(each), []).append(each)
    return groups
