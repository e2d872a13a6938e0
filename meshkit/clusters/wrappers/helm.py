"""Define the base class for wrappers of Helm clients."""

# ruff: noqa: D102 - the protocol documents the methods

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.clusters.backends.base.helm import Helm, HelmRelease, InstalledChart
from meshkit.clusters.backends.base.kube import Manifest


class HelmWrapper:
    """A ``Helm`` that passes each call on. It doesn't inherit from the protocol, so mypy reports a missing method."""

    def __init__(self, inner: Helm) -> None:
        self._inner = inner

    def _before_write(self) -> None:
        """Raise MeshkitError to prevent a write. Each method that the protocol doesn't mark with ``reads`` calls it."""

    @property
    def uses_secrets(self) -> bool:
        return self._inner.uses_secrets

    def release(self, name: str, namespace: str) -> HelmRelease | None:
        return self._inner.release(name, namespace)

    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        return self._inner.chart(name, namespace)

    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        return self._inner.values(name, namespace)

    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        return self._inner.pull(repository, chart, version, folder)

    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> Sequence[Manifest]:
        return self._inner.template(name, namespace, chart, values)

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        self._before_write()
        self._inner.repair(name, namespace, confirm=confirm)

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
        self._before_write()
        self._inner.install(
            name, namespace, chart, values, description, timeout_s=timeout_s, stop=stop, confirm=confirm
        )

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        self._before_write()
        self._inner.uninstall(name, namespace, hooks=hooks)
