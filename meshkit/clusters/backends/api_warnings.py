"""Collect the warnings that API servers send with their responses, also with errors (KEP-1693)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

HEADER = re.compile(r'299 \S+ "((?:\\.|[^\\"])*)"')
_collected: ContextVar[list[str] | None] = ContextVar("warnings", default=None)


@contextmanager
def collect() -> Iterator[list[str]]:
    """Yield a list that receives the warnings for the requests in this ``with`` block."""
    found: list[str] = []
    token = _collected.set(found)
    try:
        yield found
    finally:
        _collected.reset(token)


def report(headers: Iterable[str]) -> None:
    """Pass on the texts in the Warning headers of a response."""
    if (found := _collected.get()) is not None:
        found += [re.sub(r"\\(.)", r"\1", text) for header in headers for text in HEADER.findall(header)]
