"""Build the Dockerfile without a network, from a local base image, downloaded wheels and the lab's Helm."""

from __future__ import annotations

import hashlib
import platform
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

import conda_programs
from containers.podman import Podman

from image_files import ROOT, read_arguments
from meshkit.lab import lab_images, toolchain

IMAGE = "registry.example.com/meshkit:1"
"""The name in the example CronJobs."""

BASE = "localhost/python:conda"
SERIES = "3.13"
PYTHON_PACKAGES = ROOT / f"integration/pods/python-{SERIES}.txt"
REQUIREMENTS = ROOT / "scripts/requirements.lock"
SYSTEM_FILES = ("/bin/sh", "/bin/tar", "/usr/bin/sha256sum", "/usr/sbin/useradd", "/etc/login.defs")
"""Files from this machine's Debian, because busybox lacks them or behaves differently."""

C_LIBRARIES = ("libdl.so.2", "libm.so.6", "libpthread.so.0", "libresolv.so.2", "librt.so.1", "libutil.so.1")


def build_image(podman: Podman, folder: Path) -> None:
    """Build IMAGE. Use the folder for temporary files."""
    import_base(podman, install_python(), folder)
    checksum = pack_helm(folder)
    podman.run(
        "build",
        "--pull-never",
        "--layers=false",
        "--network=host",
        f"--volume={download_wheels()}:/wheels:ro",
        f"--volume={folder}:/helm:ro",
        f"--build-arg=PYTHON={BASE}",
        "--build-arg=HELM_SITE=file:///helm",
        f"--build-arg=HELM_SHA256_{lab_images.ARCHITECTURES[platform.machine()].upper()}={checksum}",
        f"--tag={IMAGE}",
        ROOT,
    )


def install_python() -> Path:
    """Install conda-forge's Python of the same series as in the Dockerfile, and return its folder."""
    folder = conda_programs.get_folder("python", PYTHON_PACKAGES)
    conda_programs.install("Python", PYTHON_PACKAGES, folder / "complete")
    return folder


def download_wheels() -> Path:
    """Download meshkit's requirements to the cache, and return their folder."""
    folder = conda_programs.get_folder(f"wheels-{SERIES}", REQUIREMENTS)
    with toolchain.lock("wheels"):
        if not (folder / "complete").exists():
            options = ["--quiet", "--no-deps", "--python-version", SERIES, "-r", REQUIREMENTS, "--dest", folder]
            subprocess.run([sys.executable, "-m", "pip", "download", *options], check=True)
            (folder / "complete").touch()
    return folder


def import_base(podman: Podman, python: Path, folder: Path) -> None:
    """Create BASE, which has Python in /usr/local like the published image. Its pip installs from /wheels."""
    libraries = Path("/lib", sysconfig.get_config_var("MULTIARCH"))
    files = {str(path): Path(path) for path in (*SYSTEM_FILES, *(libraries / name for name in C_LIBRARIES))}
    archive = folder / "base.tar"
    lab_images._write_layer(lab_images.Image(BASE, files, "0", ()), archive)
    with tarfile.open(archive, "a") as layer:
        lab_images._add(layer, "etc/group", b"root:x:0:\n")
        lab_images._add(layer, "etc/pip.conf", b"[global]\nno-index = true\nfind-links = /wheels\n")
        for name in ("bin", "lib"):
            layer.add(python / name, f"usr/local/{name}")
    podman.run("import", "--change=ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin", archive, BASE)
    archive.unlink()


def pack_helm(folder: Path) -> str:
    """Write the lab's Helm to an archive with the name and layout of a release, and return the checksum."""
    system = f"linux-{lab_images.ARCHITECTURES[platform.machine()]}"
    path = folder / f"helm-{read_arguments()['HELM_VERSION']}-{system}.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=0, dereference=True) as archive:
        archive.add(toolchain.tool("helm"), f"{system}/helm")
    return hashlib.sha256(path.read_bytes()).hexdigest()
