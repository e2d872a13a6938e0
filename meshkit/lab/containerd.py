"""Start containerd on a lab node, and import images.

The lab's own images are imported only once, into a placeholder node. New nodes get hard links to that data.

The user's archives from buildah and skopeo list the images' names in index.json. Archives from ``docker save`` list
them in manifest.json, or in both files. Short names get Docker's default registry and tag, as the kubelet needs full
names.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.lab import component_configs, isolation, lab_images, lab_processes
from meshkit.lab.lab_processes import kill_all, run, spawn
from meshkit.lab.topology import IMAGES_NAME, Cluster, Node

TIMEOUT_S = 30

IMAGES = Node(Cluster(IMAGES_NAME, 0))
"""A placeholder node, whose folder contains containerd's data with the lab's images. New nodes copy this data."""


def load(node: Node, archive: ImageArchive) -> None:
    """Import an archive's images into a running node. Add the full image names that the kubelet needs."""
    _ctr(node, "images", "import", archive.path)
    for name, full_name in archive.images.items():
        if name != full_name:
            add_name(node, name, full_name)
    missing = set(archive.images.values()) - _image_names(node)
    if missing:
        raise MeshkitError(
            f"containerd did not import {', '.join(sorted(missing))} from {archive.path}",
            hint="check that the images are for this machine's CPU architecture",
            scope=node.name,
        )


def add_name(node: Node, image: str, name: str) -> None:
    """Give an image of a running node another name."""
    _ctr(node, "images", "tag", "--force", image, name)


def start(node: Node, archives: Sequence[Path]) -> int:
    """Start containerd with the lab's images, and return containerd's process ID."""
    root = component_configs.containerd_root(node)
    if not root.exists():
        _copy_images(_import_once(archives), root)
    pid = _run(node, node.namespace)
    import_missing(node, archives)  # the node may have the images of another version of meshkit
    return pid


def _run(node: Node, namespace: str = "") -> int:
    component_configs.write_containerd(node)
    command: list[str | Path] = ["containerd", "-c", component_configs.containerd_config(node)]
    isolated = isolation.isolate_containerd(command, component_configs.runtime_folder(node))
    pid = spawn(node.name, lab_processes.get_log(node, "containerd"), isolated, namespace=namespace)

    def is_ready() -> bool:
        return "Server:" in _ctr(node, "version", check=False)  # ctr always prints its own version

    lab_processes.wait_for_programs(node, is_ready, "containerd", {"containerd": pid}, TIMEOUT_S)
    return pid


def import_missing(node: Node, archives: Sequence[Path]) -> None:
    """Import those of the lab's images that a running node lacks."""
    present = _image_names(node)
    for image, archive in zip(lab_images.catalog(), archives, strict=True):
        if not present.issuperset(image.names):
            _ctr(node, "images", "import", archive)


def _import_once(archives: Sequence[Path]) -> Path:
    """Return a folder with containerd's data after importing the lab's images. Create the folder if necessary."""
    IMAGES.folder.mkdir(parents=True, exist_ok=True)
    digest = hashlib.sha256("".join(archive.name for archive in archives).encode()).hexdigest()
    data = IMAGES.folder / digest[:16]
    with (IMAGES.folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not data.exists():
            kill_all(IMAGES.name)
            root = component_configs.containerd_root(IMAGES)
            isolation.delete_folder(root)
            _run(IMAGES)
            import_missing(IMAGES, archives)
            kill_all(IMAGES.name)
            root.rename(data)
    return data


def _copy_images(data: Path, root: Path) -> None:
    """Copy containerd's data with the lab's images to the folder ``root``, which must not exist."""

    def copy(source: str, target: str) -> None:
        # Files of images never change, so hard links are enough. Only databases need a copy.
        (shutil.copy2 if source.endswith(".db") else os.link)(source, target)

    partial = root.with_suffix(".partial")
    isolation.delete_folder(partial)
    # Don't start "cp". After a killed run, the process could continue to write while "down" deletes the folder.
    shutil.copytree(data, partial, symlinks=True, copy_function=copy)
    partial.rename(root)


def _ctr(node: Node, *arguments: str | Path, check: bool = True) -> str:
    """Run ``ctr``, containerd's client, on the images and containers of a node, and return the output."""
    return run("ctr", "--address", component_configs.containerd_socket(node), "-n", "k8s.io", *arguments, check=check)


def _image_names(node: Node) -> set[str]:
    return set(_ctr(node, "images", "list", "-q").split())


INDEX = "index.json"
MANIFEST = "manifest.json"
NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
"""Annotations in index.json that can contain an image's name. Like containerd, use the first existing annotation."""

DOCUMENT_MAX = 4 * 1024 * 1024
"""Maximum size of index.json and manifest.json in bytes. Each image needs a few hundred bytes."""

ARCHIVE_HINT = "create the archive with: docker save NAME:TAG -o FILE"


@dataclass(frozen=True)
class ImageArchive:
    """An archive of container images. ``images`` maps the names in the archive to names with registry and tag."""

    path: Path
    images: Mapping[str, str]


def read_archive(path: Path) -> ImageArchive:
    """Read the image names in an archive. Raise UsageError if the archive contains no image names."""
    documents = _read_documents(path)
    names = [*_names_in_index(documents.get(INDEX)), *_names_in_manifest(documents.get(MANIFEST))]
    # If the archive contains only a tag, such as "1.0", containerd would invent an image name.
    images = {name: complete_image_name(name) for name in names if any(character in name for character in "/:@")}
    if not images:
        if names:
            raise UsageError(f"{path} contains only the tag {names[0]} instead of a full image name", hint=ARCHIVE_HINT)
        raise UsageError(f"{path} contains no image names", hint=ARCHIVE_HINT)
    return ImageArchive(path, images)


def complete_image_name(name: str) -> str:
    """Return an image name with registry and tag. Add Docker's defaults for missing parts."""
    first, slash, _ = name.partition("/")
    if not slash:
        name = f"docker.io/library/{name}"
    elif "." not in first and ":" not in first and first != "localhost":
        name = f"docker.io/{name}"
    return name if ":" in name.rpartition("/")[2] or "@" in name else f"{name}:latest"


def _read_documents(path: Path) -> dict[str, Any]:
    """Return the parsed content of index.json and manifest.json by file name. Skip missing files."""
    try:
        with tarfile.open(path) as archive:
            found = {member.name.removeprefix("./"): member for member in archive if member.isfile()}
            return {name: _read_json(archive, found[name], path) for name in (INDEX, MANIFEST) if name in found}
    except FileNotFoundError as error:
        raise UsageError(f"file {path} does not exist", hint=ARCHIVE_HINT) from error
    except (tarfile.TarError, EOFError) as error:
        raise UsageError(f"{path} is not an image archive: {error}", hint=ARCHIVE_HINT) from error
    except OSError as error:
        raise UsageError(f"can't read {path}: {error.strerror or error}") from error


def _read_json(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> Any:
    file = archive.extractfile(member)
    if file is None or member.size > DOCUMENT_MAX:
        raise UsageError(f"{path} is not an image archive: {member.name} is too large", hint=ARCHIVE_HINT)
    try:
        return json.loads(file.read())
    except ValueError as error:
        raise UsageError(
            f"{path} is not an image archive: {member.name} is not valid JSON", hint=ARCHIVE_HINT
        ) from error


def _names_in_index(index: Any) -> Iterator[str]:
    entries = index.get("manifests") if isinstance(index, dict) else None
    if not isinstance(entries, list):
        return
    for entry in entries:
        annotations = (entry.get("annotations") or {}) if isinstance(entry, dict) else {}
        name = next((annotations[key] for key in NAME_ANNOTATIONS if annotations.get(key)), "")
        if name:
            yield str(name)


def _names_in_manifest(manifest: Any) -> Iterator[str]:
    """Yield the image names in manifest.json. Like containerd, add missing registries and tags."""
    if not isinstance(manifest, list):
        return
    for entry in manifest:
        if isinstance(entry, dict):
            for tag in entry.get("RepoTags") or ():
                yield complete_image_name(str(tag))
