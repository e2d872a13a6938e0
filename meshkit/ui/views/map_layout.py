"""Place the map's cards in a row, and its arrows in lanes above and below the row.

Arrows to the right run above the cards, and arrows to the left below. Labels are between two cards, where no arrow
turns. So no label covers a card, an arrow or another label. All lengths are in the SVG's units.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

Pair = tuple[int, int]

WIDTH = 1360
MARGIN = 12
PADDING = 10
TITLE = 28
LANE = 42
MAX_LANES = 5
PORT = 13
CORNER = 10
HEAD = 10
LABEL_WIDTH = 136
LABEL_HEIGHT = 38
FACING = 2
"""The number of cards that face each other, with straight arrows between them."""


class Box(NamedTuple):
    """A rectangle, with the names of SVG's attributes."""

    x: float
    y: float
    width: float
    height: float


class Arrow(NamedTuple):
    """The SVG paths of an arrow's line and head, and the place of its label."""

    line: str
    head: str
    label: Box


def assign_lanes(pairs: Sequence[Pair]) -> dict[Pair, int]:
    """Return the lanes of as many arrows as fit, counted from the cards. Earlier pairs have priority."""
    lanes: dict[Pair, int] = {}
    for pair in pairs:
        tried: dict[Pair, int] = {}
        for each in sorted([*lanes, pair], key=lambda each: (abs(each[0] - each[1]), each)):
            taken = {lane for other, lane in tried.items() if _has_overlap(each, other)}
            tried[each] = min(set(range(1, len(taken) + 2)) - taken)
        if max(tried.values()) <= MAX_LANES:
            lanes = tried
    return lanes


@dataclass(frozen=True)
class Layout:
    """The geometry of a map with ``count`` cards."""

    count: int
    card_height: float
    lanes: dict[Pair, int]

    @property
    def width(self) -> float:
        """Return the width of the whole map. Fewer units make two cards appear larger."""
        return WIDTH * 0.75 if self.count == FACING else WIDTH

    @property
    def height(self) -> float:
        """Return the height of the whole map."""
        return self.get_card(0).y + self.card_height + self._get_space(is_above=False) + PADDING + MARGIN

    def get_card(self, number: int) -> Box:
        """Return the place of a card."""
        inner = self.width - 2 * (MARGIN + PADDING)
        gap = inner / 3 if self.count == FACING else 3 * PADDING
        width = (inner - gap * (self.count - 1)) / self.count
        top = MARGIN + TITLE + self._get_space(is_above=True)
        return Box(MARGIN + PADDING + number * (width + gap), top, width, self.card_height)

    def get_cloud(self, first: int, last: int) -> Box:
        """Return the area behind the cards of one cloud."""
        left = self.get_card(first)
        right = self.get_card(last)
        return Box(
            x=left.x - PADDING,
            y=MARGIN,
            width=right.x + right.width - left.x + 2 * PADDING,
            height=self.height - 2 * MARGIN,
        )

    def get_arrow(self, pair: Pair) -> Arrow:
        """Return the arrow from one card to another."""
        way = 1 if pair[0] < pair[1] else -1
        card = self.get_card(pair[0])
        label_x = (card.x + self.get_card(pair[0] + way).x + card.width - LABEL_WIDTH) / 2
        if self.count == FACING:
            y = card.y + card.height / 2 - way * LANE * 0.7
            start = card.x + card.width if way > 0 else card.x
            end = self.width / 2
            end += end - start
            line = f"M{start:g} {y:g}H{end - way * HEAD:g}"
            head = f"M{end:g} {y:g}l{-way * HEAD} -6v12z"
        else:
            edge = card.y if way > 0 else card.y + card.height
            y = edge - way * (self.lanes[pair] * LANE - PADDING)
            turn = way * CORNER
            start = self._get_port(pair, 0, way)
            end = self._get_port(pair, 1, -way)
            line = (
                f"M{start:g} {edge:g}V{y + turn:g}q0 {-turn} {turn} {-turn}"
                f"H{end - turn:g}q{turn} 0 {turn} {turn}V{edge - way * HEAD:g}"
            )
            head = f"M{end:g} {edge:g}l-6 {-way * HEAD}h12z"
        return Arrow(line, head, Box(label_x, y - LABEL_HEIGHT / 2, LABEL_WIDTH, LABEL_HEIGHT))

    def _get_port(self, pair: Pair, end: int, side: int) -> float:
        """Return where an arrow meets a card. Outer lanes end nearer to the center, so that they cross fewer arrows."""
        shared = sorted(
            lane for each, lane in self.lanes.items() if each[end] == pair[end] and _has_overlap(each, pair)
        )
        card = self.get_card(pair[end])
        step = min(PORT * card.width / 190, (card.width + 2 * PADDING - LABEL_WIDTH) / 2 / len(shared))
        return card.x + card.width / 2 + side * step * (len(shared) - shared.index(self.lanes[pair]) - 0.3)

    def _get_space(self, *, is_above: bool) -> float:
        lanes = [lane for (a, b), lane in self.lanes.items() if (a < b) == is_above]
        return max(lanes) * LANE + PADDING if lanes and self.count != FACING else 0


def _has_overlap(one: Pair, other: Pair) -> bool:
    return (one[0] < one[1]) == (other[0] < other[1]) and min(one) < max(other) and min(other) < max(one)
