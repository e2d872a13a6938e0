"""Test the list that stores the lab's clusters and their indexes."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshkit.errors import UsageError
from meshkit.lab import cluster_registry
from meshkit.lab.topology import MAX_NODES, Node


@pytest.fixture(autouse=True)
def folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return the test's own lab folder."""
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path / "lab"))
    return tmp_path / "lab"


def test_registry_is_empty_without_file() -> None:
    assert cluster_registry.list_clusters() == ()


def test_allocate_keeps_indexes_and_reuses_free_ones() -> None:
    # Existing clusters keep their index, because it determines the cluster's address.
    assert cluster_registry.allocate(["aks", "eks"]) == (Node("aks", 1), Node("eks", 2))
    assert cluster_registry.allocate(["eks", "aks"]) == (Node("eks", 2), Node("aks", 1))
    assert cluster_registry.remove([Node("aks", 1)]) == (Node("eks", 2),)
    assert cluster_registry.allocate(["gcp"]) == (Node("gcp", 1),)
    assert set(cluster_registry.list_clusters()) == {Node("eks", 2), Node("gcp", 1)}


def test_allocate_fails_if_lab_is_full() -> None:
    # If there is no free index, the list of clusters doesn't change.
    cluster_registry.allocate([f"n{i}" for i in range(MAX_NODES)])
    before = cluster_registry.list_clusters()
    with pytest.raises(UsageError, match="the lab already has"):
        cluster_registry.allocate(["one-more"])
    assert cluster_registry.list_clusters() == before


def test_find_lists_existing_clusters_for_unknown_name() -> None:
    """The error lists the existing clusters, and the hint contains a command that starts the missing cluster."""
    cluster_registry.allocate(["aks", "eks"])
    with pytest.raises(UsageError, match="the lab has no cluster 'gcp', only aks, eks") as raised:
        cluster_registry.find("gcp")
    assert "meshkit lab up gcp" in raised.value.hint
    with pytest.raises(UsageError) as raised:
        cluster_registry.choose(["aks", "gcp"], "name other clusters")
    assert raised.value.hint == "name other clusters"


def test_remove_deletes_file_of_empty_lab(folder: Path) -> None:
    cluster_registry.remove(cluster_registry.allocate(["aks"]))
    assert list(folder.iterdir()) == []
