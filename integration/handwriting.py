"""Provide handwritten digits for the demo application, as MNIST images and as lines to draw with the mouse."""

from __future__ import annotations

import base64
import json
import math
import struct
import zlib
from collections.abc import Sequence
from pathlib import Path

from browser import DEADLINE_S, Browser

from meshkit.lab.lab_processes import wait_until

EXAMPLES = json.loads((Path(__file__).parent / "digits.json").read_text(encoding="ascii"))
"""Five images of each digit that were not used for training, written by scripts/train-digits."""

ANSWER = "return document.querySelector('#result').hidden ? '' : document.querySelector('#digit').textContent"
ERROR = "return document.querySelector('#error').hidden ? '' : document.querySelector('#error').innerText"
CLEAR = "document.querySelector('#clear').click()"
SIDE = 28
Line = list[tuple[float, float]]


def read_pixels(digit: int, number: int = 0) -> list[float]:
    """Return the pixels of an example image, as numbers from 0 to 1."""
    return [round(value / 255, 3) for value in base64.b64decode(EXAMPLES[str(digit)][number])]


def write_png(file: Path, pixels: Sequence[float], scale: int = 8, *, ink: int = 0, ground: int = 255) -> Path:
    """Write an enlarged image of a digit as a grayscale PNG file."""
    rows = []
    for top in range(0, SIDE * SIDE, SIDE):
        row = bytes(round(ground + (ink - ground) * value) for value in pixels[top : top + SIDE] for _ in range(scale))
        rows += [b"\0" + row] * scale
    size = SIDE * scale
    parts = (
        (b"IHDR", struct.pack(">IIBBBBB", size, size, 8, 0, 0, 0, 0)),
        (b"IDAT", zlib.compress(b"".join(rows))),
        (b"IEND", b""),
    )
    chunks = (
        struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data)) for kind, data in parts
    )
    file.write_bytes(b"\x89PNG\r\n\x1a\n" + b"".join(chunks))
    return file


def upload(page: Browser, digit: int, folder: Path) -> tuple[str, str]:
    """Upload an image of a digit to the application's page. Return the recognized digit and the cloud that answered.

    Odd digits are dark on a light background, and even digits are light on a dark background.
    """
    colors = {"ink": 20, "ground": 240} if digit % 2 else {"ink": 250, "ground": 30}
    page.run(CLEAR)
    page.upload("#file", write_png(folder / f"{digit}.png", read_pixels(digit, 2), **colors))
    return read_answer(page), page.run("return document.querySelector('#cloud').textContent")


def read_answer(page: Browser) -> str:
    """Wait for the recognized digit, and return it. Fail with the page's error if it shows one instead."""
    _wait_for_response(page)
    assert not (error := page.run(ERROR)), error
    return page.run(ANSWER)


def read_error(page: Browser) -> str:
    """Wait for a response, and return the page's error. Return an empty string if it shows a digit instead."""
    _wait_for_response(page)
    return page.run(ERROR)


def _wait_for_response(page: Browser) -> None:
    wait_until(lambda: bool(page.run(ANSWER) or page.run(ERROR)), DEADLINE_S, "a digit or an error on the page")


def _arc(x: float, y: float, wide: float, high: float, *angles: int) -> Line:
    """Return points on an ellipse between two angles in degrees, clockwise from the right."""
    begin, end = angles
    steps = max(2, abs(end - begin) // 12)
    points = (math.radians(begin + (end - begin) * step / steps) for step in range(steps + 1))
    return [(x + wide * math.cos(angle), y + high * math.sin(angle)) for angle in points]


LINES: dict[int, list[Line]] = {
    0: [_arc(0.5, 0.5, 0.2, 0.32, -90, 270)],
    1: [[(0.52, 0.18), (0.5, 0.5), (0.48, 0.82)]],
    2: [[*_arc(0.5, 0.34, 0.18, 0.16, -170, 40), (0.3, 0.8), (0.74, 0.8)]],
    3: [[*_arc(0.47, 0.34, 0.18, 0.16, -150, 90), *_arc(0.47, 0.66, 0.2, 0.17, -90, 150)]],
    4: [[(0.36, 0.2), (0.3, 0.54), (0.7, 0.54)], [(0.64, 0.2), (0.6, 0.84)]],
    5: [[(0.68, 0.2), (0.38, 0.2), (0.35, 0.46), *_arc(0.47, 0.63, 0.2, 0.18, -110, 140)]],
    6: [[(0.6, 0.16), (0.42, 0.36), *_arc(0.5, 0.64, 0.17, 0.17, -180, 180)]],
    7: [[(0.3, 0.22), (0.7, 0.22), (0.44, 0.84)]],
    8: [[*_arc(0.5, 0.33, 0.15, 0.14, 90, 450), *_arc(0.5, 0.65, 0.18, 0.17, -90, 270)]],
    9: [[*_arc(0.5, 0.35, 0.16, 0.16, 0, -360), (0.64, 0.56), (0.56, 0.84)]],
}
"""Lines that draw each digit. Positions are fractions of the drawing's width and height."""


def move(lines: Sequence[Line], scale: float, x: float, y: float) -> list[Line]:
    """Return the lines of a digit, scaled and moved to this center."""
    return [[(x + scale * (a - 0.5), y + scale * (b - 0.5)) for a, b in line] for line in lines]
