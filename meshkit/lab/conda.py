"""Install the lab's tools from conda-forge, if micromamba is installed.

``tools/conda-forge.txt`` lists the packages with their checksums. Micromamba rejects files with a wrong checksum.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import time
from collections.abc import Collection
from hashlib import sha256
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Observer, Started, ignore
from meshkit.base.redaction import shorten
from meshkit.lab.topology import cache_folder

PACKAGES = Path(__file__).parent / "tools" / "conda-forge.txt"
MACHINE = "x86_64"
"""CPU architecture of the packages in ``tools/conda-forge.txt``."""

ENVIRONMENT = "environment"
TASK = "install tools from conda-forge"


def path(tool: str) -> Path:
    """Return the path at which a tool from conda-forge is installed."""
    return _folder() / tool


def install(tools: Collection[str], observe: Observer = ignore) -> list[str]:
    """Install tools from the packages. Return a list with an error message, or an empty list after success.

    Do nothing if micromamba is missing, if the packages are for another CPU architecture, or after an earlier
    installation. Skip tools that the packages don't contain.
    """
    command = shutil.which("micromamba")
    if not command or platform.machine() != MACHINE or _folder().exists():
        return []
    observe(Started(TASK, "lab"))
    begin = time.monotonic()
    partial = _folder().with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    try:
        _unpack(command, partial)
        found = [file for name in tools if (file := partial / ENVIRONMENT / "bin" / name).exists()]
        for file in found:
            file.rename(partial / file.name)
        shutil.rmtree(partial / ENVIRONMENT)
        partial.rename(_folder())
    except MeshkitError as error:
        return [str(error)]
    observe(Finished(TASK, time.monotonic() - begin, "lab", text=f"{len(found)} tools"))
    return []


def remove() -> None:
    """Delete all tools that were installed from conda-forge."""
    shutil.rmtree(_folder(), ignore_errors=True)


def _folder() -> Path:
    """Return the folder for tools from conda-forge. The folder's name contains a digest of the package list."""
    return cache_folder() / "tools" / f"conda-{sha256(PACKAGES.read_bytes()).hexdigest()[:16]}"


def _unpack(command: str, folder: Path) -> None:
    argv = [command, "create", "--yes", "--prefix", str(folder / ENVIRONMENT), "--file", str(PACKAGES)]
    packages = folder / "packages"
    environment = os.environ | {"CONDA_PKGS_DIRS": str(packages)}
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        reason = shorten(done.stderr.strip(), 1, keep="last lines") or f"exit code {done.returncode}"
        raise MeshkitError(f"can't install tools from conda-forge: {reason}")
    shutil.rmtree(packages)
