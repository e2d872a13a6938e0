"""Pack a program into a zip archive that Python 3.11 or later can run, so that it needs no image of its own.

A ``Program`` lists modules of meshkit, and libraries. The libraries come from meshkit's own copy, so they don't depend
on the installed versions. ``build-system.requires`` in pyproject.toml pins them, and scripts/build_hook.py writes
the copy. A pod that meshkit creates mounts the archive from a ConfigMap. Any other container gets it through exec.

One version of meshkit packs the same files on every machine, but zlib may compress them differently. So names and pod
templates contain the digest of the files, and a stored archive with the same files stays.
"""

from __future__ import annotations

import base64
import hashlib
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path, PurePosixPath
from zipfile import BadZipFile

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Execution, Kube, Manifest
from meshkit.clusters.programs import zip_archives

LIBRARIES_PATH = Path(__file__).with_name("libraries.zip")
INSTALL_HINT = "install meshkit again. In a checkout with a .venv, run: scripts/setup --python"

HTTP2_LIBRARIES = ("h2/*", "hpack/*", "hyperframe/*")
"""The patterns for h2 and the libraries that it imports."""


def read_library_files() -> dict[str, bytes]:
    """Return the modules of all libraries by name. Raise MeshkitError if the copy is missing or damaged."""
    try:
        return zip_archives.read(LIBRARIES_PATH.read_bytes())
    except OSError as error:
        raise MeshkitError(
            f"can't read the libraries for pods in {LIBRARIES_PATH}: {error.strerror}", INSTALL_HINT
        ) from error
    except BadZipFile as error:
        raise MeshkitError(f"the libraries for pods in {LIBRARIES_PATH} are damaged: {error}", INSTALL_HINT) from error


PACKAGE = Path(__file__).parents[2]

RUNTIME = "meshkit/base/pod/*.py"
"""The pattern for the runtime that programs share."""

LOG = "meshkit/base/pod/log.py"
ENTRY = """\
from meshkit.base.pod.log import log_uncaught_bugs
log_uncaught_bugs()
from {module} import main
raise SystemExit(main())
"""
"""Each archive's ``__main__.py``. Each archive also gets the file ``LOG``, so that no bug logs a value."""

KEEP_OPEN = """\
import os, sys
if os.path.isdir("/proc/self/fd"):
    sys.path[0] = f"/proc/self/fd/{os.open(sys.path[0], os.O_RDONLY)}"
"""
"""Python opens an archive again for each import, and reads at the old offsets even if the kubelet has replaced it."""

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
    is_updated_in_place: bool = False
    """Whether the ConfigMap has a fixed name. A process then keeps the archive with which it has started."""
    is_nested: bool = False
    """Whether to compress the files together. Only a mounted program can do that."""
    omits_docstrings: bool = False
    """Whether to empty the docstrings, so that a large program fits into the annotation of ``kubectl apply``."""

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

    @property
    def path(self) -> str:
        """Return the path of the mounted archive."""
        return f"/{self.name}/{self.name}.zip"

    @cached_property
    def binary_data(self) -> dict[str, str]:
        """Return the field ``binaryData`` of the ConfigMap from which pods mount the program."""
        return {f"{self.name}.zip": base64.b64encode(self.archive).decode()}

    def keep_stored_archive(self, wanted: Manifest, found: Manifest | None) -> Manifest:
        """Return the object to write. If ``found`` is a ConfigMap with this program's files, keep its bytes."""
        key = f"{self.name}.zip"
        stored = ((found or {}).get("binaryData") or {}).get(key)
        if not stored or wanted.get("binaryData", {}).get(key) in (None, stored):
            return wanted
        try:
            files = zip_archives.read(base64.b64decode(stored))
        except BadZipFile:
            return wanted
        return wanted | {"binaryData": {key: stored}} if files == self._contents else wanted

    def create_volume(self, config_map: str) -> Manifest:
        """Return a pod's volume for the ConfigMap with the program."""
        return {"name": self.name, "configMap": {"name": config_map}}

    def create_mount(self) -> Manifest:
        """Return a container's mount of that volume."""
        return {"name": self.name, "mountPath": f"/{self.name}", "readOnly": True}

    def create_command(self, *arguments: str) -> list[str]:
        """Return the command that runs the mounted program."""
        return ["python3", self.path, *arguments]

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
        return zip_archives.write_nested(self._contents) if self.is_nested else zip_archives.write(self._contents)

    @cached_property
    def _digest(self) -> str:
        digest = hashlib.sha256()
        for name, content in sorted(self._contents.items()):
            digest.update(f"{name}\0{len(content)}\0".encode() + content)
        return digest.hexdigest()

    @cached_property
    def _contents(self) -> dict[str, bytes]:
        """Return the archive's files by name."""
        matched = (*_read_modules((LOG, *self.files)), *_read_libraries(self.libraries))
        found = {name: content for name, content in matched if not self._is_excluded(name)}
        if self.omits_docstrings:
            found = {name: remove_docstrings(content) for name, content in found.items()}
        for package in {parent for name in found for parent in PurePosixPath(name).parents[:-1]}:
            found.setdefault(f"{package}/__init__.py", b"")
        start = KEEP_OPEN if self.is_updated_in_place else ""
        found["__main__.py"] = (start + ENTRY.format(module=self.module)).encode()
        return found

    def _is_excluded(self, name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in self.excluded)


TRIPLE_QUOTED = re.compile(rb'(?P<indent>^ *)?""".*?"""', re.MULTILINE | re.DOTALL)


def remove_docstrings(source: bytes) -> bytes:
    """Empty the triple-quoted strings that start a line. Keep the line numbers, which the logs of bugs contain.

    The module ``ast`` would delay each command that compares a program's digest.
    """

    def replace(found: re.Match[bytes]) -> bytes:
        return found[0] if found["indent"] is None else found["indent"] + b'""' + b"\n" * found[0].count(b"\n")

    return TRIPLE_QUOTED.sub(replace, source)


def _read_modules(patterns: Sequence[str]) -> Iterator[tuple[str, bytes]]:
    for pattern in patterns:
        # Editors and macOS leave hidden files next to modules.
        paths = [path for path in PACKAGE.glob(pattern.removeprefix("meshkit/")) if not path.name.startswith(".")]
        if not paths:
            raise MeshkitError(f"meshkit's installation has no file {pattern}", INSTALL_HINT)
        for path in paths:
            content = path.read_bytes().replace(b"\r\n", b"\n")  # git may convert a checkout's line endings
            yield f"meshkit/{path.relative_to(PACKAGE).as_posix()}", content


def _read_libraries(patterns: Sequence[str]) -> Iterator[tuple[str, bytes]]:
    available = read_library_files() if patterns else {}
    for pattern in patterns:
        files = [(name, content) for name, content in available.items() if fnmatchcase(name, pattern)]
        if not files:
            raise MeshkitError(f"meshkit's libraries for pods have no file {pattern}", INSTALL_HINT)
        yield from files
