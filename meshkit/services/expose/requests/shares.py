"""Estimate how many requests have a value, and test whether two such shares differ by chance."""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from meshkit.services.expose.requests.model import RecordedRequest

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


def count_values(requests: Sequence[RecordedRequest], field: str) -> Tally:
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
