r"""Search a target's response for a regular expression, within a time limit.

Python's expressions backtrack, so even ``\s+$`` can block all probes for minutes. They check for signals, so a timer
can stop them. Only the main thread handles signals. The agent's program runs its probes in this thread.
"""

from __future__ import annotations

import re
import signal
import threading
from typing import NoReturn

from meshkit.probes.reasons import ProbeFailed

MAX_CPU_S = 0.1
"""The limit is CPU time, so that a busy machine doesn't fail probes."""


def search(pattern: str, text: str) -> bool:
    """Return whether the pattern matches a part of the text. Raise ProbeFailed if the search takes too long."""
    compiled = re.compile(pattern)
    if threading.current_thread() is not threading.main_thread():
        return compiled.search(text) is not None
    previous = signal.signal(signal.SIGPROF, _stop)
    try:
        signal.setitimer(signal.ITIMER_PROF, MAX_CPU_S)
        return compiled.search(text) is not None
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0.0)
        signal.signal(signal.SIGPROF, previous)


def _stop(*_: object) -> NoReturn:
    raise ProbeFailed("http_body", f"the search for matches took more than {MAX_CPU_S:g} s; simplify the expression")
