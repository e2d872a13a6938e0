"""Test the list that stores the lab's clusters and their indexes."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab import cluster_registry
from meshkit.lab.topology import MAX_CLUSTERS, Cluster


@pytest.fixture(autouse=True)
def folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return the test's own lab folder."""
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path / "lab"))
    return tmp_path / "lab"


def test_registry_is_empty_without_file() -> None:
    assert cluster_registry.list_clusters() == ()


def test_allocate_keeps_indexes_and_reuses_free_ones() -> None:
    # Existing clusters keep their index, because it determines the cluster's address.
    assert cluster_registry.allocate(["aks", "eks"]) == (Cluster("aks", 1), Cluster("eks", 2))
    assert cluster_registry.allocate(["eks", "aks"]) == (Cluster("eks", 2), Cluster("aks", 1))
    assert cluster_registry.remove([Cluster("aks", 1)]) == (Cluster("eks", 2),)
    assert cluster_registry.allocate(["gcp"]) == (Cluster("gcp", 1),)
    assert set(cluster_registry.list_clusters()) == {Cluster("eks", 2), Cluster("gcp", 1)}


def test_allocate_fails_if_lab_is_full() -> None:
    # If there is no free index, the list of clusters doesn't change.
    cluster_registry.allocate([f"n{i}" for i in range(MAX_CLUSTERS)])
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


def test_only_a_lab_with_several_nodes_needs_the_new_format(folder):
    cluster_registry.allocate(["eks"])
    formats = [(folder / "clusters.format").read_text()]
    zoned = cluster_registry.allocate(["aks"], node_count=3)
    formats.append((folder / "clusters.format").read_text())
    assert cluster_registry.allocate(["aks"]) == zoned == (Cluster("aks", 2, node_count=3),)
    cluster_registry.remove(zoned)
    formats.append((folder / "clusters.format").read_text())

    assert formats == ["1", "2", "1"]


@pytest.mark.parametrize(
    ("name", "node_count", "message"),
    [
        ("aks", 2, "from 3 to 2"),
        ("eks", 3, "from 1 to 3"),
        ("aks-2", None, "aks-2 can't be both a cluster and a node or zone of aks"),
        ("aks-b", None, "aks-b can't be both"),
    ],
)
def test_change_that_would_lose_or_confuse_nodes_is_refused(name, node_count, message):
    before = cluster_registry.allocate(["aks"], node_count=3) + cluster_registry.allocate(["eks"])

    with pytest.raises(UsageError, match=message):
        cluster_registry.allocate([name], node_count=node_count)

    assert cluster_registry.list_clusters() == before
