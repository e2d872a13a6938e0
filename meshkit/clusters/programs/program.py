"""Pack a program into a zip archive that Python 3.11 or later can run, so that it needs no image of its own.

The archive is the same on every machine. meshkit's modules lose their comments, docstrings and blank lines, so that
editing these restarts no pod. scripts/source-line finds the source of a line number from a pod's log.
"""

from __future__ import annotations

import base64
import hashlib
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path, PurePosixPath

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.base.kube import Execution, Kube, Manifest
from meshkit.clusters.programs import archive, libraries, source
from meshkit.clusters.programs.archive import File

MAX_BYTES = 1 << 20
"""Maximum size of a ConfigMap in bytes (MaxSecretSize in validation.go of Kubernetes' core API)."""

PACKAGE = Path(__file__).parents[2]

INSIDE = "meshkit/base/pod/*.py"
"""The pattern for the library that programs share."""

LOG = "meshkit/base/pod/log.py"
ENTRY = """\
from meshkit.base.pod.log import log_uncaught_bugs
log_uncaught_bugs()
from {module} import main
raise SystemExit(main())
"""
"""Each archive's ``__main__.py``. Each archive also gets the file ``LOG``, so that no bug logs a value."""

LOADER = """\
import os, sys, zipimport
archive = os.memfd_create("meshkit")
left = int(sys.argv.pop())
while left:
    part = os.read(0, left) or sys.exit(1)
    left -= os.write(archive, part)
sys.path.insert(0, f"/proc/self/fd/{archive}")
exec(zipimport.zipimporter(sys.path[0]).get_code("__main__"))
"""
"""Python code that reads an archive from stdin into memory and runs it. The last argument is the archive's size."""

_PACKING = threading.Lock()
"""From Python 3.12, ``cached_property`` has no lock, so the thread of each cluster would pack the program again."""


@dataclass(frozen=True)
class Program:
    """A program for pods. ``module`` has a function ``main``, which may return an exit code.

    ``files`` are glob patterns for meshkit's modules. ``libraries`` and ``excluded`` are fnmatch patterns, whose ``*``
    also matches slashes. A package whose ``__init__.py`` matches no pattern gets an empty one.
    """

    name: str
    module: str
    files: tuple[str, ...]
    libraries: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    is_compressed: bool = True
    """Whether to compress meshkit's modules, which takes about a second for each megabyte."""

    @property
    def archive(self) -> bytes:
        """Return the zip archive. Raise MeshkitError if meshkit's installation lacks a file."""
        with _PACKING:
            return self._archive

    @property
    def digest(self) -> str:
        """Return the hexadecimal SHA-256 of the archive's files, without compressing them."""
        with _PACKING:
            return self._digest

    @cached_property
    def binary_data(self) -> dict[str, str]:
        """Return the field ``binaryData`` of the ConfigMap from which pods mount the program."""
        return {f"{self.name}.zip": base64.b64encode(self.archive).decode()}

    def create_volume(self, config_map: str) -> Manifest:
        """Return a pod's volume for the ConfigMap with the program."""
        return {"name": self.name, "configMap": {"name": config_map}}

    def create_mount(self) -> Manifest:
        """Return a container's mount of that volume."""
        return {"name": self.name, "mountPath": f"/{self.name}", "readOnly": True}

    def create_command(self, *arguments: str) -> list[str]:
        """Return the command that runs the mounted program."""
        return ["python3", f"/{self.name}/{self.name}.zip", *arguments]

    def create_loader_command(self, *arguments: str) -> list[str]:
        """Return the command that reads the archive from stdin. The program gets the rest of stdin."""
        return ["python3", "-IS", "-c", LOADER, *arguments, str(len(self.archive))]

    @contextmanager
    def execute(self, kube: Kube, *arguments: str, pod: str, namespace: str, container: str) -> Iterator[Execution]:
        """Run the program in a running container that has Python, without writing to the container's disk."""
        with kube.exec(pod, namespace, container, self.create_loader_command(*arguments)) as execution:
            execution.send(self.archive)
            yield execution

    @cached_property
    def _archive(self) -> bytes:
        return archive.write(file.compress() if self.is_compressed else file for file in self._contents)

    @cached_property
    def _digest(self) -> str:
        digest = hashlib.sha256()
        for file in self._contents:
            digest.update(f"{file.name}\0{len(file.content)}\0".encode() + file.content)
        return digest.hexdigest()

    @cached_property
    def _contents(self) -> list[File]:
        """Return the archive's files, sorted by name."""
        entry = File("__main__.py", ENTRY.format(module=self.module).encode())
        matched = (entry, *_read_modules((LOG, *self.files)), *_read_libraries(self.libraries))
        found = {file.name: file for file in matched if not self._is_excluded(file.name)}
        packages = {parent for name in found for parent in PurePosixPath(name).parents[:-1]}
        for name in (f"{package}/__init__.py" for package in packages):
            found.setdefault(name, File(name, b""))
        return [found[name] for name in sorted(found)]

    def _is_excluded(self, name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in self.excluded)


def _read_modules(patterns: Sequence[str]) -> Iterator[File]:
    for pattern in patterns:
        # Editors and macOS leave hidden files next to modules.
        paths = [path for path in PACKAGE.glob(pattern.removeprefix("meshkit/")) if not path.name.startswith(".")]
        if not paths:
            raise MeshkitError(f"meshkit's installation has no file {pattern}", libraries.INSTALL_HINT)
        for path in paths:
            yield File(f"meshkit/{path.relative_to(PACKAGE).as_posix()}", source.strip(path.read_bytes()))


def _read_libraries(patterns: Sequence[str]) -> Iterator[File]:
    available = libraries.read_files() if patterns else []
    for pattern in patterns:
        files = [file for file in available if fnmatchcase(file.name, pattern)]
        if not files:
            raise MeshkitError(f"meshkit's libraries for pods have no file {pattern}", libraries.INSTALL_HINT)
        yield from files
