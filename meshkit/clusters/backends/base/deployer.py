"""Define the protocol for installing the users' own charts."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Protocol


class ReleaseName(NamedTuple):
    """A Helm release in the cluster of a kubeconfig context."""

    context: str
    namespace: str
    name: str


class Integer(int):
    """A number from ``--set``. Templates see it as an int64, and the numbers from files as floats."""


@dataclass(frozen=True)
class Installation:
    """The next revision of a release.

    ``post_renderer`` is a program with its arguments. With ``waits``, Helm waits for the pods before its last hooks.
    ``adds_crds`` is whether the cluster lacks objects from crds/, which Helm creates in an install.
    """

    chart: Path
    values: Mapping[str, Any] = field(repr=False)
    revision: int = 1
    description: str = ""
    post_renderer: Sequence[str] = ()
    waits: bool = False
    is_upgrade: bool = False
    adds_crds: bool = False


class Deployer(Protocol):
    """A Helm client. Changes wait for hooks but not for pods, and end when ``stop`` is set or meshkit is killed."""

    def package(self, chart: Path, folder: Path) -> Path:
        """Pack a chart's directory into an empty folder, and return the archive."""

    def pull(self, chart: str, repository: str, version: str, folder: Path) -> Path:
        """Download a chart into an empty folder, with the user's repositories and logins. Return the archive."""

    def render(
        self,
        release: ReleaseName,
        wanted: Installation,
        *,
        offline: str | None = None,
        assumed: Sequence[str] | None = None,
    ) -> bytes:
        """Return the objects and hooks of Helm's dry run as YAML, without the post-renderer and the tests.

        ``offline`` is a Kubernetes version or empty. With it, don't contact the cluster. ``assumed`` adds API versions
        to those of the cluster. With either, add the chart's CRDs, and check neither kinds nor owners.
        """

    def upgrade(self, release: ReleaseName, wanted: Installation, stop: threading.Event) -> None:
        """Install or upgrade a release. Fail if its current revision is pending."""

    def roll_back(self, release: ReleaseName, revision: int, stop: threading.Event) -> None:
        """Install a copy of an earlier revision."""

    def test(self, release: ReleaseName, stop: threading.Event) -> None:
        """Run the chart's tests."""

    def uninstall(self, release: ReleaseName, stop: threading.Event) -> None:
        """Uninstall a release if it exists."""
