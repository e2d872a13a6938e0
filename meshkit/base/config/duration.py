"""Parse and format durations such as ``200ms``, ``10s`` and ``1h30m``."""

from __future__ import annotations

import re

from meshkit.base.errors import UsageError

UNITS = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
EXAMPLES = "200ms, 10s, 5m or 1h"
_PART = r"\d{1,9}(?:\.\d{1,6})?(?:us|ms|s|m|h|d)"
_WHOLE = re.compile(f"(?:{_PART})+", re.ASCII)
_EACH = re.compile(r"([\d.]+)([a-z]+)", re.ASCII)

MIN_TIMEOUT_S = 0.1
MAX_TIMEOUT_S = 86_400.0


def parse(text: str) -> float:
    """Return a duration in seconds. Raise ValueError if it is invalid or has no unit."""
    if not _WHOLE.fullmatch(text):
        raise ValueError(f"invalid duration {text!r}")
    return round(sum(float(number) * UNITS[unit] for number, unit in _EACH.findall(text)), 9)


def parse_option(name: str, text: str | float, least_s: float, most_s: float) -> float:
    """Return an option's value in seconds. Raise UsageError if it is invalid or out of range."""
    try:
        seconds = text if isinstance(text, int | float) else parse(text)
    except ValueError as error:
        raise UsageError(f"{name}: {error}", hint=f"use a duration such as {EXAMPLES}") from None
    if not least_s <= seconds <= most_s:
        limits = f"{format_duration(least_s)} to {format_duration(most_s)}"
        raise UsageError(f"{name}: {text} is out of range", hint=f"use a duration from {limits}")
    return seconds


def format_duration(seconds: float) -> str:
    """Format seconds as a whole number with a unit, such as 200ms, 90s or 24h."""
    for unit, size in reversed(UNITS.items()):
        number = round(seconds / size, 6)
        if number >= (2 if unit == "d" else 1) and number == int(number):
            return f"{int(number)}{unit}"
    return f"{seconds:g}s"


def parse_timeout(text: str | float) -> float:
    """Return the value of ``--timeout`` in seconds."""
    return parse_option("--timeout", text, MIN_TIMEOUT_S, MAX_TIMEOUT_S)
