"""Define what an operation needs from the command line or the Python program that runs it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from meshkit.base.events import Message, Observer
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_directory import State

Confirm = Callable[[str], None]
"""A function that asks a question, and raises an exception unless the answer is yes."""


@dataclass(frozen=True)
class Caller:
    """The user of an operation. ``passphrase`` is the CA key's, and ``ask_passphrase`` returns that of a backup."""

    observe: Observer
    confirm: Confirm
    ask_passphrase: Callable[[], bytes]
    passphrase: bytes | None = field(repr=False)
    timeout_s: float

    def say(self, text: str) -> None:
        """Show text, such as a plan."""
        self.observe(Message(text))

    def connect(
        self, federation: Federation, state: State, *, all_of_them: bool = False
    ) -> AbstractContextManager[Context]:
        """Connect to a federation. Without ``all_of_them``, some of its kubeconfig contexts may be unusable."""
        from meshkit.mesh.federation import consul_connections  # noqa: PLC0415 - invalid input needs no libraries for clients

        return consul_connections.connect(federation, state, self.observe, self.timeout_s, all_of_them=all_of_them)
