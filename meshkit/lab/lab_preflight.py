"""Check that this machine can run the lab, and report all problems together."""

from __future__ import annotations

import os
import platform
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.files.inputs import GIB
from meshkit.base.process import operating_system
from meshkit.lab import packages, setup_programs, toolchain
from meshkit.lab.topology import cache_folder, lab_folder

MEMORY_GIB = 3

# Free disk space in GiB that the lab needs, without and with building the tools from source.
DISK_GIB = 4
DISK_WITH_BUILD_GIB = 15

MACHINES = ("x86_64", "aarch64")
"""CPU architectures that the lab supports. Envoy has no packages for other architectures."""

HINT = "use existing clusters instead of the lab, for example from kind: meshkit federate kind-aks kind-eks"


def check(*, needs_tools: bool, needs_packages: bool = True) -> None:
    """Check that the lab can run on this machine. Raise CombinedError with all problems."""
    require_root()
    problems = tuple(_problems(needs_tools=needs_tools, needs_packages=needs_packages))
    if problems:
        raise CombinedError("the lab can't run on this machine", problems, hint=HINT)


def require_linux() -> None:
    """Raise MeshkitError unless this machine runs Linux."""
    if sys.platform != "linux":
        raise MeshkitError(f"the lab needs Linux, but this machine runs {operating_system.get_name()}", hint=HINT)


def require_root() -> None:
    """Raise MeshkitError unless this machine runs Linux and the user is root."""
    require_linux()
    if os.geteuid() != 0:
        # sudo resets PATH, so the hint contains the full path of meshkit.
        command = shlex.join((str(Path(sys.argv[0]).absolute()), *sys.argv[1:]))
        raise MeshkitError(
            "the lab needs root permissions to create namespaces and mounts",
            hint=f"run the command as root: sudo {command}",
        )


def _problems(*, needs_tools: bool, needs_packages: bool) -> Iterator[MeshkitError]:
    if platform.machine() not in MACHINES:
        yield MeshkitError(f"the lab needs the CPU architecture {' or '.join(MACHINES)}, not {platform.machine()}")
    missing = " ".join(packages.missing()) if needs_packages else ""
    if missing:
        hint = f"install the packages: apt-get install {missing}"
        yield MeshkitError(f"Debian packages are missing: {missing}", hint=hint)
    if subprocess.run(["unshare", "--net", "--mount", "true"], capture_output=True, check=False).returncode:
        yield MeshkitError("this machine doesn't allow network and mount namespaces")
    if not Path("/dev/net/tun").exists():
        yield MeshkitError("/dev/net/tun is missing", hint="load the kernel module: modprobe tun")
    yield from _memory_and_disk_problems(needs_tools=needs_tools)


def _memory_and_disk_problems(*, needs_tools: bool) -> Iterator[MeshkitError]:
    available = _available_memory()
    if available < MEMORY_GIB * GIB:
        yield MeshkitError(f"{available / GIB:.1f} GiB of memory are available, but the lab needs {MEMORY_GIB} GiB")
    need = DISK_WITH_BUILD_GIB if needs_tools else DISK_GIB
    folders = {_nearest_folder(cache_folder()): "MESHKIT_CACHE_DIR", _nearest_folder(lab_folder()): "MESHKIT_LAB_DIR"}
    for folder, variable in folders.items():
        free = shutil.disk_usage(folder).free
        if free < need * GIB:
            yield MeshkitError(
                f"{folder} has {free / GIB:.1f} GiB of free disk space, but the lab needs {need} GiB",
                hint=f"set {variable} to a folder on a larger disk",
            )


def _available_memory() -> int:
    for line in Path("/proc/meminfo").read_text().splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1024
    return 0


def _nearest_folder(folder: Path) -> Path:
    while not folder.exists():
        folder = folder.parent
    return folder


if __name__ == "__main__":
    setup_programs.run(lambda _: check(needs_tools=True, needs_packages=False) if toolchain.missing() else None)
