"""Group episodes into outages, so that one fault is one outage, and a lasting fault hides no later one.

Each outage gets the evidence from around its start. A change in a namespace matters only for targets in that
namespace, which the address of a probe shows. Last, ``outage_symptoms`` joins the outages of real requests and of
imports with other outages of the same fault.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from meshkit.base.model.thresholds import HEAVY_LOSS
from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC
from meshkit.probes.outages.episode_detection import CALM_S
from meshkit.probes.outages.outage_records import (
    AFTERMATH_S,
    APPLICATION,
    FROM_PROXIES,
    Episode,
    Evidence,
    Outage,
    Records,
)
from meshkit.probes.outages.outage_symptoms import join_symptoms
from meshkit.probes.outages.target_addresses import get_namespace

SPREAD_S = 10.0
"""The time in which one fault reaches all of its paths, with the differences between the clusters' clocks."""
CHANCE_INTERVALS = 4.5
"""Loss explains up to five failed probes in a row."""
CUT_PROBES = 3
"""A loss of less than 10% doesn't explain this many failed probes of the network."""
REJECTED = ("refused", "prohibited")
"""The reasons that no lost packet causes."""
MAX_INTERVAL_S = 60.0
"""Rarer probes of different paths don't show whether they began to fail together."""

# Changes count from this long before an outage until this long after its start. Kubernetes reports a lost node after
# up to a minute.
BEFORE_S = 300.0
AFTER_S = 75.0
MAX_EVIDENCE = 10


class _Group:
    """The episodes of an outage so far."""

    def __init__(self, first: Episode) -> None:
        self.began = first.began
        self.until = first.until
        self.is_lasting = False
        self.episodes: list[Episode] = []
        self.side_episodes: list[Episode] = []
        self.traits: set[object] = set()
        self._by_place: dict[object, list[Episode]] = defaultdict(list)
        self.add(first)

    def add(self, episode: Episode) -> None:
        self.episodes.append(episode)
        self.until = max(self.until, episode.until)
        self.is_lasting |= not episode.ended
        self.traits.update(_list_traits(episode))
        self._by_place[_get_place(episode)].append(episode)

    def accepts(self, episode: Episode) -> bool:
        """Return whether a later episode has begun together with this group, or follows from one of its episodes."""
        is_simultaneous = episode.began - self.began <= SPREAD_S + min(episode.precision_s, MAX_INTERVAL_S)
        if is_simultaneous and not self.traits.isdisjoint(_list_traits(episode)):
            return True
        return any(_is_consequence(episode, earlier) for earlier in self._by_place.get(_get_place(episode), ()))

    def surrounds(self, episode: Episode) -> bool:
        """Return whether an episode on one of this group's paths lies within the group's time."""
        is_within = episode.began >= self.began - CALM_S and episode.until <= self.until + CALM_S
        return is_within and _get_place(episode) in self._by_place


def find_outages(records: Records, since: float = 0.0) -> list[Outage]:
    """Return the outages that last or have ended after ``since``, oldest first."""
    episodes = sorted(records.episodes, key=lambda each: (each.began, each.key))
    groups = _group_probes([each for each in episodes if not each.is_from_proxies])
    for alike in product(FROM_PROXIES, ("down", "loss")):
        groups += _group(each for each in episodes if (each.series.probe, each.kind) == alike)
    groups.sort(key=lambda group: group.began)
    evidence = sorted(records.evidence, key=lambda each: each.at)
    outages = join_symptoms([_create_outage(each, evidence) for each in groups])
    return [each for each in outages if each.recovered is None or each.until >= since]


def _group_probes(episodes: Sequence[Episode]) -> list[_Group]:
    losses = _group(each for each in episodes if each.kind == "loss")
    failures: list[Episode] = []
    brief: list[Episode] = []
    found = list(_find_surrounding(losses, [each for each in episodes if each.kind == "down"]))
    during_loss = [each for each, around in found if around]
    cuts = [each for each, around in found if any(_is_cut(each, during_loss, loss) for loss in around)]
    for each, around in found:
        is_chance = any(_is_part_of_loss(each, loss) for loss in around) and not any(_overlap(each, c) for c in cuts)
        (brief if is_chance else failures).append(each)
    critical = _group(failures)
    warnings = _group(_attach(critical, [each for each in episodes if each.kind in ("loss", "slow")]))
    others = _group(_attach([*warnings, *critical], brief))
    unmet = _group(each for each in episodes if each.kind == "unmet")
    return [*critical, *warnings, *others, *unmet]


def _group(episodes: Iterable[Episode]) -> list[_Group]:
    """Group episodes that are sorted by their start."""
    groups: list[_Group] = []
    current: list[_Group] = []
    for episode in episodes:
        current = [group for group in current if group.is_lasting or episode.began <= group.until + CALM_S]
        if found := next((group for group in reversed(current) if group.accepts(episode)), None):
            found.add(episode)
        else:
            groups.append(_Group(episode))
            current.append(groups[-1])
    return groups


def _attach(groups: Sequence[_Group], episodes: Sequence[Episode]) -> Iterator[Episode]:
    """Add each episode to a group that surrounds it and explains it. Yield the other episodes."""
    for episode, around in _find_surrounding(groups, episodes):
        if found := next((group for group in around if episode.kind == "down" or _can_hide(group, episode)), None):
            found.side_episodes.append(episode)
        else:
            yield episode


def _can_hide(group: _Group, episode: Episode) -> bool:
    """Return whether loss or latency belongs to a failure. It doesn't if it begins in the middle of a long one."""
    is_at_end = not group.is_lasting and abs(episode.began - group.until) <= CALM_S
    is_flapping = any(each.series == episode.series for each in group.episodes)
    return episode.began <= group.began + AFTERMATH_S or is_at_end or is_flapping


def _find_surrounding(groups: Sequence[_Group], episodes: Sequence[Episode]) -> Iterator[tuple[Episode, list[_Group]]]:
    """Yield each episode with the groups that surround it. The episodes are sorted by their start."""
    later = sorted(groups, key=lambda group: -group.began)
    current: list[_Group] = []
    for episode in episodes:
        while later and later[-1].began - CALM_S <= episode.began:
            current.append(later.pop())
        current = [group for group in current if episode.began <= group.until + CALM_S]
        yield episode, [group for group in current if group.surrounds(episode)]


def _get_place(episode: Episode) -> object:
    """Return the pair of clusters in any direction, or the name of a target that is in no cluster."""
    series = episode.series
    return series.service if series.destination == series.service else frozenset((series.source, series.destination))


def _list_traits(episode: Episode) -> Iterator[object]:
    """Yield what an episode can have in common with another one of the same fault."""
    series = episode.series
    if episode.kind == "unmet":
        yield series.target, episode.reason
        return
    if episode.is_from_proxies:
        yield series.service
        if episode.reason != APPLICATION:
            yield series.source, series.destination
        return
    yield series.destination
    yield series.source, episode.reason
    if series.probe in LAYERS:
        yield series.source
    elif episode.host and series.destination == series.service:
        yield episode.host.rstrip(".")  # several entries can probe one server


def _is_consequence(episode: Episode, earlier: Episode) -> bool:
    """Return whether an earlier episode in the same place explains an episode."""
    if earlier.ended and episode.began > earlier.ended + CALM_S:
        return False
    series = episode.series
    before = earlier.series
    is_late = episode.began - earlier.began > AFTERMATH_S + episode.precision_s
    if is_late and (series.source != before.source or (episode.kind == "down" and earlier.streaks == 1)):
        return False
    if episode.kind == "unmet":
        return (series.target, episode.reason) == (before.target, earlier.reason)
    if series.probe in LAYERS and before.probe in LAYERS:
        is_above_gateway = before.probe == GATEWAY and series.probe != NETWORK
        return episode.kind != "down" or is_above_gateway or before.probe in (NETWORK, series.probe)
    return before.probe == NETWORK or (series.target, series.probe) == (before.target, before.probe)


def _is_part_of_loss(failure: Episode, loss: _Group) -> bool:
    """Return whether consecutive failures can be chance, within a period of loss on their path."""
    is_measured = any(each.is_of_packets for each in loss.episodes)
    limit_s = CALM_S if is_measured else min(CALM_S, (loss.until - loss.began) / 2)
    if failure.series.probe not in (GATEWAY, RPC, MESH):  # these need many packets, so they fail more often
        limit_s = min(limit_s, CHANCE_INTERVALS * failure.precision_s)
    is_lossy = any(each.series.probe in (NETWORK, GATEWAY) or each.series == failure.series for each in loss.episodes)
    is_rejected = is_measured and failure.reason in REJECTED
    return is_lossy and failure.longest_s < limit_s and not is_rejected and not failure.is_of_packets


def _is_cut(failure: Episode, others: Sequence[Episode], loss: _Group) -> bool:
    """Return whether the network has failed so thoroughly that the measured loss can't be the reason."""
    counts = [each for each in loss.episodes if each.is_of_packets]
    is_light = sum(each.bad for each in counts) < HEAVY_LOSS * sum(each.sent for each in counts)
    if failure.series.probe != NETWORK or not is_light:
        return False
    own = (each for each in others if each.series.source == failure.series.source and _overlap(each, failure))
    return failure.bad >= CUT_PROBES or {each.series.probe for each in own} >= LAYERS.keys()


def _overlap(one: Episode, other: Episode) -> bool:
    """Return whether two episodes were in the same place at the same time, as far as their probes can show that."""
    gap_s = max(one.began, other.began) - min(one.until, other.until)
    return _get_place(one) == _get_place(other) and gap_s <= one.precision_s


def _create_outage(group: _Group, evidence: Sequence[Evidence]) -> Outage:
    """Add the evidence, which is sorted by time. Of too many changes, keep those closest to the start."""

    def select(begin: float, end: float) -> Sequence[Evidence]:
        first = bisect_left(evidence, begin, key=lambda each: each.at)
        return evidence[first : bisect_right(evidence, end, key=lambda each: each.at)]

    paths = {(each.series.source, each.series.destination) for each in group.episodes}
    clusters = {name for path in paths for name in path}
    scopes = {"", *(get_namespace(each.host) for each in group.episodes)}
    changes: dict[tuple[str, str], Evidence] = {}
    for each in sorted(select(group.began - BEFORE_S, group.began + AFTER_S), key=lambda e: abs(e.at - group.began)):
        if each.kind != "effect" and each.cluster in clusters and each.scope in scopes:
            changes.setdefault(("" if each.kind == "command" else each.cluster, each.text), each)
    during = select(group.began, group.until + SPREAD_S)
    effects = {each.text: each for each in during if each.kind == "effect" and (each.cluster, each.scope) in paths}
    return Outage(
        episodes=group.episodes,
        side_episodes=group.side_episodes,
        coincidences=sorted(list(changes.values())[:MAX_EVIDENCE], key=lambda each: each.at),
        effects=list(effects.values())[:MAX_EVIDENCE],
    )
