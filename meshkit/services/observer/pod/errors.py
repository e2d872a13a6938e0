"""Define the error that the observer reports to its caller."""

from __future__ import annotations

from meshkit.base.pod.log import ProgramError


class RelayError(ProgramError):
    """A request has no response. ``failure`` is one of the constants in ``base.model.observer``."""

    def __init__(self, failure: str, reason: str) -> None:
        super().__init__(reason)
        self.failure = failure
