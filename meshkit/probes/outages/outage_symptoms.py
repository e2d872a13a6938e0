"""Join the outages that are symptoms of one link or of one Service.

A fault of a link explains the failing requests that cross it, and the probes of imports that its far end serves. These
become side episodes of the link's outage. The failing requests, the avoided pods and the probes of one Service are
equal symptoms, so their outage lasts until the last of them has ended. A worse fault that begins later stays apart.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import product

from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.outages.episode_detection import CALM_S
from meshkit.probes.outages.outage_records import APPLICATION, KINDS, REQUESTS, Episode, Outage, get_layer, get_share
from meshkit.probes.outages.target_addresses import is_service
from meshkit.probes.reasons import OK

TOGETHER_S = 2 * CALM_S
"""The time in which the symptoms of one fault begin. Proxies and probes need different times to show it."""
MAX_TOGETHER_S = 300.0
MAX_FAILURES_PER_LOSS = 2.0
"""The largest ratio of the share of failed requests to the loss that explains them. TCP repairs most losses."""


def join_symptoms(outages: Sequence[Outage]) -> list[Outage]:
    """Return one outage for each fault. Both lists are sorted by their start."""
    links = [each for each in outages if each.episodes[0].series.probe in LAYERS]
    links.sort(key=lambda each: KINDS.index(each.kind))
    services: list[Outage] = []
    others: list[Outage] = []
    for outage in (each for each in outages if each.episodes[0].series.probe not in LAYERS):
        if all(map(_list_links, outage.episodes)) and _join(links, outage, _is_explained, _add_side_episodes):
            continue
        (services if any(map(_is_of_application, outage.episodes)) else others).append(outage)
    return sorted([*links, *_join_services(services), *others], key=lambda each: each.began)


def _join(
    outages: list[Outage],
    new: Outage,
    fits: Callable[[Outage, Outage], bool],
    combine: Callable[[Outage, Outage], Outage],
) -> bool:
    """Combine an outage with the first one that it fits. Return whether there is one."""
    for place, each in enumerate(outages):
        if fits(each, new):
            outages[place] = combine(each, new)
            return True
    return False


def _list_links(episode: Episode) -> list[set[str]]:
    """Return the pairs of clusters whose link can cause an episode of requests or of an import's probes."""
    series = episode.series
    if series.probe == REQUESTS:
        return [] if episode.reason == APPLICATION else [{series.source, series.destination}]
    return [] if episode.kind == "unmet" else [{series.source, name} for name in episode.served_by.split()]


def _is_explained(link: Outage, effect: Outage) -> bool:
    if effect.began < link.began - TOGETHER_S or effect.until < link.began:
        return False
    if link.recovered and effect.until > link.recovered + CALM_S:
        return False
    return all(_can_cause(link, each) and _is_on_link(link, each) for each in effect.episodes)


def _can_cause(link: Outage, episode: Episode) -> bool:
    """Return whether a link's fault is bad enough. Lost packets cause delays and timeouts, but no wrong answers."""
    if link.kind == "down":
        return True
    if link.kind != "loss":
        return link.kind == episode.kind == "slow"
    if episode.is_from_proxies:
        return episode.kind != "down" and get_share([episode]) <= MAX_FAILURES_PER_LOSS * get_share(link.lowest)
    is_brief = episode.kind != "down" or episode.longest_s < CALM_S
    return is_brief and (episode.reason == OK or episode.reason.startswith("timeout"))


def _is_on_link(link: Outage, episode: Episode) -> bool:
    """Return whether the link's fault was on an episode's path. One higher layer can fail alone, while imports work."""
    pairs = _list_links(episode)
    current = (each for each in link.episodes if not each.ended or episode.until <= each.ended + CALM_S)
    probes = {each.series.probe for each in current if {each.series.source, each.series.destination} in pairs}
    return NETWORK in probes or len(probes) > 1


def _add_side_episodes(link: Outage, effect: Outage) -> Outage:
    return replace(link, side_episodes=(*link.side_episodes, *effect.all_episodes))


def _is_of_application(episode: Episode) -> bool:
    return episode.is_from_proxies or (episode.kind != "unmet" and get_layer(episode) == APPLICATION)


def _join_services(outages: Sequence[Outage]) -> list[Outage]:
    """Join outages that are sorted by their start. Those of proxies come first, because only they name the Service."""
    joined: list[Outage] = []
    others: list[Outage] = []
    for outage in sorted(outages, key=lambda each: not each.episodes[0].is_from_proxies):
        if not _join(joined, outage, _has_same_fault, _merge):
            (joined if outage.episodes[0].is_from_proxies else others).append(outage)
    return [*joined, *others]


def _has_same_fault(one: Outage, other: Outage) -> bool:
    earlier, later = sorted((one, other), key=lambda each: each.began)
    if earlier.recovered and later.began > earlier.recovered + CALM_S:
        return False
    if _is_worse(later, earlier):
        return False
    return any(_has_same_service(*pair) for pair in product(one.episodes, other.episodes))


def _is_worse(later: Outage, earlier: Outage) -> bool:
    """Return whether failures began long after another outage, which had only milder symptoms at that time."""
    is_late = later.began - earlier.began > min(TOGETHER_S + later.precision_s, MAX_TOGETHER_S)
    failures = (each for each in earlier.episodes if each.kind == "down")
    was_failing = any(not each.ended or later.began <= each.ended + CALM_S for each in failures)
    return is_late and not was_failing and any(each.kind == "down" for each in later.episodes)


def _has_same_service(reported: Episode, other: Episode) -> bool:
    """Return whether an episode concerns the Service about which proxies have reported."""
    if not reported.is_from_proxies:
        return False
    if other.is_from_proxies:
        return reported.series.service == other.series.service
    namespace, _, name = reported.series.service.partition("/")
    return _is_of_application(other) and is_service(other.host, name, (namespace, reported.namespace))


def _merge(one: Outage, other: Outage) -> Outage:
    earlier = min(one, other, key=lambda each: each.began)
    return replace(
        earlier, episodes=(*one.episodes, *other.episodes), side_episodes=(*one.side_episodes, *other.side_episodes)
    )
