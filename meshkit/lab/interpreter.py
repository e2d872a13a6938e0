"""List the files of this machine's Python installation, to create a container image with Python.

The image replaces the official Python image, which the lab can't pull.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

PREFIX = "/usr/local"
"""Folder in which Python is installed in the container image, as in the official image."""

EXCLUDED = frozenset(
    {
        "config",
        "dist-packages",
        "distutils",
        "ensurepip",
        "idlelib",
        "lib2to3",
        "pydoc_data",
        "site-packages",
        "sitecustomize.py",
        "test",
        "tests",
        "tkinter",
        "turtle.py",
        "turtledemo",
    }
)
"""Files and folders of the standard library that the image doesn't need, such as tests and GUI modules."""

COMPILED_VARIABLE = "MESHKIT_LAB_COMPILED_PYTHON"
"""With ``0``, the image has no compiled modules, like the official one. Programs then need more CPU time to start."""


def files() -> dict[str, Path]:
    """Map paths in the image to files on this machine, for the Python binary and the standard library."""
    if os.environ.get(COMPILED_VARIABLE) == "0":
        return {inside: source for inside, source in _find_files().items() if source.suffix != ".pyc"}
    return _find_files()


@cache
def _find_files() -> dict[str, Path]:
    library = Path(os.__file__).parent
    found = {f"{PREFIX}/bin/python3": Path(sys.executable).resolve()}
    for source in sorted(_library_files(library)):
        found[f"{PREFIX}/lib/{library.name}/{source.relative_to(library)}"] = source
    return found


def get_image_path(library: Path) -> str:
    """Return the path in the image for a shared library that ldd lists.

    Relocatable Pythons, as from conda-forge, find their libraries relative to their own files, which move to PREFIX.
    """
    path = Path(os.path.normpath(library))
    if ".." in library.parts and path.is_relative_to(sys.base_prefix):
        return f"{PREFIX}/{path.relative_to(sys.base_prefix)}"
    return str(library)


def libgcc(libraries: Iterable[Path]) -> dict[str, Path]:
    """Return the path of libgcc_s if ``libraries`` contains the C library, which loads libgcc_s at run time."""
    paths = (library.with_name("libgcc_s.so.1") for library in libraries if library.name == "libc.so.6")
    return {str(path): path for path in paths if path.exists()}


def _library_files(folder: Path) -> Iterator[Path]:
    """Yield the source and compiled files of all modules in a folder. Skip modules that the image doesn't need."""
    compiled = f".{sys.implementation.cache_tag}.pyc"
    for path in folder.iterdir():
        if path.name in EXCLUDED or path.name.startswith(("config-", "_test", "_ctypes_test", "_tkinter", "_xx")):
            continue
        if path.is_dir():
            yield from _library_files(path)
        elif path.suffix in {".py", ".so"} or path.name.endswith(compiled):
            yield path
