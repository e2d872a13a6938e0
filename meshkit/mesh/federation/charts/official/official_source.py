"""Find, download and identify the official chart.

Each version is downloaded only once, so that later runs don't need the repository.
"""

from __future__ import annotations

import hashlib
import shlex
import threading
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Helm
from meshkit.deploy import chart_files
from meshkit.deploy.helm_releases import compute_digest
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.consul_names import CONSUL_CHART
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.charts.chart_description import read_chart
from meshkit.mesh.federation.charts.official import chart_versions
from meshkit.mesh.federation.context import Context

CACHE = ".charts"
"""The directory for downloaded charts. No federation can have this name, because of the dot."""

_DOWNLOADING = threading.Lock()


def get_path(federation: Federation) -> Path:
    """Return the path of the chart. A chart from a repository exists only after ``fetch``."""
    if federation.chart_path:
        return Path(federation.chart_path)
    repository = hashlib.sha256(_get_repository(federation).encode()).hexdigest()[:12]
    return state_directory.root() / CACHE / repository / f"{CONSUL_CHART}-{federation.chart_version}.tgz"


def find_download(federation: Federation) -> tuple[str, str] | None:
    """Return the chart's repository and version, or None if the user has given a path."""
    if federation.chart_path:
        return None
    return _get_repository(federation), federation.chart_version or chart_versions.DEFAULT


def download(context: Context, datacenter: Datacenter) -> None:
    """Fetch a datacenter's chart, which can differ from the federation's during an upgrade."""
    fetch(context.federation.with_chart_of(datacenter), context.helm(datacenter.name))


def fetch(federation: Federation, helm: Helm) -> Path:
    """Return the path of the Consul chart, and download the chart if it is missing.

    Raise MeshkitError if the download fails, or if the chart has the wrong kind, version or digest.
    """
    path = get_path(federation)
    version = federation.chart_version
    with _DOWNLOADING:
        if not federation.chart_path and not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            try:
                downloaded = helm.pull(_get_repository(federation), CONSUL_CHART, version, path.parent)
            except MeshkitError as error:
                error.hint = error.hint or f"use a version that meshkit supports: {chart_versions.format_versions()}"
                raise
            downloaded.replace(path)
        _check_chart(path, federation)
        if not federation.chart_path:
            _check_digest(path)
    return path


def read_consul_version(federation: Federation, helm: Helm) -> str:
    """Return the Consul version that the chart installs, or an empty string. Raise the same errors as ``fetch``."""
    return read_chart(str(fetch(federation, helm)), Path()).consul


def _check_chart(path: Path, federation: Federation) -> None:
    """Raise MeshkitError if the path does not contain the expected chart, for example after a partial download."""
    hint = f"delete the file, so that the next run downloads the chart again: rm {shlex.quote(str(path))}"
    if federation.chart_path:
        hint = "pass the chart's current path: --chart PATH"
    try:
        found = read_chart(str(path), Path())
    except chart_files.UnusableError as error:
        raise MeshkitError(f"{path} is not a Consul chart", hint=hint, detail=str(error)) from error
    if found.kind != federation.chart or found.version != federation.chart_version:
        wanted = f"{federation.chart} chart {federation.chart_version}".rstrip()
        raise MeshkitError(f"{path} contains the {found.kind} chart {found.version} instead of the {wanted}", hint=hint)


def _check_digest(path: Path) -> None:
    """Record the SHA-256 digest of a downloaded chart, or compare the chart with the recorded digest."""
    record = path.with_name(f"{path.name}.sha256")
    digest = compute_digest(path).hex()
    if not record.exists():
        record.write_text(f"{digest}  {path.name}\n", encoding="ascii")
    elif _read_digest(record) != digest.encode():
        raise MeshkitError(
            f"{path} differs from the chart that meshkit downloaded first",
            hint="find out whether this file or the chart in the repository was changed. To accept the repository's "
            f"current chart, run: rm {shlex.join(map(str, (path, record)))}",
        )


def _read_digest(record: Path) -> bytes:
    with record.open("rb") as file:
        return file.read(2 * hashlib.sha256().digest_size)


def _get_repository(federation: Federation) -> str:
    return federation.chart_repo or versions.CHART_REPOSITORY
