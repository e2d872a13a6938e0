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

from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, NETWORK
from meshkit.probes.outages.chance_failures import separate_chance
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
        self.margin_s = CALM_S
        """The time by which the fault can have begun earlier or ended later."""
        self.episodes: list[Episode] = []
        self.side_episodes: list[Episode] = []
        self.traits: set[object] = set()
        self._by_place: dict[object, list[Episode]] = defaultdict(list)
        self.add(first)

    def add(self, episode: Episode) -> None:
        self.episodes.append(episode)
        self.until = max(self.until, episode.until)
        self.is_lasting |= not episode.ended
        if episode.is_of_packets and episode.kind == "loss":  # a lossy link has no train after a failed probe
            self.margin_s = CALM_S + min(2 * episode.precision_s, MAX_INTERVAL_S)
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
        is_within = episode.began >= self.began - self.margin_s and episode.until <= self.until + self.margin_s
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
    found = _find_surrounding(losses, [each for each in episodes if each.kind == "down"])
    failures, brief = separate_chance([(each, [loss.episodes for loss in around]) for each, around in found])
    critical = [part for each in _group(failures) for part in _separate_links(each)]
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
        if found := [group for group in reversed(current) if group.accepts(episode)]:
            min(found, key=lambda group: group.episodes[0].kind != episode.kind).add(episode)
        else:
            groups.append(_Group(episode))
            current.append(groups[-1])
    return groups


def _separate_links(group: _Group) -> list[_Group]:
    """Split off the links that keep failing only above the group's lowest layer. They have another fault."""
    links = defaultdict(list)
    for each in group.episodes:
        if each.series.probe in LAYERS:
            links[_get_place(each)].append(each)
    heights = {place: min(list(LAYERS).index(each.series.probe) for each in own) for place, own in links.items()}
    lowest = min(heights.values(), default=0)
    apart = {place for place, own in links.items() if heights[place] > lowest and any(each.bad > 1 for each in own)}
    if not apart:
        return [group]
    kept = _group(each for each in group.episodes if _get_place(each) not in apart)
    others = _group(each for each in group.episodes if _get_place(each) in apart)
    return [*kept, *(part for each in others for part in _separate_links(each))]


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
    later = sorted(groups, key=lambda group: group.margin_s - group.began)
    current: list[_Group] = []
    for episode in episodes:
        while later and later[-1].began - later[-1].margin_s <= episode.began:
            current.append(later.pop())
        current = [group for group in current if episode.began <= group.until + group.margin_s]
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
    if (episode.is_of_packets and episode.kind != earlier.kind) or (_is_delay(episode) and not _is_delay(earlier)):
        return False
    if series.probe in LAYERS and before.probe in LAYERS:
        is_above_gateway = before.probe == GATEWAY and series.probe != NETWORK
        return episode.kind != "down" or is_above_gateway or before.probe in (NETWORK, series.probe)
    return before.probe == NETWORK or (series.target, series.probe) == (before.target, before.probe)


def _is_delay(episode: Episode) -> bool:
    """Return whether the kernel has measured slow round trips on a link, which lost packets don't cause."""
    return episode.kind == "slow" and episode.series.probe in (NETWORK, GATEWAY)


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
