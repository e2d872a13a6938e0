"""Draw the soak's events. A step is one event, or two events at the same time."""

from random import Random
from typing import NamedTuple

from unattended.events import KINDS, LAST, SETTLED_S

from meshkit.base.errors import UsageError

PAIRS_IN_ROUND = 2


class Event(NamedTuple):
    """An event on one side. ``seed`` decides its details, such as a node or a duration."""

    name: str
    side: str
    seed: int

    @property
    def kind(self):
        return KINDS[self.name]

    def run(self, world):
        self.kind.run(world, self.side, create_random(self.seed))


def create_random(seed):
    return Random(seed)  # noqa: S311 - a seed must repeat a run


def describe(step):
    """Return a step in the form that ``parse_step`` reads."""
    return "+".join(f"{each.name}@{each.side}" for each in step)


def draw_event(name, random, side=""):
    return Event(name, side or random.choice(KINDS[name].sides), random.getrandbits(32))


def draw_round(phase, random):
    """Return steps that contain each kind of a phase once."""
    events = [draw_event(name, random) for name, kind in KINDS.items() if kind.phase == phase]
    if phase != LAST:  # an empty secondary needs the primary's data
        random.shuffle(events)
    steps = []
    while events:
        first = events.pop(0)
        partners = [each for each in events if _can_pair(first, each)]
        if partners and sum(len(step) > 1 for step in steps) < PAIRS_IN_ROUND:
            events.remove(partners[0])
            steps.append((first, partners[0]))
        else:
            steps.append((first,))
    return steps


def draw_more(phases, random):
    """Yield steps without end. Their pairs can combine events of different phases."""
    names = [name for name, kind in KINDS.items() if kind.phase in phases and kind.settled_s <= SETTLED_S]
    while True:
        first, second = (draw_event(name, random) for name in random.sample(names, 2))
        yield (first, second) if _can_pair(first, second) else (first,)


def parse_step(text, random):
    """Return the step for a text such as ``link_cut+server_killed@primary``."""
    step = []
    for part in text.split("+"):
        name, _, side = part.partition("@")
        if name not in KINDS:
            raise UsageError(f"unknown event {name!r}", hint=f"use one of these events: {', '.join(KINDS)}")
        if side not in ("", *KINDS[name].sides):
            raise UsageError(f"{name} can't happen in {side!r}", hint=f"use {' or '.join(KINDS[name].sides)}")
        step.append(draw_event(name, random, side))
    return tuple(step)


def _can_pair(first, second):
    return len({"", first.kind.subject, second.kind.subject}) == 3
