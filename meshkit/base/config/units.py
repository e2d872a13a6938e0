"""Parse and format durations, such as ``200ms`` and ``1h30m``, and data rates, such as ``40mbit``.

Users must write a unit. Inside meshkit, durations are seconds, and rates are bits per second.
"""

from __future__ import annotations

import re

from meshkit.base.errors import UsageError

DURATION_UNITS = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
DURATION_EXAMPLES = "200ms, 10s, 5m or 1h"
_PART = r"\d{1,9}(?:\.\d{1,6})?(?:us|ms|s|m|h|d)"
_WHOLE = re.compile(f"(?:{_PART})+", re.ASCII)
_EACH = re.compile(r"([\d.]+)([a-z]+)", re.ASCII)

MIN_TIMEOUT_S = 0.1
MAX_TIMEOUT_S = 86_400.0


def parse_duration(text: str) -> float:
    """Return a duration in seconds. Raise ValueError if it is invalid or has no unit."""
    if not _WHOLE.fullmatch(text):
        raise ValueError(f"invalid duration {text!r}")
    return round(sum(float(number) * DURATION_UNITS[unit] for number, unit in _EACH.findall(text)), 9)


def parse_duration_option(name: str, text: str | float, least_s: float, most_s: float) -> float:
    """Return an option's value in seconds. Raise UsageError if it is invalid or out of range."""
    try:
        seconds = text if isinstance(text, int | float) else parse_duration(text)
    except ValueError as error:
        raise UsageError(f"{name}: {error}", hint=f"use a duration such as {DURATION_EXAMPLES}") from None
    if not least_s <= seconds <= most_s:
        limits = f"{format_duration(least_s)} to {format_duration(most_s)}"
        raise UsageError(f"{name}: {text} is out of range", hint=f"use a duration from {limits}")
    return seconds


def format_duration(seconds: float) -> str:
    """Format seconds as a whole number with a unit, such as 200ms, 90s or 24h."""
    for unit, size in reversed(DURATION_UNITS.items()):
        number = round(seconds / size, 6)
        if number >= (2 if unit == "d" else 1) and number == int(number):
            return f"{int(number)}{unit}"
    return f"{seconds:g}s"


def parse_timeout(text: str | float) -> float:
    """Return the value of ``--timeout`` in seconds."""
    return parse_duration_option("--timeout", text, MIN_TIMEOUT_S, MAX_TIMEOUT_S)


RATE_UNITS = {"gbit": 1e9, "mbit": 1e6, "kbit": 1e3}
MIN_RATE = 1e3
MAX_RATE = 1e12


def parse_rate(text: str) -> float:
    """Return a rate such as ``40mbit`` or ``1.5 Gbit/s`` in bits per second, or raise UsageError."""
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) ?([kmg]bit)(?:/s)?", text.strip().lower())
    rate = float(match[1]) * RATE_UNITS[match[2]] if match else 0.0
    if not MIN_RATE <= rate <= MAX_RATE:
        raise UsageError(
            f"invalid rate: {text!r}",
            hint="use bits per second with a unit, from 1kbit to 1000gbit: 500kbit, 40mbit or 1gbit",
        )
    return rate


def format_rate(bits_per_second: float) -> str:
    """Return a rate with three significant digits, such as ``40 Mbit/s``."""
    rounded = float(f"{bits_per_second:.3g}")
    unit = next((unit for unit, size in RATE_UNITS.items() if rounded >= size), "kbit")
    name = unit if unit == "kbit" else unit.capitalize()
    return f"{rounded / RATE_UNITS[unit]:g} {name}/s"
