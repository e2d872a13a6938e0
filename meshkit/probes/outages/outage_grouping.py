"""Group episodes into outages, so that one fault is one outage, and a lasting fault hides no later one.

Each outage gets the evidence from around its start. A change in a namespace matters only for targets in that
namespace, which the address of a probe shows. Last, outages of real requests are joined with other outages of the
same fault.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC
from meshkit.probes.outages.episode_detection import CALM_S
from meshkit.probes.outages.outage_records import (
    AFTERMATH_S,
    APPLICATION,
    AVOIDED_PODS,
    REQUESTS,
    Episode,
    Evidence,
    Outage,
    Records,
    get_layer,
)
from meshkit.probes.probe import ProbeTarget

_NAMESPACE = r"([a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?)"
_SERVICE = re.compile(rf"[^.]+\.{_NAMESPACE}|.+?\.{_NAMESPACE}\.svc(?:\..*)?")


def get_address(target: ProbeTarget) -> tuple[str, int]:
    """Return the host or the DNS name of a target, and its TCP port or 0."""
    if url := getattr(target, "url", ""):
        parts = urlsplit(url)
        return parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
    host = getattr(target, "host", "") or getattr(target, "name", "")
    return host, 0 if target.mechanism in ("dns", "udp", "path") else getattr(target, "port", 0)


def is_service(host: str, name: str, namespaces: Collection[str]) -> bool:
    """Return whether a host is the Service with this name in one of the namespaces, or one of its members."""
    namespace = get_namespace(host)
    return namespace in namespaces and f".{name}.{namespace}." in f".{host.lower()}."


def get_namespace(host: str) -> str:
    """Return the namespace in a name such as ``web.shop`` or ``web.shop.svc``, or an empty string."""
    found = _SERVICE.fullmatch(host.lower())
    return found[1] or found[2] if found else ""


SPREAD_S = 10.0
"""The time in which one fault reaches all of its paths, with the differences between the clusters' clocks."""
CHANCE_INTERVALS = 4.5
"""Loss explains up to five failed probes in a row."""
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
    for alike in ((REQUESTS, "down"), (REQUESTS, "loss"), (AVOIDED_PODS, "loss")):
        groups += _group(each for each in episodes if (each.series.probe, each.kind) == alike)
    groups.sort(key=lambda group: group.began)
    evidence = sorted(records.evidence, key=lambda each: each.at)
    return join_overlaps([_create_outage(each, evidence) for each in groups if each.is_lasting or each.until >= since])


def _group_probes(episodes: Sequence[Episode]) -> list[_Group]:
    losses = _group(each for each in episodes if each.kind == "loss")
    failures: list[Episode] = []
    brief: list[Episode] = []
    for each, around in _find_surrounding(losses, [each for each in episodes if each.kind == "down"]):
        (brief if any(_is_part_of_loss(each, loss) for loss in around) else failures).append(each)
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
    """Return whether consecutive failures were chance, within a much longer period of loss on their path."""
    limit_s = min(CALM_S, (loss.until - loss.began) / 2)
    if failure.series.probe not in (GATEWAY, RPC, MESH):  # these need many packets, so they fail more often
        limit_s = min(limit_s, CHANCE_INTERVALS * failure.precision_s)
    is_lossy = any(each.series.probe in (NETWORK, GATEWAY) or each.series == failure.series for each in loss.episodes)
    return is_lossy and failure.longest_s < limit_s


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


def join_overlaps(outages: Sequence[Outage]) -> list[Outage]:
    """Return the outages that no other one explains, in the same order. The rest become their side episodes."""
    remaining = dict(enumerate(outages))
    from_proxies = [place for place, each in remaining.items() if each.episodes[0].is_from_proxies]
    # Probes come first, because the outage of the requests has the counts.
    for place in sorted(remaining, key=lambda place: outages[place].episodes[0].is_from_proxies):
        effect = remaining[place]
        for other in list(remaining) if effect.episodes[0].is_from_proxies else from_proxies:
            cause = remaining.get(other)
            if cause and other != place and _explains(cause, effect):
                remaining[other] = replace(cause, side_episodes=(*cause.side_episodes, *effect.all_episodes))
                del remaining[place]
                break
    return list(remaining.values())


def _explains(cause: Outage, effect: Outage) -> bool:
    if effect.began < cause.began - 2 * CALM_S or effect.until < cause.began:
        return False
    if cause.recovered and effect.until > cause.recovered + CALM_S:
        return False
    if cause.kind != "down" and (cause.kind != "loss" or effect.kind == "down"):
        return False
    return all(_is_on_broken_link(cause, each) or _has_same_service(cause, each) for each in effect.episodes)


def _is_on_broken_link(cause: Outage, episode: Episode) -> bool:
    """Return whether a link explains failed requests. One higher layer can fail alone, while exposures work."""
    if episode.series.probe != REQUESTS or episode.reason == APPLICATION:
        return False
    pair = {episode.series.source, episode.series.destination}
    current = (each for each in cause.episodes if not each.ended or episode.until <= each.ended + CALM_S)
    probes = {each.series.probe for each in current if {each.series.source, each.series.destination} == pair}
    return NETWORK in probes or len(probes & LAYERS.keys()) > 1


def _has_same_service(cause: Outage, episode: Episode) -> bool:
    requests = [each for each in cause.episodes if each.series.probe == REQUESTS]
    if episode.series.probe == AVOIDED_PODS:
        return any(each.series.service == episode.series.service for each in requests)
    if episode.series.probe == REQUESTS:
        return episode.began - cause.began < AFTERMATH_S and any(_is_probe(each, episode) for each in cause.episodes)
    return any(_is_probe(episode, each) for each in requests)


def _is_probe(probe: Episode, requests: Episode) -> bool:
    """Return whether a probe has reached the proxies of the Service whose requests fail."""
    if probe.is_from_proxies or probe.kind == "unmet" or get_layer(probe) != APPLICATION:
        return False
    namespace, _, name = requests.series.service.partition("/")
    is_same = is_service(probe.host, name, (namespace, requests.namespace))
    return is_same and probe.series.source == requests.series.source
