"""Pack or download a release's chart once, so that all clusters get the same files.

The ``ChartArchive`` has a digest of the files, which decides whether a cluster is up to date. It also has what a
preview must know without rendering: the CRDs in crds/, and whether templates may read from the cluster.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import shutil
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Deployer, Manifest
from meshkit.clusters.protected_objects import CRD
from meshkit.deploy import release_values, rendered_objects
from meshkit.deploy.app_yaml import Release
from meshkit.deploy.chart_files import UnusableError, read_description

HINT = "pass a chart's directory or .tgz file, REPOSITORY/CHART, an oci:// URL, or a name with --repo URL"


@dataclass(frozen=True)
class ChartArchive:
    """A chart. ``digest`` depends only on the names and contents of its files."""

    path: Path
    name: str
    version: str
    app_version: str
    digest: str
    contents: ChartContents


def fetch(deployer: Deployer, release: Release, folder: Path, scratch: Path) -> ChartArchive:
    """Store a chart below ``scratch``. Paths start at ``folder``."""
    place = Path(tempfile.mkdtemp(dir=scratch))
    try:
        path, described = read_description(str(_obtain(deployer, release, folder, place)), Path())
    except UnusableError as error:
        raise UsageError(str(error), HINT) from None
    if not described:
        raise UsageError(f"{release.chart} is not a chart", HINT)
    files = _read_files(path)
    return ChartArchive(
        path,
        name=described["name"],
        version=str(described.get("version")),
        app_version=str(described.get("appVersion") or ""),
        digest=_compute_digest(files),
        contents=read_contents(files),
    )


def _obtain(deployer: Deployer, release: Release, folder: Path, place: Path) -> Path:
    chart = release.chart
    repository = release.repo
    is_name = re.fullmatch(r"\w[-\w.]*/[-\w]+", chart) and not os.path.lexists(folder / chart.partition("/")[0])
    if repository or "://" in chart or is_name:
        if repository.startswith("oci://"):
            chart = f"{repository.rstrip('/')}/{chart}"
            repository = ""
        try:
            return deployer.pull(chart, repository, release.version, place)
        except MeshkitError as error:
            # The text of an UnreachableError is about the API server, which helm pull doesn't use.
            kind, detail = (
                (UnreachableError, error.detail) if isinstance(error, UnreachableError) else (UsageError, error.text)
            )
            hint = (
                "check the chart's name and version. For a private chart, "
                "log in with helm repo add or helm registry login"
            )
            raise kind(f"can't download chart {chart} {release.version}".strip(), hint, detail) from None
    path, described = read_description(chart, folder)
    if not described:
        raise UsageError(f"found no chart at {folder / chart}", HINT)
    if release.version not in ("", str(described.get("version"))):
        raise UsageError(
            f"{chart} contains version {described.get('version')}", "remove the version, which is for downloads"
        )
    try:
        return Path(shutil.copy(path, place)) if path.is_file() else deployer.package(path, place)
    except MeshkitError as error:
        action = (
            "download its dependencies: helm dependency build"
            if "missing in charts/" in error.text
            else "check it: helm lint"
        )
        raise UsageError(
            f"can't read chart {chart}: {error.text}", f"{action} {shlex.quote(str(path))}", error.detail
        ) from None


def _read_files(path: Path) -> dict[str, bytes]:
    files = {}
    with tarfile.open(path) as archive:
        for member in archive:
            if member.isfile() and (content := archive.extractfile(member)):
                files[member.name] = content.read()
    return files


def _compute_digest(files: Mapping[str, bytes]) -> str:
    digests = {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}
    return hashlib.sha256(json.dumps(digests, sort_keys=True).encode()).hexdigest()


APIS = "APIVersions"
LOOKUP = "lookup"
REVISION = "Revision"
_INPUT = re.compile(rf"\b(?:{APIS}|{LOOKUP}|{REVISION})\b")
_CHART = r"(?:\./)?[^/]+/(?:charts/[^/]+/)*"


@dataclass(frozen=True)
class ChartContents:
    """The objects in crds/ of a chart and its subcharts. ``inputs`` has APIS, LOOKUP and REVISION, if they occur."""

    crds: Sequence[Manifest] = field(default=(), repr=False)
    inputs: frozenset[str] = frozenset()

    def can_read(self, values: Mapping[str, Any], *inputs: str) -> bool:
        """Return whether the rendering may depend on one of these inputs. Values can contain templates too."""
        texts = (text for _, text in release_values.list_texts(values) if "{{" in text)
        return not self.inputs.union(*map(_INPUT.findall, texts)).isdisjoint(inputs)


def read_contents(files: Mapping[str, bytes]) -> ChartContents:
    """Return the contents of the files in a chart's archive."""
    crds: list[Manifest] = []
    inputs: set[str] = set()
    for name, content in files.items():
        if re.fullmatch(_CHART + r"crds/.*\.(yaml|yml|json)", name, re.IGNORECASE):
            with suppress(UsageError):  # Helm reads these files only for an install
                crds += rendered_objects.parse(content)
        elif re.fullmatch(_CHART + r"charts/[^/]+\.tgz", name):
            inputs |= {APIS, LOOKUP, REVISION}
        elif b"{{" in content and not name.endswith(".md"):
            inputs.update(_INPUT.findall(content.decode(errors="replace")))
    return ChartContents(crds, frozenset(inputs))


def list_kinds(manifest: Manifest) -> list[tuple[str, str]]:
    """Return the API versions with the kind that a CRD adds, or nothing for another object."""
    versions = get_value(manifest, "spec.versions") if manifest["kind"] == CRD else None
    group = get_value(manifest, "spec.group")
    kind = str(get_value(manifest, "spec.names.kind"))
    if not isinstance(versions, list):
        return []
    return [(f"{group}/{each.get('name')}", kind) for each in versions if get_value(each, "served")]
