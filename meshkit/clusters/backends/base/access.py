"""Mark the methods of a protocol that change nothing."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Method = TypeVar("Method", bound=Callable[..., Any])


def reads(method: Method) -> Method:
    """Mark a method that changes nothing. All other methods need the lease of a locked run."""
    method.__dict__["is_read"] = True
    return method


def is_read(protocol: type, name: str) -> bool:
    """Return whether a protocol has a method with this name that changes nothing."""
    return hasattr(getattr(protocol, name, None), "is_read")
