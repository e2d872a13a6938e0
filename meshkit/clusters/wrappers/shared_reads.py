"""Read each object only once in a block whose parts examine the same objects, such as the checks of ``status``.

A question that many namespaces repeat becomes one list for the whole cluster. Outside such a block, each call
sends its own request.
"""

from __future__ import annotations

import pickle
import threading
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple, TypeVar

from meshkit.base.errors import ForbiddenError
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.wrappers.wrapper_bases import KubeWrapper

MAX_AGE_S = 2.0
"""The time after a request's start in which its result is shared."""

SINGLE_NAMESPACES = 3
"""The number of namespaces that get their own request. For a list of all, the API server examines each object."""

PROXY_KINDS = frozenset(
    {"Deployment", "NetworkPolicy", "Pod", "PodDisruptionBudget", "Role", "RoleBinding", "ServiceAccount"}
)
"""The kinds that checks and plans read in each namespace with proxies. Secrets and ConfigMaps can be large."""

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
        self._namespaces = defaultdict[Hashable, set[str]](set)

    def is_common(self, question: Hashable, namespace: str) -> bool:
        """Count a namespace's question, and return whether enough other namespaces have asked it first."""
        with self._lock:
            first = self._namespaces[question]
            if len(first) < SINGLE_NAMESPACES:
                first.add(namespace)
            return namespace not in first

    def get(self, key: Hashable, send: Callable[[], T]) -> T:
        own = _Read(self._clock.monotonic(), Future())
        with self._lock:
            read = self._reads.get(key)
            if read is None or not _is_usable(read, own.began_s):
                read = self._reads[key] = own
        if read is not own:
            copy: T = _unpickle(read.result.result())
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


def _unpickle(data: bytes) -> Any:
    return pickle.loads(data)  # noqa: S301 - this process has written it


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
        found = self._list_with_others(ref.kind, ref.namespace, fields=f"metadata.name={ref.name}")
        if found is None:
            return self._read(partial(super().get, ref), ref)
        # The items of a list lack these two fields.
        return {"apiVersion": KINDS[ref.kind][0], "kind": ref.kind, **found[0]} if found else None

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        """Return the matching objects."""
        if selector and not only:
            found = self._list_with_others(kind, namespace, selector=selector, fields=fields)
            if found is not None:
                return found
        send = partial(super().list, kind, namespace, selector=selector, fields=fields, only=only)
        return self._read(send, ("list", kind, namespace, selector, fields, tuple(only)))

    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        """Return the metadata of the matching objects."""
        send = partial(super().list_metadata, kind, namespace, selector=selector)
        return self._read(send, ("metadata", kind, namespace, selector))

    def _list_with_others(
        self, kind: str, namespace: str, *, selector: str = "", fields: str = ""
    ) -> Sequence[Manifest] | None:
        """Return a namespace's part of a list for the whole cluster, or None if it needs its own request."""
        reads = _current.get()
        question = ("everywhere", self.context, kind, selector, fields)
        if not (reads and namespace and kind in PROXY_KINDS and reads.is_common(question, namespace)):
            return None
        parts = reads.get(question, partial(self._list_by_namespace, kind, selector=selector, fields=fields))
        if parts is None:
            return None
        return _unpickle(parts[namespace]) if namespace in parts else []

    def _list_by_namespace(self, kind: str, *, selector: str, fields: str) -> dict[str, bytes] | None:
        """Return None without the right to all namespaces. Pickle each part, so that a caller copies only its own."""
        parts = defaultdict(list)
        try:
            for each in super().list(kind, selector=selector, fields=fields):
                parts[each["metadata"]["namespace"]].append(each)
        except ForbiddenError:
            return None
        return {namespace: pickle.dumps(part) for namespace, part in parts.items()}

    def _read(self, send: Callable[[], T], key: Hashable) -> T:
        reads = _current.get()
        return reads.get((self.context, key), send) if reads else send()
