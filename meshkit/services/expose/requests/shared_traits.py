"""Find what bad requests share, compared with the good ones.

A trait is a value, such as a pod or a path, that most bad requests have, and clearly fewer good ones. The record is a
weighted sample, so a tally estimates how many requests have each value. Fisher's exact test then shows whether the two
shares differ by chance, with a correction for the number of values that could have stood out.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from meshkit.base.config.wording import format_names
from meshkit.services.expose.requests.recorded_requests import (
    ABANDONED,
    APPLICATION,
    CALLER,
    FAILED,
    OK,
    SLOW,
    RecordedRequest,
)
from meshkit.services.expose.requests.unusual_answers import get_status

CALLING_FIELDS = frozenset({"caller", "caller_node", "calling_proxy", "source_gateway"})
SERVING_FIELDS = frozenset({"pod", "node", "serving_proxy", "destination_gateway"})

IDENTIFIER = re.compile(r"\d+|(?=.*\d).{8,}")
"""A segment of a path that looks like a number, a UUID or a hash, unlike ``v2``."""
MAX_PREFIXES = 6
MAX_SIZE = 400
"""More requests don't change a result, but slow down the exact test."""


class Value(NamedTuple):
    """A field's value. Pods and nodes have a datacenter, because their names and addresses repeat in others."""

    name: str
    datacenter: str = ""


@dataclass(frozen=True)
class Tally:
    """The values of one field, in the requests for which it is known."""

    weights: dict[Value, float]
    entries: Counter[Value]
    total: float
    size: int
    """The number of unweighted requests that would be as informative: Kish's effective sample size."""

    def get_share(self, value: Value) -> float:
        """Return the estimated share of the requests with a value."""
        return self.weights.get(value, 0.0) / self.total if self.total else 0.0


def add_weights(requests: Iterable[RecordedRequest]) -> float:
    """Return the number of requests that these entries stand for."""
    return sum(each.weight for each in requests)


def list_values(request: RecordedRequest, field: str) -> list[Value]:
    """Return a field's value unless it is unknown. A path also has patterns, with the narrowest first."""
    name = request.key.rpartition(".")[2] if field == "port" else getattr(request, field)
    if not name:
        return []
    if field == "path":
        return [Value(each) for each in _list_patterns(name)]
    if field in CALLING_FIELDS:
        return [Value(name, request.source)]
    return [Value(str(name), request.destination if field in SERVING_FIELDS else "")]


def _count_values(requests: Sequence[RecordedRequest], field: str) -> Tally:
    """Return the tally of a field."""
    weights = defaultdict[Value, float](float)
    entries = Counter[Value]()
    total = 0.0
    squares = 0.0
    for request in requests:
        if values := list_values(request, field):
            total += request.weight
            squares += request.weight**2
            entries.update(values)
            for value in values:
                weights[value] += request.weight
    size = min(round(total**2 / squares), MAX_SIZE) if squares else 0
    return Tally(dict(weights), entries, total, size)


def get_chance(value: Value, bad: Tally, good: Tally) -> float:
    """Return how likely random failures would have a value at least this often, by Fisher's exact test."""
    among_bad = round(bad.get_share(value) * bad.size)
    having = among_bad + round(good.get_share(value) * good.size)
    ways = sum(
        math.comb(bad.size, number) * math.comb(good.size, having - number)
        for number in range(among_bad, min(having, bad.size) + 1)
    )
    return ways / math.comb(bad.size + good.size, having)


def _list_patterns(path: str) -> list[str]:
    segments = ["*" if IDENTIFIER.fullmatch(each) else each for each in path.split("/")]
    lengths = range(min(len(segments) - 1, MAX_PREFIXES + 1), 1, -1)
    prefixes = ["/".join([*segments[:length], "**"]) for length in lengths]
    return list(dict.fromkeys([path, "/".join(segments), *prefixes]))


Requests = Sequence[RecordedRequest]

MIN_REQUESTS = 5
MIN_SHARE = 0.8
"""The share of the bad requests that have a trait. The others may have unrelated causes."""
MIN_KNOWN = 0.5
"""The share of the bad requests for which a trait's field is known."""
MIN_CONTRAST = 0.2
"""The least difference between a trait's shares of the bad and of the good requests."""
MAX_CHANCE = 0.01
"""The highest probability that random failures get any trait."""
MAX_DESCRIBED = 3

PHRASES = {
    "pod": "went to pod",
    "caller": "came from pod",
    "path": "had the path",
    "method": "had the method",
    "port": "went to port",
    "serving_proxy": "passed the serving proxy",
    "calling_proxy": "passed the calling proxy",
    "destination_gateway": "entered through gateway",
    "source_gateway": "left through gateway",
    "node": "went to node",
    "caller_node": "came from node",
    "destination": "went to datacenter",
    "source": "came from datacenter",
}
"""The compared fields. Of two that fit equally well, the earlier one comes first."""
HOPS = frozenset({"calling_proxy", "source_gateway", "destination_gateway", "serving_proxy"})
NODES = {"pod": "node", "caller": "caller_node"}


@dataclass(frozen=True)
class Trait:
    """A value that most bad requests have, and clearly fewer good ones.

    ``field`` is ``port`` or an attribute of a request. In a path, ``*`` stands for an ID and ``**`` for any rest.
    """

    field: str
    value: str
    text: str
    datacenter: str = ""
    """The datacenter of a pod or node."""
    bad_share: float = 1.0
    good_share: float = 0.0
    """The shares of the requests that have the value, among those for which the field is known."""

    def select(self, requests: Requests) -> list[RecordedRequest]:
        """Return the requests that have this trait."""
        value = Value(self.value, self.datacenter)
        return [each for each in requests if value in list_values(each, self.field)]


def find(bad: Requests, good: Requests) -> Sequence[Trait]:
    """Return the traits that chance can't explain, the most telling first. Without good requests, there are none."""
    tallies = {field: (_count_values(bad, field), _count_values(good, field)) for field in _list_fields(bad)}
    # Bonferroni's correction: each value that could have stood out is another opportunity for chance.
    limit = MAX_CHANCE / max(sum(_count_candidates(*pair) for pair in tallies.values()), 1)
    found = []
    for field, (among_bad, among_good) in tallies.items():
        if among_bad.size < MIN_REQUESTS or among_bad.total < MIN_KNOWN * add_weights(bad):
            continue
        traits = [
            Trait(
                field=field,
                value=value.name,
                text=_describe_value(field, value, bad, good),
                datacenter=value.datacenter,
                bad_share=among_bad.get_share(value),
                good_share=among_good.get_share(value),
            )
            for value in _list_common(among_bad)
            if _is_telling(value, among_bad, among_good, limit)
        ]
        if traits:
            found.append(max(traits, key=_get_contrast))
    found.sort(key=_get_contrast, reverse=True)
    return [each for each in found if not _is_explained(each, found[0], bad, good)]


def describe(requests: Requests) -> str:
    """Return one line on the bad requests of a Service and what they share. ``requests`` includes the good ones."""
    if not requests:
        return "no request was recorded"
    good = select_good(requests)
    sentences = [_describe_group(bad, good, requests) for bad in group_bad(requests)]
    return ". ".join(sentences) or f"no failed, abandoned or slow request among {_format_number(requests)}"


def select_good(requests: Requests) -> Requests:
    """Return the requests with which bad ones are compared."""
    return [each for each in requests if each.outcome == OK and not each.is_unusual]


def group_bad(requests: Requests) -> list[Requests]:
    """Return the failed and abandoned requests, the unusual answers and the slow requests, whose causes can differ."""
    usual = [each for each in requests if not each.is_unusual]
    lost = [each for each in usual if each.outcome in (FAILED, ABANDONED)]
    rejected = [each for each in requests if each.is_unusual and each.outcome == FAILED]
    redirected = [each for each in requests if each.is_unusual and each.outcome != FAILED]
    slow = [each for each in usual if each.outcome == SLOW]
    return [group for group in (lost, rejected, redirected, slow) if group]


def describe_common(bad: Requests) -> str:
    """Return the usual method, path and status, such as ``GET /orders, status 500``, even if good requests match."""
    method, path, status = (_find_common(bad, field) for field in ("method", "path", "status"))
    is_shown = status and not any(each.is_unusual for each in bad)  # their own text has the status
    parts = [f"{method} {path}".strip() if path else "", f"status {status}" if is_shown else ""]
    return ", ".join(filter(None, parts))


def _list_fields(bad: Requests) -> list[str]:
    """Omit the hops if an end is at fault. A burst of requests shares one connection, and so its hops, by chance."""
    at_ends = add_weights(each for each in bad if each.stage in (APPLICATION, CALLER))
    return [field for field in PHRASES if field not in HOPS or at_ends < MIN_SHARE * add_weights(bad)]


def _count_candidates(bad: Tally, good: Tally) -> int:
    return sum(
        number >= MIN_SHARE * bad.size and min(bad.get_share(value), good.get_share(value)) < 1
        for value, number in (bad.entries + good.entries).items()
        if bad.size and good.size
    )


def _list_common(tally: Tally) -> list[Value]:
    """Return the values that most requests have, with the narrowest pattern of a path first."""
    common = [value for value in tally.weights if tally.get_share(value) >= MIN_SHARE]
    return sorted(common, key=lambda value: (value.name.endswith("**"), "*" in value.name, -len(value.name)))


def _find_common(requests: Requests, field: str) -> str:
    tally = _count_values(requests, field)
    least = MIN_SHARE * add_weights(requests)
    return next((value.name for value in _list_common(tally) if tally.weights[value] >= least), "")


def _is_telling(value: Value, bad: Tally, good: Tally, limit: float) -> bool:
    return bad.get_share(value) - good.get_share(value) >= MIN_CONTRAST and get_chance(value, bad, good) <= limit


def _get_contrast(trait: Trait) -> float:
    return round(trait.bad_share - trait.good_share, 6)


def _is_explained(trait: Trait, best: Trait, bad: Requests, good: Requests) -> bool:
    """Return whether a trait only follows from the best one, like the node of a failing pod with healthy neighbors."""

    def is_telling_within(tested: Trait, given: Trait) -> bool:
        among_bad = _count_values(given.select(bad), tested.field)
        among_good = _count_values(given.select(good), tested.field)
        return _is_telling(Value(tested.value, tested.datacenter), among_bad, among_good, MAX_CHANCE)

    return is_telling_within(best, given=trait) and not is_telling_within(trait, given=best)


def _describe_value(field: str, value: Value, bad: Requests, good: Requests) -> str:
    having = [each for each in bad if value in list_values(each, field)]
    if len(having) == len(bad):
        number = f"all {len(bad):,}" if _is_complete(bad) else "all recorded ones"
    else:
        number = f"{_format_number(having)} of {add_weights(bad):,.0f}"
    text = f"{number} {PHRASES[field]} {value.name}"
    if field in NODES and (node := _find_common(having, NODES[field])):
        text += f" on node {node}"
    datacenters = {each.datacenter for request in (*bad, *good) for each in list_values(request, field)}
    return f"{text} in {value.datacenter}" if value.datacenter and len(datacenters) > 1 else text


def _describe_group(bad: Requests, good: Requests, requests: Requests) -> str:
    be = "was" if add_weights(bad) == 1 else "were"
    verbs = {FAILED: "failed", ABANDONED: f"{be} abandoned", SLOW: f"{be} slow"}
    outcomes = {each.outcome for each in bad}
    verb = " or ".join(text for outcome, text in verbs.items() if outcome in outcomes)
    if bad[0].is_unusual and FAILED not in outcomes:
        verb = f"{be} redirected"
    noun = "request" if any(each.method or each.status for each in requests) else "connection"
    plural = "" if add_weights(requests) == 1 else "s"
    text = f"{_format_number(bad)} of {_format_number(requests)} {noun}{plural} {verb}"
    if common := describe_common(bad):
        is_uniform = all(describe_common([each]) == common for each in bad)
        text += f" ({common})" if is_uniform else f" (typically {common})"
    if bad[0].is_unusual:
        return f"{text}: {_describe_differing(bad)}"
    return text if len(bad) == 1 else f"{text}: {_describe_traits(bad, good)}"


def _describe_differing(unusual: Requests) -> str:
    pods = sorted({each.pod for each in unusual})
    subject = f"{'pods' if pods[1:] else 'pod'} {format_names(pods, MAX_DESCRIBED)}"
    if datacenter := _find_common(unusual, "destination"):
        subject += f" in {datacenter}"
    statuses = " or ".join(sorted({str(get_status(each)) for each in unusual}))
    return f"{subject} returned {statuses}, although other pods accept such requests"


def _describe_traits(bad: Requests, good: Requests) -> str:
    if traits := find(bad, good):
        named = {NODES.get(each.field) for each in traits}
        first, *others = [each for each in traits if each is traits[0] or each.field not in named][:MAX_DESCRIBED]
        comparison = f"{first.text}, compared with {first.good_share:.0%} of the good ones"
        return "; ".join([comparison, *(each.text for each in others)])
    if len(bad) < MIN_REQUESTS:
        return "too few to tell what they share"
    if len(good) < MIN_REQUESTS:
        return f"{'too few' if good else 'no'} good ones to compare them with"
    if any(_is_undecided(field, bad, good) for field in _list_fields(bad)):
        return "too few to tell what they share"
    if any(each.method for each in bad) and not any(each.path for each in bad):
        return "no single pod, node, caller, proxy or gateway stands out, and the proxies record no paths"
    return "no single pod, node, path, caller, proxy or gateway stands out"


def _is_undecided(field: str, bad: Requests, good: Requests) -> bool:
    """Return whether a value would be a trait if more requests had the same shares."""
    among_bad = _count_values(bad, field)
    among_good = _count_values(good, field)
    if not among_good.size or among_bad.total < MIN_KNOWN * add_weights(bad):
        return False
    return any(_is_telling(value, among_bad, among_good, limit=1) for value in _list_common(among_bad))


def _is_complete(requests: Requests) -> bool:
    return all(each.weight == 1 for each in requests)


def _format_number(requests: Requests) -> str:
    return f"{'' if _is_complete(requests) else 'about '}{add_weights(requests):,.0f}"
