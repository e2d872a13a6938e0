"""Test the current code with the lab's format 2, which each release since 0.2.0 writes during the test."""

import pytest

from linux_only import needs_linux
from meshkit.lab import cluster_registry
from released import COMMITS, extract

pytestmark = needs_linux("the code of released commits")

ALLOCATE = """
from meshkit.lab import cluster_registry
cluster_registry.allocate(["aks"], node_count=3)
cluster_registry.allocate(["eks"])
cluster_registry.allocate(["gke"], creator="mesh", node_count=2)
"""


@pytest.mark.parametrize("commit", COMMITS[3:], ids=lambda commit: commit[:8])
def test_lab_finds_clusters_with_several_nodes(commit, tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path))
    extract(commit, tmp_path_factory.mktemp("release")).python(ALLOCATE)
    assert (tmp_path / "clusters.format").read_text() == "2"

    cluster_registry.allocate(["new"])

    found = [(each.name, each.index, each.creator, each.node_count) for each in cluster_registry.list_clusters()]
    assert found == [("aks", 1, "", 3), ("eks", 2, "", 1), ("gke", 3, "mesh", 2), ("new", 4, "", 1)]
