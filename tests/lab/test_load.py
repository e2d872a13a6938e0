"""Test ``meshkit lab load``, which checks all files and clusters before it imports images."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest

from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.lab import cluster_registry, containerd, lab, lab_cluster, lab_preflight
from meshkit.lab.topology import Cluster

AKS, EKS = Cluster("aks", 1), Cluster("eks", 2)
NAME = "docker.io/shop/web:1"
Ctr = Callable[..., str]


class Containerds:
    """A fake ctr that stores the images of each node."""

    def __init__(self) -> None:
        self.images: dict[str, list[str]] = {}
        self.broken: set[str] = set()
        self.name_on_import = "shop/web:1"

    def run(self, *argv: str | Path, check: bool = True) -> str:
        del check
        held = self.images.setdefault(Path(argv[2]).parent.name, [])
        words = [str(word) for word in argv[5:]]
        if words[:2] == ["images", "import"] and Path(argv[2]).parent.name not in self.broken:
            held.append(self.name_on_import)
        if words[:2] == ["images", "tag"] and words[-2] in held:
            held.append(words[-1])
        return "\n".join(held)


@pytest.fixture
def containerds(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Containerds:
    """Return the fake containerd of two running clusters."""
    made = Containerds()
    monkeypatch.setattr(containerd, "run", made.run)
    monkeypatch.setattr(lab_cluster, "is_running", lambda _: True)
    monkeypatch.setattr(cluster_registry, "list_clusters", lambda: (AKS, EKS))
    monkeypatch.setattr(lab_preflight, "require_root", lambda: None)
    monkeypatch.setattr(cluster_registry, "LOCK", tmp_path / "lock")
    return made


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return an archive as buildah writes it."""
    index = {"manifests": [{"annotations": {"org.opencontainers.image.ref.name": "shop/web:1"}}]}
    content = json.dumps(index).encode()
    path = tmp_path / "web.tar"
    with tarfile.open(path, "w") as tar:
        entry = tarfile.TarInfo("index.json")
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
    return path


def test_all_clusters_get_images_with_full_names(containerds: Containerds, file: Path) -> None:
    # The kubelet searches for images by their full name, which the archive does not contain.
    assert lab.load([file]) == (NAME,)
    assert containerds.images == {"aks": ["shop/web:1", NAME], "eks": ["shop/web:1", NAME]}


def test_only_selected_cluster_gets_images(containerds: Containerds, file: Path) -> None:
    lab.load([file], ["eks", "eks"])
    assert list(containerds.images) == ["eks"]


@pytest.mark.parametrize(
    ("files", "names", "message"),
    [
        pytest.param(["web.tar", "other.tar"], [], "does not exist", id="missing file"),
        pytest.param(["web.tar"], ["aks", "gke"], "the lab has no cluster 'gke'", id="missing cluster"),
    ],
)
def test_invalid_argument_changes_nothing(
    containerds: Containerds, file: Path, files: list[str], names: list[str], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        lab.load([file.with_name(each) for each in files], names)
    assert containerds.images == {}


def test_stopped_cluster_is_reported_before_import(
    containerds: Containerds, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hint contains a command that starts the cluster."""
    monkeypatch.setattr(lab_cluster, "is_running", lambda n: n is AKS)
    with pytest.raises(MeshkitError, match="eks: can't import images: the cluster is not running") as raised:
        lab.load([file])
    assert raised.value.hint == "start the cluster: meshkit lab up eks"
    assert containerds.images == {}


def test_lab_without_clusters_is_an_error(
    containerds: Containerds, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    del containerds
    monkeypatch.setattr(cluster_registry, "list_clusters", lambda: ())
    with pytest.raises(UsageError, match="the lab has no clusters"):
        lab.load([file])


def test_missing_image_after_import_is_an_error(containerds: Containerds, file: Path) -> None:
    # If an image is for another architecture, containerd imports nothing and reports no error.
    containerds.broken = {"eks"}
    with pytest.raises(MeshkitError, match=f"eks: containerd did not import {NAME}") as raised:
        lab.load([file])
    assert not isinstance(raised.value, CombinedError)
    assert NAME in containerds.images["aks"]
