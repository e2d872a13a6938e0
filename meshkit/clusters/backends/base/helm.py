"""Define the protocol for installing meshkit's own charts with Helm."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from meshkit.clusters.backends.base.access import reads
from meshkit.clusters.backends.base.kube import Manifest


@dataclass(frozen=True)
class HelmRelease:
    """The current revision of a Helm release, with Helm's status and description."""

    status: str
    revision: int
    description: str


@dataclass(frozen=True)
class InstalledChart:
    """The chart of a Helm release."""

    name: str
    version: str
    app_version: str


class Helm(Protocol):
    """A Helm client for one cluster."""

    @property
    def uses_secrets(self) -> bool:
        """Return whether Helm stores releases in Secrets, so that a release without Secrets doesn't exist."""

    @reads
    def release(self, name: str, namespace: str) -> HelmRelease | None:
        """Return a release's current revision, or None if the release does not exist."""

    @reads
    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        """Return the chart of a release's current revision, or None if the release does not exist."""

    @reads
    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        """Return a release's values without the chart's defaults. The values may contain secrets."""

    @reads
    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        """Download a chart from a repository (``https://`` or ``oci://``) to a directory. Return the archive's path."""

    @reads
    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> Sequence[Manifest]:
        """Render a chart, including its hooks, without contacting the cluster.

        Raise MeshkitError with the chart's message if the values are invalid.
        """

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        """Recover a release that an interrupted meshkit command left in a pending state.

        Call ``confirm`` immediately before the first change.

        Raise MeshkitError if another program is changing the release or was interrupted.
        """

    def install(  # noqa: PLR0913 - mirrors helm's options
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
        """Install or upgrade a release. Wait for the chart's hooks up to ``timeout_s``, but not for its pods.

        Repair a pending release first. Setting ``stop`` ends helm, which then marks the release as failed. ``confirm``
        is called immediately before the release changes, and can raise an error to prevent that.
        """

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        """Uninstall a release if it exists, with or without running its hooks."""
