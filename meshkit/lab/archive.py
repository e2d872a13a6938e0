"""Read the names of container images in an image archive.

Archives from buildah and skopeo list the names in index.json. Archives from ``docker save`` list the names in
manifest.json, or in both files. Short names get Docker's default registry and tag, as the kubelet needs full names.
"""

from __future__ import annotations

import json
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from meshkit.base.errors import UsageError

INDEX = "index.json"
MANIFEST = "manifest.json"
NAMES = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
"""Annotations in index.json that can contain an image's name. Like containerd, use the first existing annotation."""

DOCUMENT_MAX = 4 * 1024 * 1024
"""Maximum size of index.json and manifest.json in bytes. Each image needs a few hundred bytes."""

HINT = "create the archive with: docker save NAME:TAG -o FILE"


@dataclass(frozen=True)
class ImageArchive:
    """An archive of container images. ``images`` maps the names in the archive to names with registry and tag."""

    path: Path
    images: Mapping[str, str]


def read(path: Path) -> ImageArchive:
    """Read the image names in an archive. Raise UsageError if the archive contains no image names."""
    documents = _read_documents(path)
    names = [*_names_in_index(documents.get(INDEX)), *_names_in_manifest(documents.get(MANIFEST))]
    # If the archive contains only a tag, such as "1.0", containerd would invent an image name.
    images = {name: full_name(name) for name in names if any(character in name for character in "/:@")}
    if not images:
        if names:
            raise UsageError(f"{path} contains only the tag {names[0]} instead of a full image name", hint=HINT)
        raise UsageError(f"{path} contains no image names", hint=HINT)
    return ImageArchive(path, images)


def full_name(name: str) -> str:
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
        raise UsageError(f"file {path} does not exist", hint=HINT) from error
    except (tarfile.TarError, EOFError) as error:
        raise UsageError(f"{path} is not an image archive: {error}", hint=HINT) from error
    except OSError as error:
        raise UsageError(f"can't read {path}: {error.strerror or error}") from error


def _read_json(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> Any:
    file = archive.extractfile(member)
    if file is None or member.size > DOCUMENT_MAX:
        raise UsageError(f"{path} is not an image archive: {member.name} is too large", hint=HINT)
    try:
        return json.loads(file.read())
    except ValueError as error:
        raise UsageError(f"{path} is not an image archive: {member.name} is not valid JSON", hint=HINT) from error


def _names_in_index(index: Any) -> Iterator[str]:
    entries = index.get("manifests") if isinstance(index, dict) else None
    if not isinstance(entries, list):
        return
    for entry in entries:
        annotations = (entry.get("annotations") or {}) if isinstance(entry, dict) else {}
        name = next((annotations[key] for key in NAMES if annotations.get(key)), "")
        if name:
            yield str(name)


def _names_in_manifest(manifest: Any) -> Iterator[str]:
    """Yield the image names in manifest.json. Like containerd, add missing registries and tags."""
    if not isinstance(manifest, list):
        return
    for entry in manifest:
        if isinstance(entry, dict):
            for tag in entry.get("RepoTags") or ():
                yield full_name(str(tag))
