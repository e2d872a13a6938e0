"""Create archives of container images from the lab's tools, and store the archives in the cache.

The lab can't pull images, so these have the names that users' clusters pull. Each has one uncompressed layer with a few
programs and their shared libraries. Consul's image also contains curl and docker-entrypoint.sh, which the Consul charts
use. Python's image contains this machine's Python installation.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields
from functools import cache
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Observer, Started, ignore
from meshkit.lab import toolchain
from meshkit.lab.topology import cache_folder

LAYOUT = 2
"""Version of the image layout. Increase the version after a change of the layout to re-create cached images."""

UNUSED_S = 7 * 24 * 3600.0
"""Seconds after which unused image archives are deleted from the cache."""

PAUSE = "meshkit.local/pause:1"
COREDNS = "meshkit.local/coredns:1"
ENVOY = "docker.io/envoyproxy/envoy:v1.39.6"
EXPORTS_DNS = "docker.io/coredns/coredns:1.14.7"
"""The names that users' clusters pull. The lab's images may contain older versions."""

OLDER_ENVOY = "docker.io/envoyproxy/envoy:v1.36.13"
"""The Envoy for versions of Consul that don't support the newer one."""

PYTHON = "docker.io/library/python:3.13.17-slim-trixie"
SAMPLE_PYTHON = "docker.io/library/python:3.13-slim"
"""The name that the guides' sample applications use."""

ENVOY_PATH = "/usr/local/bin/envoy"
LIBRARY = re.compile(r"(?:=> )?(/\S+) \(0x")
ELF = b"\x7fELF"
CONSUL_ENTRYPOINT = Path(__file__).with_name("docker-entrypoint.sh")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


@dataclass(frozen=True)
class Image:
    """A container image. ``files`` maps paths in the image to files on this machine."""

    name: str
    files: dict[str, Path]
    user: str
    command: tuple[str, ...]
    shell: bool = True
    folders: tuple[str, ...] = ()
    accounts: str = "root:x:0:0::/:/bin/sh\n"
    keeps_times: bool = False
    """Whether files in the image keep their modification time. Python needs the time to use compiled modules."""
    aliases: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """Return all names of the image."""
        return self.name, *self.aliases


def get_consul_image() -> str:
    """Return the name of Consul's image, whose tag is the version of the installed program."""
    return f"docker.io/hashicorp/consul:{toolchain.get_consul_version()}"


def catalog() -> tuple[Image, ...]:
    """Return the images that each lab cluster needs. Raise MeshkitError if a tool is not installed."""
    tool = toolchain.tool
    consul = {
        "/bin/consul": tool("consul"),
        "/usr/bin/curl": _command("curl"),
        "/usr/local/bin/docker-entrypoint.sh": CONSUL_ENTRYPOINT,
    }
    return (
        Image(PAUSE, {}, "65535:65535", ("/bin/sleep", "infinity")),
        Image(COREDNS, {"/coredns": tool("coredns")}, "0", ("/coredns",), shell=False, aliases=(EXPORTS_DNS,)),
        Image(
            get_consul_image(),
            consul,
            "100:1000",
            ("/bin/consul",),
            folders=("/consul/data", "/consul/config"),
            accounts="root:x:0:0::/:/bin/sh\nconsul:x:100:1000::/consul:/bin/sh\n",
        ),
        Image(OLDER_ENVOY, {ENVOY_PATH: toolchain.envoy()}, "101:101", (ENVOY_PATH,)),
        Image(ENVOY, {ENVOY_PATH: toolchain.proxy_envoy()}, "101:101", (ENVOY_PATH,)),
        Image(
            PYTHON, list_python_files(), "0", ("/usr/local/bin/python3",), keeps_times=True, aliases=(SAMPLE_PYTHON,)
        ),
    )


def build_all(observe: Observer = ignore) -> tuple[Path, ...]:
    """Return the path of each image's archive. Create archives that are not in the cache."""
    return tuple(_build(image, observe) for image in catalog())


def _build(image: Image, observe: Observer) -> Path:
    name = re.sub(r"[^a-z0-9]+", "-", image.name)
    path = cache_folder() / "images" / f"{name}-{_digest(image)}.tar"
    with toolchain.lock(f"image-{name}"):
        if path.exists():
            path.touch()
        else:
            task = f"create image {image.name}"
            begin = time.monotonic()
            observe(Started(task, "lab", 5))
            path.parent.mkdir(parents=True, exist_ok=True)
            partial = path.with_suffix(".partial")
            _write_archive(image, partial)
            partial.rename(path)
            observe(Finished(task, time.monotonic() - begin, "lab"))
        _delete_unused(path.parent, name)
    return path


def _delete_unused(folder: Path, name: str) -> None:
    """Delete all files of an image from the cache that were not used for UNUSED_S seconds."""
    oldest = time.time() - UNUSED_S
    for path in folder.glob(f"{name}-*"):
        if path.stat().st_mtime < oldest:
            path.unlink(missing_ok=True)


def _digest(image: Image) -> str:
    """Return a digest of an image's settings and files. The digest doesn't depend on file paths on this machine."""
    settings = [getattr(image, field.name) for field in fields(image) if field.name != "files"]
    text = [repr((LAYOUT, settings))]
    for inside, source in sorted(_contents(image).items()):
        with source.open("rb") as file:
            content = hashlib.file_digest(file, "sha256").hexdigest()
        stat = source.stat()
        text.append(f"{inside} {stat.st_mode:o} {int(stat.st_mtime) if image.keeps_times else 0} {content}")
    return hashlib.sha256("\n".join(text).encode()).hexdigest()[:16]


def _contents(image: Image) -> dict[str, Path]:
    """Map paths in the image to files on this machine, including busybox and shared libraries."""
    files = dict(image.files)
    if image.shell:
        files["/bin/busybox"] = _command("busybox")
    libraries = set(_libraries(tuple(path for path in files.values() if _is_binary(path))))
    files |= {get_image_path(library): library for library in libraries}
    return files | _find_libgcc(libraries)


def _is_binary(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(ELF)) == ELF


@cache
def _libraries(binaries: tuple[Path, ...]) -> tuple[Path, ...]:
    """Return the paths of all shared libraries that ldd lists for these binaries."""
    if not binaries:
        return ()
    done = subprocess.run(["ldd", *map(str, binaries)], capture_output=True, text=True, check=False)
    return tuple(Path(match[1]) for match in LIBRARY.finditer(done.stdout))


def _command(name: str) -> Path:
    found = shutil.which(name)
    if found is None:
        package = {"busybox": "busybox-static"}.get(name, name)
        raise MeshkitError(f"{name} is not installed", hint=f"install the package: apt-get install {package}")
    return Path(found)


def _write_archive(image: Image, path: Path) -> None:
    """Write an image to an archive in the format of ``docker save``."""
    layer = path.with_suffix(".layer")
    _write_layer(image, layer)
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    manifest = [{"Config": "config.json", "RepoTags": image.names, "Layers": ["layer.tar"]}]
    with tarfile.open(path, "w") as archive:
        _add(archive, "manifest.json", json.dumps(manifest).encode())
        _add(archive, "config.json", json.dumps(_config(image, digest)).encode())
        archive.add(layer, "layer.tar", filter=_anonymous)
    layer.unlink()


def _write_layer(image: Image, path: Path) -> None:
    with tarfile.open(path, "w") as layer:
        for folder in ("tmp", *(f.lstrip("/") for f in image.folders)):
            entry = tarfile.TarInfo(folder)
            entry.type = tarfile.DIRTYPE
            entry.mode = 0o1777
            layer.addfile(entry)
        _add(layer, "etc/passwd", image.accounts.encode())
        for inside, source in sorted(_contents(image).items()):
            layer.add(source.resolve(), inside.lstrip("/"), filter=_without_owner if image.keeps_times else _anonymous)
        if not image.shell:
            return
        for applet in _applets():
            if f"/bin/{applet}" not in image.files and applet != "busybox":
                entry = tarfile.TarInfo(f"bin/{applet}")
                entry.type = tarfile.SYMTYPE
                entry.linkname = "busybox"
                layer.addfile(entry)


@cache
def _applets() -> tuple[str, ...]:
    done = subprocess.run([str(_command("busybox")), "--list"], capture_output=True, text=True, check=True)
    return tuple(done.stdout.split())


def _config(image: Image, layer_digest: str) -> dict[str, object]:
    return {
        "architecture": ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": {
            "User": image.user,
            "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"],
            "Entrypoint": list(image.command),
            "WorkingDir": "/",
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer_digest}"]},
    }


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mode = 0o644
    archive.addfile(entry, io.BytesIO(content))


def _anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Remove the owner and modification time from an archive entry, so that equal images have equal archives."""
    entry.mtime = 0
    return _without_owner(entry)


def _without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    entry.mtime = int(entry.mtime)
    return entry


PYTHON_PREFIX = "/usr/local"
"""Folder in which Python is installed in the container image, as in the official image."""

UNUSED_PYTHON_FILES = frozenset(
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


def list_python_files() -> dict[str, Path]:
    """Map paths in the image to files on this machine, for the Python binary and the standard library."""
    if os.environ.get(COMPILED_VARIABLE) == "0":
        return {inside: source for inside, source in _find_files().items() if source.suffix != ".pyc"}
    return _find_files()


@cache
def _find_files() -> dict[str, Path]:
    library = Path(os.__file__).parent
    found = {f"{PYTHON_PREFIX}/bin/python3": Path(sys.executable).resolve()}
    for source in sorted(_library_files(library)):
        found[f"{PYTHON_PREFIX}/lib/{library.name}/{source.relative_to(library)}"] = source
    return found


def get_image_path(library: Path) -> str:
    """Return the path in the image for a shared library that ldd lists.

    Relocatable Pythons, as from conda-forge, find their libraries relative to their own files, which move to PREFIX.
    """
    path = Path(os.path.normpath(library))
    if ".." in library.parts and path.is_relative_to(sys.base_prefix):
        return f"{PYTHON_PREFIX}/{path.relative_to(sys.base_prefix)}"
    return str(library)


def _find_libgcc(libraries: Iterable[Path]) -> dict[str, Path]:
    """Return the path of libgcc_s if ``libraries`` contains the C library, which loads libgcc_s at run time."""
    paths = (library.with_name("libgcc_s.so.1") for library in libraries if library.name == "libc.so.6")
    return {str(path): path for path in paths if path.exists()}


def _library_files(folder: Path) -> Iterator[Path]:
    """Yield the source and compiled files of all modules in a folder. Skip modules that the image doesn't need."""
    compiled = f".{sys.implementation.cache_tag}.pyc"
    for path in folder.iterdir():
        if path.name in UNUSED_PYTHON_FILES or path.name.startswith(
            ("config-", "_test", "_ctypes_test", "_tkinter", "_xx")
        ):
            continue
        if path.is_dir():
            yield from _library_files(path)
        elif path.suffix in {".py", ".so"} or path.name.endswith(compiled):
            yield path
