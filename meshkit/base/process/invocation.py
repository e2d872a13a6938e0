"""Hold the settings of the running command or API call that override environment variables.

Each API call has its own settings, so that threads can use different kubeconfigs. ``call_all`` passes them on to its
threads. The command line uses the settings of the process.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass
class Invocation:
    """The settings of a command or an API call. A setting is empty if its default is right."""

    kubeconfig: str = ""
    state_dir: str = ""
    federation: str = ""
    """The federation that commands in hints must name."""
    can_prompt: bool = True
    """Whether login programs may use the terminal."""

    def reset(self) -> None:
        """Restore the default files and the default federation."""
        self.kubeconfig = self.state_dir = self.federation = ""


_process = Invocation()
_call: ContextVar[Invocation] = ContextVar("invocation")


def get() -> Invocation:
    """Return the current settings."""
    return _call.get(_process)


@contextmanager
def use(settings: Invocation) -> Iterator[None]:
    """Use other settings in a ``with`` block."""
    token = _call.set(settings)
    try:
        yield
    finally:
        _call.reset(token)
