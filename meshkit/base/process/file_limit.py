"""Raise this process's limit for open files. The default is 256 on macOS, and often 1,024 on Linux."""

from __future__ import annotations

import resource
import sys
from contextlib import suppress

OPEN_MAX = 10240
"""The limit to request on macOS, whose hard limit is infinite, but isn't valid as a soft limit (setrlimit(2))."""


def raise_limit() -> None:
    """Raise the limit as far as the system allows. Keep the limit if the system refuses the change."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = hard if sys.platform == "linux" else min(hard, OPEN_MAX)
    if soft < wanted:
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
