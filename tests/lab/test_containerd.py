"""Test reading the image names in archives."""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path
from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab import containerd, lab_images

CONTAINERD, REFERENCE = containerd.NAME_ANNOTATIONS


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return the path for a test's archive."""
    return tmp_path / "images.tar"


def write(file: Path, documents: dict[str, Any], mode: str = "w") -> Path:
    """Write a tar of JSON files. Bytes are written unchanged."""
    with tarfile.open(file, mode) as tar:  # type: ignore[call-overload]
        for name, document in documents.items():
            content = document if isinstance(document, bytes) else json.dumps(document).encode()
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return file


def index(*annotations: dict[str, str]) -> dict[str, Any]:
    return {"schemaVersion": 2, "manifests": [{"digest": "sha256:0", "annotations": each} for each in annotations]}


@pytest.mark.parametrize(
    ("documents", "named"),
    [
        pytest.param(
            {"index.json": index({CONTAINERD: "docker.io/shop/web:1", REFERENCE: "1"})},
            {"docker.io/shop/web:1": "docker.io/shop/web:1"},
            id="an OCI layout that containerd or meshkit wrote",
        ),
        pytest.param(
            {"index.json": index({REFERENCE: "shop/web:1"})},
            {"shop/web:1": "docker.io/shop/web:1"},
            id="buildah keeps the name as it was typed, and containerd does too",
        ),
        pytest.param(
            {"manifest.json": [{"RepoTags": ["shop/web:1", "web:2"]}, {"RepoTags": ["localhost/api:3"]}]},
            {name: name for name in ("docker.io/shop/web:1", "docker.io/library/web:2", "localhost/api:3")},
            id="docker save of several, whose names containerd completes",
        ),
        pytest.param(
            {
                "manifest.json": [{"RepoTags": ["shop/web:1"]}],
                "index.json": index({CONTAINERD: "docker.io/shop/web:1", REFERENCE: "1"}),
            },
            {"docker.io/shop/web:1": "docker.io/shop/web:1"},
            id="a newer docker save has both, and each image counts once",
        ),
        pytest.param(
            {"./index.json": index({}, {REFERENCE: "quay.example/web@sha256:0"})},
            {"quay.example/web@sha256:0": "quay.example/web@sha256:0"},
            id="a name with a digest, in a tar of the folder, beside an entry without a name",
        ),
    ],
)
def test_read_finds_names_in_both_formats(file: Path, documents: dict[str, Any], named: dict[str, str]) -> None:
    """``archive.read`` returns the full name of each image with the name that containerd imports."""
    assert containerd.read_archive(write(file, documents)).images == named


def test_read_accepts_compressed_archive(file: Path) -> None:
    assert list(
        containerd.read_archive(write(file, {"manifest.json": [{"RepoTags": ["a:1"]}]}, "w:gz")).images.values()
    ) == ["docker.io/library/a:1"]


def test_read_accepts_images_of_lab(tmp_path: Path) -> None:
    tool = tmp_path / "tool"
    tool.write_text("#!/bin/sh\n")
    image = lab_images.Image("example.test/tool:1", {"/bin/tool": tool}, "0", ("/bin/tool",), shell=False)
    lab_images._write_archive(image, tmp_path / "tool.tar")
    assert list(containerd.read_archive(tmp_path / "tool.tar").images) == ["example.test/tool:1"]


@pytest.mark.parametrize(
    ("short", "full"),
    [
        ("web", "docker.io/library/web:latest"),
        ("shop/web:1", "docker.io/shop/web:1"),
        ("quay.example/web", "quay.example/web:latest"),
        ("localhost/web:1", "localhost/web:1"),
        ("registry:5000/web", "registry:5000/web:latest"),
        ("shop/web@sha256:0", "docker.io/shop/web@sha256:0"),
    ],
)
def test_full_name_completes_names_like_docker(short: str, full: str) -> None:
    assert containerd.complete_image_name(short) == full


@pytest.mark.parametrize(
    ("documents", "message"),
    [
        pytest.param({"etc/passwd": b"root"}, "contains no image names", id="some other tar"),
        pytest.param({"manifest.json": [{"RepoTags": None}]}, "contains no image names", id="an image saved by its ID"),
        pytest.param({"index.json": index({REFERENCE: "1.0"})}, "only the tag 1.0", id="a tag alone"),
        pytest.param({"index.json": b"{"}, "index.json is not valid JSON", id="half an index"),
        pytest.param({"index.json": [], "manifest.json": {}}, "contains no image names", id="JSON of another kind"),
        pytest.param(
            {"index.json": {"manifests": [1, {"annotations": None}]}}, "contains no image names", id="odd entries"
        ),
        pytest.param(
            {"index.json": b" " * (containerd.DOCUMENT_MAX + 1)}, "index.json is too large", id="a huge index"
        ),
    ],
)
def test_read_rejects_archive_without_image_names(file: Path, documents: dict[str, Any], message: str) -> None:
    """The hint contains ``docker save``, which creates a valid archive."""
    with pytest.raises(UsageError, match=message) as raised:
        containerd.read_archive(write(file, documents))
    assert str(file) in raised.value.message
    assert "docker save" in raised.value.hint


def test_read_rejects_other_file(file: Path) -> None:
    # For example, a user may pass a program instead of an image archive.
    file.write_bytes(b"\x7fELF" + bytes(2000))
    with pytest.raises(UsageError, match="is not an image archive"):
        containerd.read_archive(file)


def test_read_rejects_incomplete_archive(file: Path) -> None:
    write(file, {"manifest.json": [{"RepoTags": ["a:1"]}], "layer.tar": bytes(100_000)}, "w:gz")
    file.write_bytes(file.read_bytes()[:150])
    with pytest.raises(UsageError, match="is not an image archive"):
        containerd.read_archive(file)


def test_read_rejects_missing_file_and_folder(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="does not exist"):
        containerd.read_archive(tmp_path / "web.tar")
    with pytest.raises(UsageError, match="can't read"):
        containerd.read_archive(tmp_path)
