"""Describe outages with the same words for the terminal, the pages and webhooks."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime

from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC, sort_probes
from meshkit.probes.evaluation.expect import HAS_RESULTS
from meshkit.probes.outages.outage_records import (
    AFTERMATH_S,
    AVOIDED_PODS,
    DIFFERING_PODS,
    LARGE_PACKETS,
    Episode,
    Evidence,
    Outage,
    get_share,
)
from meshkit.probes.reasons import OK, REASONS, format_one_line

CONNECTIONS = {
    "timeout_connect": "timed out",
    "refused": "were refused",
    "reset": "were reset",
    "prohibited": "were rejected by a firewall",
    "unreachable": "found no route",
    "no_route": "found no route",
}
REQUESTS = {
    GATEWAY: "TLS handshakes through the remote gateway",
    RPC: "requests between the Consul servers",
    MESH: "connections through the mesh",
}
SIGNS = {"critical": "✘", "warning": "!"}
MAX_NAMES = 5
MAX_COINCIDENCES = 4
CLOSE_S = 120.0
"""Texts show an earlier change only if there is no closer one."""
ROUGH_S = 30.0
"""Texts mention the precision of times from this number of seconds."""
LATE_S = 5.0


def describe(outage: Outage, now: float, *, has_mesh: bool) -> str:
    """Return an outage's times, paths and lowest failing layer on one line."""
    return f"{format_times(outage, now)}  {format_paths(outage.lowest)}  {describe_fault(outage, has_mesh=has_mesh)}"


def describe_fault(outage: Outage, *, has_mesh: bool) -> str:
    """Return the lowest failing layer, and what the probes observed there."""
    first = outage.lowest[0]
    if first.is_from_proxies:
        text = describe_requests(first)
    elif first.is_of_packets:
        text = describe_packets(outage.lowest)
    elif first.kind == "down":
        text = _describe_failure(outage, has_mesh=has_mesh)
    elif first.kind == "loss":
        counts = f"{sum(each.bad for each in outage.lowest)} of {sum(each.sent for each in outage.lowest)} probes"
        text = f"{counts} lost packets" if first.reason == OK else f"{counts} failed: {_describe_reason(first)}"
    elif first.kind == "slow":
        text = f"latency was {first.latency_s * 1e3:,.0f} ms instead of {first.usual_s * 1e3:,.0f} ms"
    elif first.reason == HAS_RESULTS:
        return f"not measured: {first.detail}"
    else:
        text = f"{first.reason} not met: {first.detail}"
    return f"{outage.layer}: {text}"


def describe_requests(episode: Episode) -> str:
    """Return what proxies have reported at the worst time of an episode."""
    if episode.series.probe == AVOIDED_PODS:
        return f"{episode.detail}, after {episode.bad} of {episode.sent} requests failed there"
    return episode.detail if episode.series.probe == DIFFERING_PODS else f"at the peak, {episode.detail}"


def find_command(outage: Outage) -> str:
    """Return the arguments of the command that shows an outage's real requests, or an empty string."""
    if not outage.lowest[0].is_from_proxies:
        return ""
    first, *others = {each.series.service for each in outage.lowest}
    return "traffic --requests" if others else f"traffic {first} --requests"


def list_details(outage: Outage, now: float, *, with_command: bool = True) -> Iterator[str]:
    """Yield lines about the other affected probes and exposures, the course of an outage, and its coincidences."""
    if affected := [*_list_affected(outage), *(each.text for each in outage.effects)]:
        yield f"affected: {'; '.join(affected)}"
    if course := list(_describe_course(outage, now)):
        yield f"course: {'; '.join(course)}"
    nearest = sorted(outage.coincidences, key=lambda each: abs(each.at - outage.began))[:MAX_COINCIDENCES]
    close = [each for each in nearest if abs(each.at - outage.began) <= CLOSE_S] or nearest[:1]
    for each in sorted(close, key=lambda each: each.at):
        yield f"coincidence: {_describe_coincidence(each, outage.began)}"
    if with_command and (command := find_command(outage)):
        yield f"show the latest failures: meshkit {command}"


def format_times(outage: Outage, now: float) -> str:
    """Return the start of an outage, the end of its last symptom, and its duration."""
    began = format_moment(outage.began, now)
    ended = outage.recovered
    if ended is None:
        return f"since {began} UTC ({_format_span(now - outage.began)}, ongoing)"
    return f"{began} to {format_moment(ended, outage.began)} UTC ({_format_span(ended - outage.began)})"


def format_moment(at: float, reference: float) -> str:
    """Return a time in UTC, with the date if it differs from that of ``reference``."""
    moment = datetime.fromtimestamp(at, UTC)
    is_same_day = moment.date() == datetime.fromtimestamp(reference, UTC).date()
    return f"{moment:%H:%M:%S}" if is_same_day else f"{moment:%-d %b %H:%M:%S}"


def format_paths(episodes: Iterable[Episode]) -> str:
    """Return the paths of episodes with their directions, such as ``aks ↔ eks`` or ``aks, gke → eks``."""
    paths = set(map(_get_path, episodes))
    both = {path for path in paths if path[::-1] in paths}
    parts = []
    while both:
        center, others = max(_collect(both).items(), key=lambda item: len(item[1]))
        parts.append(f"{center} ↔ {_join(others)}")
        both = {path for path in both if center not in path}
    by_sources = defaultdict(list)
    for destination, sources in _collect(path[::-1] for path in paths if path[::-1] not in paths).items():
        by_sources[_join(sources)].append(destination)
    parts += [f"{sources} → {_join(destinations)}" for sources, destinations in by_sources.items()]
    return _join(parts, separator="; ")


def _get_path(episode: Episode) -> tuple[str, str]:
    series = episode.series
    return series.source, series.destination if series.probe in LAYERS else series.target


def _collect(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    found = defaultdict(list)
    for key, value in sorted(pairs):
        found[key].append(value)
    return found


def _join(names: Sequence[str], separator: str = ", ") -> str:
    more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
    return separator.join(names[:MAX_NAMES]) + more


def describe_packets(episodes: Sequence[Episode]) -> str:
    """Return what the trains of packets have shown."""
    if episodes[0].reason == LARGE_PACKETS:
        return "the link dropped large packets without an ICMP error, and delivered small ones"
    lost = sum(each.bad for each in episodes)
    sent = sum(each.sent for each in episodes)
    return f"{get_share(episodes):.1%} of the packets were lost ({lost:,} of {sent:,})"


def _describe_failure(outage: Outage, *, has_mesh: bool) -> str:
    first = outage.lowest[0]
    probe = first.series.probe
    if first.reason == OK:
        return "probes succeeded, although they should be refused"
    if probe in REQUESTS:
        return f"{REQUESTS[probe]} failed: {_describe_reason(first)}"
    if first.reason not in CONNECTIONS or not first.port:
        return _describe_reason(first)
    alike = [each for each in outage.lowest if each.reason == first.reason and each.port]
    hosts = _join(sorted({each.host for each in alike}))
    if probe == NETWORK:
        hosts = "the gateway" if has_mesh else "the agent"
        hosts += "s" if len({each.series.destination for each in alike}) > 1 else ""
    ports = _join([str(port) for port in sorted({each.port for each in alike})])
    return f"connections to {hosts} on TCP {ports} {CONNECTIONS[first.reason]}"


def _describe_reason(episode: Episode) -> str:
    meaning = REASONS.get(episode.reason, episode.reason)
    if episode.detail.startswith("the "):  # a whole sentence
        return format_one_line(episode.detail)
    adds_detail = bool(episode.detail) and episode.reason not in CONNECTIONS
    return format_one_line(f"{meaning} ({episode.detail})" if adds_detail else meaning)


def _list_affected(outage: Outage) -> Iterator[str]:
    shown = {each.series for each in outage.lowest}
    others = [each for each in outage.all_episodes if each.series not in shown]
    if layers := [each for each in others if each.series.probe in LAYERS]:
        is_same = set(map(_get_path, layers)) == set(map(_get_path, outage.lowest))
        yield _name_probes(layers) if is_same else f"{_name_probes(layers)} ({format_paths(layers)})"
    if named := [each for each in others if each.series.probe not in LAYERS and not each.is_from_proxies]:
        yield format_paths(named)
    for probe in sorted({each.series.probe for each in others if each.is_from_proxies}):
        yield f"{probe} ({_join(sorted({each.series.service for each in others if each.series.probe == probe}))})"


def _name_probes(episodes: Sequence[Episode]) -> str:
    if reported := sorted({each.series.probe for each in episodes if each.is_from_proxies}):
        return " and ".join(reported)
    names = sort_probes(each.series.probe if each.series.probe in LAYERS else each.series.target for each in episodes)
    if 1 < len(names) <= MAX_NAMES:
        return f"{', '.join(names[:-1])} and {names[-1]} probes"
    return f"{_join(names)} probes"


def _describe_course(outage: Outage, now: float) -> Iterator[str]:
    streaks = max(each.streaks for each in outage.lowest)
    if streaks > 1 and outage.kind == "down":
        yield f"the path failed {streaks} times, and worked in between"
    lasting = [each for each in outage.episodes if not each.ended]
    if lasting and len(lasting) < len(outage.episodes):
        repaired = format_moment(max(each.ended for each in outage.episodes), now)
        yield f"partly recovered at {repaired}, except for {_name_probes(lasting)} ({format_paths(lasting)})"
    if outage.ended and (early := [each for each in outage.episodes if each.ended < outage.ended - AFTERMATH_S]):
        repaired = format_moment(max(each.ended for each in early), outage.began)
        yield f"{_name_probes(early)} recovered at {repaired} ({format_paths(early)})"
    if outage.kind != "down" and (failed := [each for each in outage.all_episodes if each.kind == "down"]):
        noun = "requests" if failed[0].is_from_proxies else "probes"
        yield f"{noun} failed in a row for up to {_format_span(max(each.longest_s for each in failed))}"
    if outage.ended and (late := [e for e in outage.episodes if e.ended > outage.ended + e.precision_s + LATE_S]):
        repaired = format_moment(outage.ended, outage.began)
        yield f"{_name_probes(outage.lowest)} recovered at {repaired}, before {_name_probes(late)}"
    if outage.is_cut_off and outage.kind == "slow":
        yield "the latency was still high at the end"
    elif outage.is_cut_off:
        yield "the measurement ended before any recovery"
    if outage.precision_s >= ROUGH_S:
        yield f"times are exact to {_format_span(outage.precision_s)}"


def _describe_coincidence(change: Evidence, began: float) -> str:
    place = "" if change.kind == "command" else f"{change.cluster}: "
    return f"{format_moment(change.at, began)} {place}{change.text}"


def _format_span(seconds: float) -> str:
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{round(seconds / size, 1):g} {unit}"
    return f"{max(seconds, 1):.0f} s"
