"""Define how to break a path, with the cause and the hop that a trace must report."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any

from tracing.world import World

from meshkit.mesh.consul.capabilities import Capability

Break = Callable[[World], AbstractContextManager[None]]


@dataclass(frozen=True)
class Breakage:
    """A way to break a path, and the expected result of the trace.

    ``verdict`` is "broken", "degraded" if requests still succeed, or "any" if both can happen. With ``by_name``, the
    source finds the destination through DNS. The cause's evidence must contain ``words``. ``needs`` lists the
    features that an older Consul lacks.
    """

    name: str
    code: str
    hop: str
    break_it: Break
    verdict: str = "broken"
    by_name: bool = False
    words: tuple[str, ...] = ()
    needs: tuple[Capability, ...] = ()


BREAKAGES: list[Breakage] = []


def breakage(
    code: str, hop: str, verdict: str = "broken", **fields: Any
) -> Callable[[Callable[[World], Iterator[None]]], Break]:
    """Return a decorator for a generator that breaks the path, yields, and repairs the path.

    The decorator adds the breakage to ``BREAKAGES``. ``fields`` are the other fields of ``Breakage``.
    """

    def enter(work: Callable[[World], Iterator[None]]) -> Break:
        @contextmanager
        def broken(world: World) -> Iterator[None]:
            steps = work(world)
            try:
                next(steps)
                yield
            finally:
                next(steps, None)

        BREAKAGES.append(Breakage(work.__name__, code, hop, broken, verdict, **fields))
        return broken

    return enter
