"""Install pinned packages from conda-forge, for tests and benchmarks."""

from __future__ import annotations

import fcntl
import platform
import shutil
import subprocess
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.lab import toolchain
from meshkit.lab.topology import cache_folder


def get_folder(name: str, packages: Path) -> Path:
    """Return the folder for a list of packages."""
    return cache_folder() / "tools" / f"{name}-{sha256(packages.read_bytes()).hexdigest()[:16]}"


def install(title: str, packages: Path, mark: Path, finish: Callable[[Path], object] = Path.touch) -> None:
    """Install into the folder of ``mark``, a file that ``finish`` creates. Raise MeshkitError if this machine can't."""
    folder = mark.parent
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if mark.exists():
            return
        if not shutil.which("micromamba") or platform.machine() != toolchain.CONDA_MACHINE:
            raise MeshkitError(f"can't install {title}: this needs micromamba on {toolchain.CONDA_MACHINE}")
        shutil.rmtree(folder, ignore_errors=True)
        command = ["micromamba", "create", "--yes", "--prefix", str(folder), "--file", str(packages)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise MeshkitError(f"can't install {title}: {done.stderr[-500:]}")
        finish(mark)
