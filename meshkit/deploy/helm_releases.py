"""Compare a Helm release with its desired state, and install or upgrade it."""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, NotFoundError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import format_helm, get_release_description
from meshkit.base.model.changes import Change, Deletion
from meshkit.clusters import deletion_plans
from meshkit.clusters.backends.client_protocols import HelmRelease
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession

MARK = "meshkit "
"""The start of a Helm release's description if meshkit installed the release."""


@dataclass(frozen=True)
class ReleaseSpec:
    """The desired state of a Helm release."""

    name: str
    chart: Path
    values: Mapping[str, Any]

    @property
    def mark(self) -> str:
        """Return the release's description, which contains a digest of the chart and the values."""
        text = json.dumps(self.values, sort_keys=True).encode()
        digest = _compute_packaged_digest(self.chart) if is_packaged(self.chart) else compute_digest(self.chart)
        return f"{MARK}{hashlib.sha256(digest + text).hexdigest()[:16]}"


def get_charts_directory() -> Path:
    """Return the directory with meshkit's charts, in the installed package or in the source tree."""
    package = Path(__file__).parents[1]
    installed = package / "_charts"
    return installed if installed.exists() else package.parent / "charts"


def is_packaged(chart: Path) -> bool:
    """Return whether a chart is one of meshkit's own."""
    return chart.parent == get_charts_directory()


@cache
def _compute_packaged_digest(chart: Path) -> bytes:
    """Return the digest of one of meshkit's own charts, which don't change while meshkit runs."""
    return compute_digest(chart)


def is_installed_by_meshkit(release: HelmRelease) -> bool:
    """Return whether meshkit installed a release. Return False for failed and interrupted installs."""
    return release.description.startswith(MARK)


def _read_release(session: AnySession, cluster: Cluster, name: str) -> HelmRelease | None:
    """Return a release's current revision from the labels of its Secret, or from helm if the labels are missing."""
    selector = f"owner=helm,name={name}"
    revisions = session.kube[cluster.name].list_metadata("Secret", cluster.namespace, selector=selector)
    last = max(revisions, key=lambda metadata: int(metadata["labels"]["version"]), default=None)
    if last and (description := get_release_description(last)) is not None:
        return HelmRelease(last["labels"]["status"], int(last["labels"]["version"]), description)
    helm = session.helm(cluster.name)
    return helm.release(name, cluster.namespace) if revisions or not helm.uses_secrets else None


def find_change(
    session: AnySession, cluster: Cluster, wanted: ReleaseSpec, explain: Callable[[], str] = str
) -> Change | None:
    """Return the change that brings a release to the desired state, or None. ``explain`` can name changed values."""
    found = _read_release(session, cluster, wanted.name)
    what = f"Helm release {wanted.name}"
    if found is None:
        return Change("create", what, cluster.name)
    if found.status != "deployed":
        return Change("update", what, cluster.name, f"the release has the status {found.status}")
    if found.description != wanted.mark:
        return Change("update", what, cluster.name, explain() or "the release's chart or values have changed")
    return None


def install(session: AnySession, task: str, cluster: Cluster, wanted: ReleaseSpec) -> None:
    """Install or upgrade a release if it is not up to date. Wait for its hooks, but not for its pods."""
    if change := find_change(session, cluster, wanted):
        if change.action == "update":
            require_own(session, cluster, wanted)
        session.observe(Progress(task, f"installing Helm release {wanted.name}", cluster.name))
        session.helm(cluster.name).install(wanted.name, cluster.namespace, wanted.chart, wanted.values, wanted.mark)


def require_own(session: AnySession, cluster: Cluster, wanted: ReleaseSpec) -> None:
    """Raise MeshkitError if one of meshkit's charts would replace a release of another chart, with all its objects."""
    if not is_packaged(wanted.chart):
        return
    if other := _find_other_chart(session, cluster, wanted.name, wanted.chart.name):
        show = f"{format_helm(cluster.context, cluster.namespace)} status {wanted.name}"
        raise MeshkitError(
            f"Helm release {wanted.name} in namespace {cluster.namespace} already exists with another chart, {other}",
            hint=f"choose another namespace, or uninstall the release if you don't need it. To inspect it, run: {show}",
            scope=cluster.name,
        )


def plan_uninstall(session: AnySession, cluster: Cluster, name: str, chart: str = "") -> list[Deletion]:
    """Return what ``uninstall`` deletes."""
    helm = session.helm(cluster.name)
    found = helm.chart(name, cluster.namespace)
    is_own = found.name == (chart or name) if found else helm.release(name, cluster.namespace) is not None
    if not is_own:
        return []
    return deletion_plans.find_for_uninstall(session, cluster.name, name, cluster.namespace)


def uninstall(session: AnySession, cluster: Cluster, name: str, chart: str = "", *, hooks: bool = True) -> None:
    """Uninstall a release of the chart with the name ``chart`` (default: the release's). Keep one of another chart."""
    if other := _find_other_chart(session, cluster, name, chart or name):
        session.observe(Note(f"keeping Helm release {name}, which has another chart, {other}", cluster.name))
    else:
        session.helm(cluster.name).uninstall(name, cluster.namespace, hooks=hooks)


def _find_other_chart(session: AnySession, cluster: Cluster, name: str, expected: str) -> str:
    """Return the name of a release's chart if it differs from the expected one, or an empty string."""
    found = session.helm(cluster.name).chart(name, cluster.namespace)
    return found.name if found and found.name != expected else ""


def compute_digest(chart: Path) -> bytes:
    """Return a digest of the names and contents of a chart's files. Raise NotFoundError if the chart does not exist."""
    if not chart.exists():
        hint = "download the chart with meshkit federate, or pass a downloaded chart: --chart PATH"
        raise NotFoundError(f"chart {chart} does not exist", hint=hint)
    if chart.is_file():
        return _hash_file(chart)
    digest = hashlib.sha256()
    for path in sorted(p for p in chart.rglob("*") if p.is_file() and p.name != ".DS_Store"):  # written by macOS
        digest.update(f"{path.relative_to(chart)}\0".encode())
        digest.update(_hash_file(path))
    return digest.digest()


def _hash_file(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").digest()
    except OSError as error:
        hint = f"check the file's permissions: ls -l {shlex.quote(str(path))}"
        raise MeshkitError(f"can't read {path}: {error.strerror}", hint=hint) from error
