"""Repeat calls whose connection was lost. VPNs and load balancers drop connections at times."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import wraps
from time import sleep
from typing import ParamSpec, TypeVar

from meshkit.base.errors import LostConnectionError

PAUSES_S = (0.0, 0.0, 0.1, 0.2, 0.4)
"""The pause before each repetition. They are short, because load balancers also close connections to dead servers."""

P = ParamSpec("P")
T = TypeVar("T")


def repeat(call: Callable[[], T], *, is_safe: bool = True, pauses_s: Sequence[float] = PAUSES_S) -> T:
    """Return the result of the first call that keeps its connection.

    ``is_safe`` is whether the request may arrive twice. Otherwise, repeat only a request that was not sent. If calls
    of this function are nested, the outer ones don't repeat what an inner one has given up.
    """
    for pause_s in pauses_s:
        try:
            return call()
        except LostConnectionError as error:
            if error.is_final or (error.was_sent and not is_safe):
                raise
        sleep(pause_s)
    try:
        return call()
    except LostConnectionError as error:
        error.is_final = True
        raise


def repeated(function: Callable[P, T]) -> Callable[P, T]:
    """Repeat a function after a lost connection. Its second call must do no harm after a part of the first one."""

    @wraps(function)
    def call(*arguments: P.args, **options: P.kwargs) -> T:
        return repeat(lambda: function(*arguments, **options))

    return call
