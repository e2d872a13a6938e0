"""Wrap clients, so that each write needs a lease. ``require`` acquires the lease, or raises MeshkitError."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from meshkit.clusters.backends.base.consul import Consul
from meshkit.clusters.backends.base.helm import Helm
from meshkit.clusters.backends.base.kube import Kube
from meshkit.clusters.wrappers.consul import ConsulWrapper, T
from meshkit.clusters.wrappers.helm import HelmWrapper
from meshkit.clusters.wrappers.kube import KubeWrapper


class LeasedKube(KubeWrapper):
    """A Kubernetes client whose writes need a lease."""

    def __init__(self, inner: Kube, require: Callable[[], None]) -> None:
        super().__init__(inner)
        self._require = require

    def _before_write(self) -> None:
        self._require()


class LeasedHelm(HelmWrapper):
    """A Helm client whose writes need a lease.

    Helm reads a release before it changes it, and the machine may be suspended meanwhile. So ``confirm`` checks again.
    """

    def __init__(self, inner: Helm, require: Callable[[], None]) -> None:
        super().__init__(inner)
        self._require = require

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        """Recover a pending release while this run holds the lease."""
        super().repair(name, namespace, confirm=self._add_lease(confirm))

    def install(  # noqa: PLR0913 - as in the protocol
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = 60.0,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:
        """Install or upgrade a release while this run holds the lease."""
        confirm = self._add_lease(confirm)
        super().install(name, namespace, chart, values, description, timeout_s=timeout_s, stop=stop, confirm=confirm)

    def _before_write(self) -> None:
        self._require()

    def _add_lease(self, confirm: Callable[[], None]) -> Callable[[], None]:
        def confirm_with_lease() -> None:
            confirm()
            self._require()

        return confirm_with_lease


class LeasedConsul(ConsulWrapper):
    """A Consul client whose writes need a lease."""

    def __init__(self, inner: Consul, require: Callable[[], None]) -> None:
        self._inner = inner
        self._require = require

    def _read(self, request: Callable[[Consul], T]) -> T:
        return request(self._inner)

    def _write(self, request: Callable[[Consul], T]) -> T:
        self._require()
        return request(self._inner)
