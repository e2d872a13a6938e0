"""Parse and format data rates, such as ``40mbit``."""

from __future__ import annotations

import re

from meshkit.base.errors import UsageError

UNITS = {"gbit": 1e9, "mbit": 1e6, "kbit": 1e3}
MINIMUM = 1e3
MAXIMUM = 1e12


def parse_rate(text: str) -> float:
    """Return a rate such as ``40mbit`` or ``1.5 Gbit/s`` in bits per second, or raise UsageError."""
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) ?([kmg]bit)(?:/s)?", text.strip().lower())
    rate = float(match[1]) * UNITS[match[2]] if match else 0.0
    if not MINIMUM <= rate <= MAXIMUM:
        raise UsageError(
            f"invalid rate: {text!r}",
            hint="use bits per second with a unit, from 1kbit to 1000gbit: 500kbit, 40mbit or 1gbit",
        )
    return rate


def format_rate(bits_per_second: float) -> str:
    """Return a rate with three significant digits, such as ``40 Mbit/s``."""
    rounded = float(f"{bits_per_second:.3g}")
    unit = next((unit for unit, size in UNITS.items() if rounded >= size), "kbit")
    name = unit if unit == "kbit" else unit.capitalize()
    return f"{rounded / UNITS[unit]:g} {name}/s"
