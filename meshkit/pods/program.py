"""Pack a program into a zip archive that Python 3.11 or later can run, so that it needs no image of its own."""

from __future__ import annotations

import base64
import hashlib
import io
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from importlib.util import find_spec
from pathlib import Path, PurePosixPath

from meshkit.backends.base.kube import Execution, Kube, Manifest
from meshkit.errors import MeshkitError

MAX_BYTES = 1 << 20
"""Maximum size of a ConfigMap in bytes (MaxSecretSize in validation.go of Kubernetes' core API)."""

EPOCH = (1980, 1, 1, 0, 0, 0)
"""The earliest time that a zip file can store."""

INSIDE = "meshkit/pods/inside/*.py"
"""The pattern for the library that programs share."""

LOG = "meshkit/pods/inside/log.py"
ENTRY = """\
from meshkit.pods.inside.log import log_uncaught_bugs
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


@dataclass(frozen=True)
class Program:
    """A program for pods. ``module`` has a function ``main``, which may return an exit code.

    ``files`` are patterns that start with the name of an installed package. A package whose ``__init__.py`` matches
    no pattern gets an empty one. Without compression, the archive's bytes don't depend on the version of zlib.
    """

    name: str
    module: str
    files: tuple[str, ...]
    excluded: tuple[str, ...] = ()
    is_compressed: bool = True

    @cached_property
    def archive(self) -> bytes:
        """Return the zip archive. Raise MeshkitError if a package is not installed."""
        method = zipfile.ZIP_DEFLATED if self.is_compressed else zipfile.ZIP_STORED
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as file:
            for name, content in self._read_files():
                entry = zipfile.ZipInfo(name, EPOCH)
                entry.create_system = 3  # Unix
                entry.external_attr = 0o100644 << 16
                file.writestr(entry, content, method)
        return buffer.getvalue()

    @cached_property
    def digest(self) -> str:
        """Return the hexadecimal SHA-256 of the archive's files, which doesn't depend on their compression."""
        digest = hashlib.sha256()
        for name, content in self._read_files():
            digest.update(f"{name}\0{len(content)}\0".encode() + content)
        return digest.hexdigest()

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

    def _read_files(self) -> list[tuple[str, bytes]]:
        """Return the names and contents of the archive's files, sorted by name."""
        found = {"__main__.py": ENTRY.format(module=self.module).encode()}
        for pattern in (LOG, *self.files):
            package, _, rest = pattern.partition("/")
            folder = _find_package(package)
            for path in folder.glob(rest):
                name = f"{package}/{path.relative_to(folder)}"
                if name not in self.excluded:
                    found[name] = path.read_bytes()
        empty = {f"{parent}/__init__.py": b"" for name in found for parent in PurePosixPath(name).parents[:-1]}
        return sorted((empty | found).items())


def _find_package(package: str) -> Path:
    """Return a package's directory without importing the package."""
    spec = find_spec(package)
    if spec is None or not spec.submodule_search_locations:
        raise MeshkitError(
            f"the Python package {package} is not installed",
            hint="install meshkit with its dependencies, from a checkout: pip install .",
        )
    return Path(spec.submodule_search_locations[0])
