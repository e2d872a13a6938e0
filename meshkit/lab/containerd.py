"""Start containerd on a lab node, and import images."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.lab import components, configs, images, isolation, mounts
from meshkit.lab.archive import ImageArchive
from meshkit.lab.command import kill_all, run, spawn
from meshkit.lab.topology import IMAGES_NAME, Cluster, Node

TIMEOUT_S = 30

IMAGES = Node(Cluster(IMAGES_NAME, 0))
"""A placeholder node, whose folder contains containerd's data with the lab's images. New nodes copy this data."""


def load(node: Node, archive: ImageArchive) -> None:
    """Import an archive's images into a running node. Add the full image names that the kubelet needs."""
    _ctr(node, "images", "import", archive.path)
    for name, full_name in archive.images.items():
        if name != full_name:
            _ctr(node, "images", "tag", "--force", name, full_name)
    missing = set(archive.images.values()) - _image_names(node)
    if missing:
        raise MeshkitError(
            f"containerd did not import {', '.join(sorted(missing))} from {archive.path}",
            hint="check that the images are for this machine's CPU architecture",
            scope=node.name,
        )


def start(node: Node, archives: Sequence[Path]) -> int:
    """Start containerd with the lab's images, and return containerd's process ID."""
    root = configs.containerd_root(node)
    if not root.exists():
        _copy_images(_import_once(archives), root)
    pid = _run(node, node.namespace)
    import_missing(node, archives)  # the node may have the images of another version of meshkit
    return pid


def _run(node: Node, namespace: str = "") -> int:
    configs.write_containerd(node)
    command: list[str | Path] = ["containerd", "-c", configs.containerd_config(node)]
    isolated = isolation.containerd(command, configs.runtime_folder(node))
    pid = spawn(node.name, components.get_log(node, "containerd"), isolated, namespace=namespace)

    def is_ready() -> bool:
        return "Server:" in _ctr(node, "version", check=False)  # ctr always prints its own version

    components.wait(node, is_ready, "containerd", {"containerd": pid}, TIMEOUT_S)
    return pid


def import_missing(node: Node, archives: Sequence[Path]) -> None:
    """Import those of the lab's images that a running node lacks."""
    present = _image_names(node)
    for image, archive in zip(images.catalog(), archives, strict=True):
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
            root = configs.containerd_root(IMAGES)
            mounts.delete(root)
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
    mounts.delete(partial)
    # Don't start "cp". After a killed run, the process could continue to write while "down" deletes the folder.
    shutil.copytree(data, partial, symlinks=True, copy_function=copy)
    partial.rename(root)


def _ctr(node: Node, *arguments: str | Path, check: bool = True) -> str:
    """Run ``ctr``, containerd's client, on the images and containers of a node, and return the output."""
    return run("ctr", "--address", configs.containerd_socket(node), "-n", "k8s.io", *arguments, check=check)


def _image_names(node: Node) -> set[str]:
    return set(_ctr(node, "images", "list", "-q").split())
