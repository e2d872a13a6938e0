"""Find the pods that reject or redirect requests that their siblings accept.

Such a status alone shows no fault, because callers make mistakes. But the proxies choose pods at random, so mistakes
spread evenly. A pod with clearly more than its share differs, as an old version or a stale secret does.

Pods come and go, and so do mistakes. So an answer is compared only with those in the same round of a few requests for
each pod. Each kind of request has its own rounds, so that the mistakes on one path don't hide a fault on another.

The proxies don't avoid these pods, because the pod that accepts may be the broken one, as when it checks no tokens.
Serving proxies report them from their recent answers, and commands apply the same comparison to the joined record.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from http import HTTPStatus
from itertools import takewhile
from typing import NamedTuple

from meshkit.services.expose.pod.envoy_lines import GRPC_FAILURES, GRPC_REJECTIONS
from meshkit.services.expose.pod.pod_statistics import get_log_chance
from meshkit.services.expose.pod.status_page import DifferingPod, Outcomes

IDENTIFIER = re.compile(r"/(?!v\d+(?:/|$))[^/\d]*\d[^/]*")
"""A segment of a path that has a digit, and is no version."""

CHANCE = 1e-7
"""The probability with which equal pods may seem to differ. One pod of three reaches it after about 35 requests."""

MIN_EXCESS = 0.05
"""The least difference between the shares of a pod and of its siblings, in the rounds with rejections."""

ROUND_REQUESTS = 4
"""A round ends when its pods have this many requests on average."""


class Level(IntEnum):
    """What a status means for the caller."""

    ACCEPTED = 0
    REDIRECTED = 1
    REJECTED = 2
    FAILED = 3


class Status(NamedTuple):
    """The HTTP status of an answer, and its gRPC status if it has one."""

    http: int
    grpc: int = 0

    @property
    def level(self) -> Level:
        """Return the status's meaning. A request without a status has failed."""
        if not self.http or self.http >= HTTPStatus.INTERNAL_SERVER_ERROR or self.grpc in GRPC_FAILURES:
            return Level.FAILED
        if self.http >= HTTPStatus.BAD_REQUEST or self.grpc:
            return Level.REJECTED
        is_redirect = self.http >= HTTPStatus.MULTIPLE_CHOICES and self.http != HTTPStatus.NOT_MODIFIED
        return Level.REDIRECTED if is_redirect else Level.ACCEPTED

    def __str__(self) -> str:
        return f"gRPC status {GRPC_REJECTIONS.get(self.grpc, self.grpc)}" if self.grpc else f"status {self.http}"


class Answer(NamedTuple):
    """A pod's answer. ``weight`` is the number of requests that it stands for."""

    at: float
    kind: Hashable
    pod: str
    status: Status
    weight: float = 1.0


def get_kind(method: str, path: str) -> int:
    """Return a number that is equal for requests whose paths differ only in identifiers."""
    # The names of gRPC's services have digits too, but no identifiers.
    return hash((method, IDENTIFIER.sub(lambda found: found[0] if ".v" in found[0] else "/*", path)))


def find_unusual(answers: Sequence[Answer]) -> set[Answer]:
    """Return the rejections and redirects by which pods differ from their siblings. The oldest answer comes first."""
    levels = {status: status.level for status in {each.status for each in answers}}
    found: set[Answer] = set()
    for level in {Level.REJECTED, Level.REDIRECTED}.intersection(levels.values()):
        compared = [each for each in answers if levels[each.status] <= level]
        found |= _compare_kinds(compared, {status for status in levels if levels[status] == level})
    return found


def _compare_kinds(answers: Sequence[Answer], bad: Collection[Status]) -> set[Answer]:
    """Compare each kind. Then compare the other kinds together, because each may be too rare."""
    by_kind = defaultdict(list)
    for each in answers:
        by_kind[each.kind].append(each)
    tested = {each.kind for each in answers if each.status in bad and len(by_kind[each.kind]) > 2 * ROUND_REQUESTS}
    chance = CHANCE / max(len(tested), 1)
    found = {each for kind in tested for each in _compare_pods(by_kind[kind], bad, chance)}
    explained = {each.kind for each in found}
    if len(by_kind) - len(explained) > 1:
        rest = [each for each in answers if each.kind not in explained]
        if unusual := list(_compare_pods(rest, bad, CHANCE)):
            found.update(_drop_mistakes(unusual, rest))
    return found


def _drop_mistakes(unusual: Sequence[Answer], answers: Sequence[Answer]) -> list[Answer]:
    """Return the unusual answers, without those that the other pods give to most requests of the same kind."""
    differing = {each.pod for each in unusual}
    others = [each for each in answers if each.pod not in differing]
    requests = Counter(each.kind for each in others)
    same = Counter((each.kind, each.status) for each in others)
    return [each for each in unusual if 2 * same[each.kind, each.status] <= requests[each.kind]]


@dataclass
class Tally:
    """The weights of some answers, those of the bad ones, and the sum of the squared weights."""

    total: float = 0.0
    bad: float = 0.0
    squares: float = 0.0

    def add(self, other: Tally, sign: int = 1) -> Tally:
        """Return the sum, or the difference for a negative sign."""
        return Tally(self.total + sign * other.total, self.bad + sign * other.bad, self.squares + sign * other.squares)

    def scale(self, share: float) -> Outcomes:
        """Return as many unweighted answers as are equally informative (Kish), with this share of bad ones."""
        size = round(self.total**2 / self.squares)
        return Outcomes(requests=size, failed=round(share * size), unanswered=0)


class Round:
    """Consecutive answers, with a tally for each pod."""

    def __init__(self, answers: Sequence[Answer], bad: Collection[Status]) -> None:
        self.answers = answers
        self.bad_answers = [each for each in answers if each.status in bad]
        self.pods: dict[str, Tally] = {}
        self.total = Tally()
        for each in answers:
            tally = Tally(each.weight, each.weight if each.status in bad else 0.0, each.weight**2)
            self.pods[each.pod] = tally.add(self.pods.get(each.pod, Tally()))
            self.total = self.total.add(tally)

    def get_reference(self, pod: str, sibling: str) -> Tally | None:
        """Return the tally of one sibling, or of all for an empty name. Return None if they have no answers."""
        if sibling:
            return self.pods.get(sibling)
        return self.total.add(self.pods[pod], -1) if len(self.pods) > 1 else None


def _split(answers: Sequence[Answer]) -> Iterator[Sequence[Answer]]:
    """Yield the answers of each round, the newest round first."""
    current: list[Answer] = []
    pods: set[str] = set()
    for each in reversed(answers):
        current.append(each)
        pods.add(each.pod)
        if len(current) >= ROUND_REQUESTS * len(pods):
            yield current
            current = []
            pods = set()
    yield current


def _compare_pods(answers: Sequence[Answer], bad: Collection[Status], chance: float) -> Iterator[Answer]:
    """Compare each pod with all siblings, and with the best one, because most of the siblings may differ too."""
    rounds = defaultdict[str, list[Round]](list)
    for part in _split(answers):
        if any(each.status in bad for each in part):
            found = Round(part, bad)
            for pod in found.pods:
                rounds[pod].append(found)
    best = min(rounds, key=lambda pod: _estimate_share([each.pods[pod] for each in rounds[pod]]), default="")
    for pod, own in rounds.items():
        spans = [span for sibling in {"", best} - {pod} for span in _list_spans(pod, sibling, own)]
        if spans and min(spans).log_chance < math.log(chance / len(rounds) ** 2):
            yield from _select_excess(pod, _extend(pod, own, min(spans).rounds))


def _extend(pod: str, rounds: Sequence[Round], count: int) -> list[Round]:
    """Return the newest rounds, and those before them in which the pod has only bad answers.

    These belong to the fault even if they add no evidence, as when no other pod has answered in them.
    """
    older = takewhile(lambda each: each.pods[pod].bad == each.pods[pod].total, rounds[count:])
    return [*rounds[:count], *older]


def _estimate_share(tallies: Sequence[Tally]) -> float:
    """Return the share of bad answers. Few answers give a value near a half (Laplace's rule of succession)."""
    return (sum(each.bad / each.total for each in tallies) + 1) / (len(tallies) + 2)


class Span(NamedTuple):
    """The number of the newest rounds in which a pod is worse, and how likely chance explains that."""

    log_chance: float
    rounds: int


def _list_spans(pod: str, sibling: str, rounds: Sequence[Round]) -> Iterator[Span]:
    """Evaluate the newest 1, 2, 4 or more rounds, so that a new fault doesn't hide behind a long past."""
    own = Tally()
    others = Tally()
    expected = 0.0
    for number, each in enumerate(rounds, 1):
        if reference := each.get_reference(pod, sibling):
            own = own.add(each.pods[pod])
            others = others.add(reference)
            expected += each.pods[pod].total * reference.bad / reference.total
        is_due = number.bit_count() == 1 or number == len(rounds)
        if is_due and own.bad - expected > MIN_EXCESS * own.total:
            log_chance = get_log_chance(own.scale(own.bad / own.total), others.scale(expected / own.total))
            yield Span(log_chance, number)


def _select_excess(pod: str, rounds: Sequence[Round]) -> list[Answer]:
    """Return a pod's bad answers, without the statuses that its siblings return about as often."""
    share = sum(each.pods[pod].total for each in rounds) / sum(each.total.total for each in rounds)
    answers = [answer for each in rounds for answer in each.bad_answers]
    own = defaultdict[Status, float](float)
    expected = defaultdict[Status, float](float)
    for each in answers:
        if each.pod == pod:
            own[each.status] += each.weight
        else:
            expected[each.status] += each.weight * share / (1 - share)
    statuses = {status for status in own if own[status] > 2 * expected[status]}
    statuses.add(max(own, key=lambda status: own[status] - expected[status]))
    return [each for each in answers if each.pod == pod and each.status in statuses]


RECENT_S = 60.0
MIN_ANSWERS = 200
MAX_ANSWERS = 1500
"""A port keeps its answers of the last RECENT_S within these limits. So rare requests add up too."""


class RecentAnswers:
    """The latest answers of the pods of each served port."""

    def __init__(self) -> None:
        self._ports: dict[str, deque[Answer]] = {}

    def add(self, key: str, answer: Answer) -> None:
        """Add an answer that is part of the sample of all requests."""
        self._ports.setdefault(key, deque(maxlen=MAX_ANSWERS)).append(answer)

    def select(self, keys: Collection[str], now: float) -> dict[str, list[Answer]]:
        """Return the answers of these ports. Drop old answers, and those of all other ports."""
        self._ports = {key: answers for key, answers in self._ports.items() if key in keys}
        for answers in self._ports.values():
            while len(answers) > MIN_ANSWERS and now - answers[0].at > RECENT_S:
                answers.popleft()
        return {key: list(answers) for key, answers in self._ports.items() if now - answers[-1].at <= RECENT_S}


def report(answers: Sequence[Answer], names: Mapping[str, str], now: float) -> list[DifferingPod]:
    """Return the pods with an unusual answer in the last RECENT_S. ``names`` has the ready pods by address."""
    by_pod = defaultdict(list)
    for each in find_unusual(answers):
        by_pod[each.pod].append(each)
    return [
        summarize(unusual, answers, address=pod, name=names[pod], now=now)
        for pod, unusual in sorted(by_pod.items())
        if pod in names and any(now - each.at <= RECENT_S for each in unusual)
    ]


def summarize(
    unusual: Sequence[Answer], answers: Iterable[Answer], *, address: str, name: str, now: float
) -> DifferingPod:
    """Return the report on one pod's unusual answers. Rejections take precedence over redirects."""
    statuses = Counter(each.status for each in unusual)
    status = max(statuses, key=lambda each: (each.level, statuses[each], each))
    pod = unusual[0].pod
    began = min(each.at for each in unusual)
    return DifferingPod(
        address=address,
        name=name,
        status=str(status),
        is_rejecting=status.level == Level.REJECTED,
        requests=round(sum(each.weight for each in answers if each.pod == pod and each.at >= began)),
        unusual=round(sum(each.weight for each in unusual if each.status == status)),
        age_s=round(now - max(each.at for each in unusual), 1),
    )
