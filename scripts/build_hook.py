"""Add the libraries for programs in pods to meshkit's package. Hatchling runs this file for each wheel."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Any

from hatchling.builders.config import BuilderConfig
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).parents[1]
sys.path.insert(0, str(ROOT))

from meshkit.clusters.programs import zip_archives  # noqa: E402  # meshkit isn't installed yet

TARGET = "meshkit/clusters/programs/libraries.zip"
HINT = "let pip install the build requirements, without --no-build-isolation"


class LibrariesHook(BuildHookInterface[BuilderConfig]):
    """Copies the build requirements that have an exact version, and their licenses."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Write the copy. Only an editable installation changes the checkout."""
        libraries = [find_library(each) for each in self.metadata.build.requires if "==" in each]
        content = zip_archives.write(dict(module for library in libraries for module in read_modules(library)))
        for library in libraries:
            build_data["extra_metadata"][str(find_license(library))] = f"licenses/{library.name}/LICENSE"
        self._folder = tempfile.TemporaryDirectory()
        if version == "editable":
            partial = ROOT / f"{TARGET}.partial"
            partial.write_bytes(content)
            partial.replace(ROOT / TARGET)  # the old file may belong to root
        else:
            path = Path(self._folder.name, "libraries.zip")
            path.write_bytes(content)
            build_data["force_include"][str(path)] = TARGET

    def finalize(self, *_: object) -> None:
        """Delete the temporary files."""
        self._folder.cleanup()


def find_library(requirement: str) -> metadata.Distribution:
    """Return the installed distribution for ``NAME==VERSION``. Exit if the build would get another version."""
    name, _, version = requirement.partition("==")
    try:
        library = metadata.distribution(name)
    except metadata.PackageNotFoundError:
        sys.exit(f"error: the build needs {requirement}, which is not installed\nhint: {HINT}")
    if library.version != version:
        sys.exit(f"error: the build needs {requirement}, but found version {library.version}\nhint: {HINT}")
    return library


def read_modules(library: metadata.Distribution) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the content of each module of a library."""
    for path in library.files or ():
        if path.suffix == ".py":
            yield path.as_posix(), path.read_binary()


def find_license(library: metadata.Distribution) -> Path:
    """Return the path of a library's license. Exit if the installation has none."""
    for path in library.files or ():
        if path.stem == "LICENSE":
            return Path(path.locate())
    sys.exit(f"error: the installation of {library.name} has no license file\nhint: {HINT}")
