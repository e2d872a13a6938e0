"""Read each object only once in a block whose parts examine the same objects, such as the checks of ``status``.

Outside such a block, each call sends its own request.
"""

from __future__ import annotations

import pickle
import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import NamedTuple, TypeVar

from meshkit.clusters.backends.base.clock import Clock
from meshkit.clusters.backends.base.kube import Manifest, Ref
from meshkit.clusters.wrappers.kube import KubeWrapper

MAX_AGE_S = 2.0
"""The time after a request's start in which its result is shared."""

T = TypeVar("T")


class _Read(NamedTuple):
    """A request. Its result is pickled, so that each caller gets a copy."""

    began_s: float
    result: Future[bytes]


class _Reads:
    """The requests of one block. Threads that ask at the same time share an error too, but later ones try again."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._reads: dict[Hashable, _Read] = {}

    def get(self, key: Hashable, send: Callable[[], T]) -> T:
        own = _Read(self._clock.monotonic(), Future())
        with self._lock:
            read = self._reads.get(key)
            if read is None or not _is_usable(read, own.began_s):
                read = self._reads[key] = own
        if read is not own:
            copy: T = pickle.loads(read.result.result())  # noqa: S301 - this process has written it
            return copy
        try:
            with unshared():  # a client can contain this wrapper twice
                found = send()
            own.result.set_result(pickle.dumps(found))
        except BaseException as error:
            own.result.set_exception(error)
            raise
        return found


_current: ContextVar[_Reads | None] = ContextVar("shared_reads", default=None)


def _is_usable(read: _Read, now_s: float) -> bool:
    has_failed = read.result.done() and read.result.exception() is not None
    return not has_failed and now_s - read.began_s < MAX_AGE_S


@contextmanager
def shared(clock: Clock) -> Iterator[None]:
    """Share the reads in a block that changes nothing, also between its threads. An inner block joins the outer one."""
    with _use(_current.get() or _Reads(clock)):
        yield


@contextmanager
def unshared() -> Iterator[None]:
    """Send each read in the block, because it waits for a change."""
    with _use(None):
        yield


@contextmanager
def _use(reads: _Reads | None) -> Iterator[None]:
    token = _current.set(reads)
    try:
        yield
    finally:
        _current.reset(token)


class SharingKube(KubeWrapper):
    """A Kubernetes client that shares reads within ``shared``."""

    def version(self) -> str:
        """Return the API server's version."""
        return self._read(super().version, "version")

    def api_groups(self) -> frozenset[str]:
        """Return the cluster's API groups."""
        return self._read(super().api_groups, "groups")

    def get(self, ref: Ref) -> Manifest | None:
        """Return an object, or None."""
        return self._read(partial(super().get, ref), ref)

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        """Return the matching objects."""
        send = partial(super().list, kind, namespace, selector=selector, fields=fields, only=only)
        return self._read(send, ("list", kind, namespace, selector, fields, tuple(only)))

    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        """Return the metadata of the matching objects."""
        send = partial(super().list_metadata, kind, namespace, selector=selector)
        return self._read(send, ("metadata", kind, namespace, selector))

    def _read(self, send: Callable[[], T], key: Hashable) -> T:
        reads = _current.get()
        return reads.get((self.context, key), send) if reads else send()
