"""Create clients only when they are used."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import Future
from typing import Generic, ParamSpec, TypeVar

T = TypeVar("T")
Key = ParamSpec("Key")


class Once(Generic[Key, T]):
    """Call a function only once for the same arguments, and store the result. Thread-safe.

    If the function raises an error, concurrent callers get this error, and the next caller calls the function again.
    """

    def __init__(self, make: Callable[Key, T]) -> None:
        self._make = make
        self._lock = threading.Lock()
        self._made: dict[tuple[object, ...], Future[T]] = {}

    def __call__(self, *key: Key.args, **options: Key.kwargs) -> T:
        """Return the function's result for these arguments."""
        with self._lock:
            found = self._made.get(key)
            made = self._made[key] = found or Future()
        if found is None:
            try:
                made.set_result(self._make(*key, **options))
            except BaseException as error:  # noqa: BLE001 - raised below, for all who wait
                del self._made[key]
                made.set_exception(error)
        return made.result()


class LazyMapping(Mapping[str, T]):
    """A mapping that calls a function for each access."""

    def __init__(self, names: Collection[str], get: Callable[[str], T]) -> None:
        self._names = names
        self._get = get

    def __getitem__(self, name: str) -> T:
        return self._get(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)
