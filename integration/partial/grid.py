"""Define the grid of partial faults, and draw cases from it by a seed."""

import itertools
import random
from dataclasses import dataclass
from fnmatch import fnmatchcase

from meshkit.base.errors import UsageError

SIDES = ("source", "destination")
WHERE = ("caller", "proxy", "gateway", "link", "balancer", "application")
HOW_MUCH = ("replica", "direction", "path", "new", "share")
HOW = ("refuses", "hangs", "resets", "slow", "errors")
DIRECTIONS = ("requests", "responses")
PATHS = ("/api/orders", "/api/items", "/api/users")
QUIET = "quiet"
ROLLOUT = "rollout"
ROLLOUT_EVERY = 4

MEANINGLESS = {
    "callers run only in the source": ["destination/caller/*"],
    "the application runs only in the destination": ["source/application/*"],
    "requests and their responses pass only the destination's load balancer": ["source/balancer/*"],
    "two clusters have one link": ["*/link/replica/*"],
    "this part sees only encrypted bytes": ["*/gateway/path/*", "*/link/path/*", "*/balancer/path/*"],
    "a connection is refused before it has a path": ["*/proxy/path/refuses", "*/application/path/refuses"],
    "only a link has connections that begin at either end": [
        f"*/{where}/direction/refuses" for where in WHERE if where != "link"
    ],
}
"""The patterns of the cells that are left out, by reason."""


@dataclass(frozen=True)
class Fault:
    """A cell of the grid with its details. Each detail applies only to the cells that mention it.

    ``replica`` counts the part's pods by name, and wraps around. A link's ``side`` is the end that has the fault.
    """

    side: str
    where: str
    how_much: str
    how: str
    replica: int = 0
    direction: str = "responses"
    path: str = PATHS[0]
    percent: int = 25
    delay_s: float = 1.5

    @property
    def cell(self):
        return f"{self.side}/{self.where}/{self.how_much}/{self.how}"

    def __str__(self):
        details = {"direction": self.direction, "path": self.path, "share": f"{self.percent}%"}
        delay = f"{self.delay_s} s" if self.how == "slow" else ""
        return " ".join(filter(None, (self.cell, details.get(self.how_much), delay)))


def matches(cell, patterns):
    return any(fnmatchcase(cell, pattern) for pattern in patterns)


def list_cells(patterns=("*",)):
    """Return a fault with default details for each meaningful cell that matches a pattern."""
    left_out = list(itertools.chain(*MEANINGLESS.values()))
    faults = itertools.starmap(Fault, itertools.product(SIDES, WHERE, HOW_MUCH, HOW))
    found = [each for each in faults if matches(each.cell, patterns) and not matches(each.cell, left_out)]
    if not found:
        raise UsageError(f"no cell matches {' or '.join(patterns)}", hint="list them: scripts/bench-partial cells")
    return found


def draw(seed, faults, clean, patterns=("*",)):
    """Return faults and runs without one (QUIET or ROLLOUT) in random order. All parts are equally likely."""
    chance = random.Random(seed)
    cells = list_cells(patterns)
    cases = [_draw_fault(chance, cells) for _ in range(faults)]
    for number in range(clean):
        kind = ROLLOUT if number % ROLLOUT_EVERY == 1 else QUIET
        cases.insert(chance.randint(0, len(cases)), kind)
    return cases


def _draw_fault(chance, cells):
    where = chance.choice(sorted({each.where for each in cells}))
    chosen = chance.choice([each for each in cells if each.where == where])
    return Fault(
        *chosen.cell.split("/"),
        replica=chance.randrange(6),  # fair for two and for three pods
        direction=chance.choice(DIRECTIONS),
        path=chance.choice(PATHS),
        percent=chance.randint(5, 50),
        delay_s=chance.randint(10, 20) / 10,
    )
