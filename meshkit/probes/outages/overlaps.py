"""Join outages of real requests with other outages of the same fault."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.probes.evaluation.layers import LAYERS, NETWORK
from meshkit.probes.outages.addresses import is_service
from meshkit.probes.outages.detector import CALM_S
from meshkit.probes.outages.outage import AFTERMATH_S, Outage, get_layer
from meshkit.probes.outages.records import APPLICATION, AVOIDED_PODS, REQUESTS, Episode


def join(outages: Sequence[Outage]) -> list[Outage]:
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
