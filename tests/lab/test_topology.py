"""Test the names, addresses and folders of lab clusters, and how commands find clusters, zones and nodes."""

from __future__ import annotations

import ipaddress
import itertools
from pathlib import Path

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab import cluster_registry, lab, lab_network, topology, wan
from meshkit.lab.topology import HOST_ADDRESS, MAX_CLUSTERS, Cluster, cache_folder, check_name, lab_folder
from meshkit.lab.wan.forwarder import ROUTER


@pytest.mark.parametrize("name", ["a", "aks", "eks-2", "a" * 20])
def test_check_name_accepts_valid_names(name: str) -> None:
    assert check_name(name) == name


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("", id="empty"),
        pytest.param("Aks", id="upper case"),
        pytest.param("2aks", id="digit first"),
        pytest.param("aks-", id="dash last"),
        pytest.param("a.b", id="dot"),
        pytest.param("a/b", id="slash"),
        pytest.param("..", id="parent folder"),
        pytest.param("a" * 21, id="too long for an interface or host name"),
        pytest.param("aks\n", id="line end"),
        pytest.param("wan", id="the WAN's own"),
        pytest.param("images", id="the folder of images"),
    ],
)
def test_check_name_rejects_invalid_names(name: str) -> None:
    with pytest.raises(UsageError) as raised:
        check_name(name)
    assert raised.value.hint


def test_addresses_and_ranges_do_not_overlap() -> None:
    """Check all possible nodes, the machine and the emulated router."""
    nodes = [Cluster(f"n{i}", i) for i in range(1, MAX_CLUSTERS + 1)]
    ranges = [ipaddress.ip_network(n.pod_cidr) for n in nodes]
    ranges += [ipaddress.ip_network(f"{n.service_prefix}.0.0/16") for n in nodes]
    ranges += [ipaddress.ip_network(f"{n.address}/32") for n in nodes]
    ranges += [ipaddress.ip_network(HOST_ADDRESS), ipaddress.ip_network(ROUTER)]
    ranges.sort()
    for before, after in itertools.pairwise(ranges):
        assert not before.overlaps(after)


def test_interface_names_fit_limit() -> None:
    # On Linux, the name of a network interface can have 15 characters.
    assert len(lab_network.host_interface(Cluster("a" * 20, MAX_CLUSTERS))) <= 15


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({"MESHKIT_CACHE_DIR": "/a", "XDG_CACHE_HOME": "/b"}, "/a"),
        ({"XDG_CACHE_HOME": "/b"}, "/b/meshkit"),
        ({"XDG_CACHE_HOME": ""}, "/home/u/.cache/meshkit"),
    ],
    ids=["ours wins", "else the user's cache", "else the usual place, also when XDG_CACHE_HOME is empty"],
)
def test_cache_folder_depends_on_environment(
    monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], expected: str
) -> None:
    for name in ("MESHKIT_CACHE_DIR", "XDG_CACHE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", "/home/u")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert cache_folder() == Path(expected)


def test_cluster_folder_is_in_lab_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path))
    assert lab_folder() == tmp_path
    assert Cluster("aks", 1).folder == tmp_path / "aks"


def test_lab_folder_has_no_symbolic_links(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    # The kernel lists mounts by their real paths. The path must also be absolute, because a cluster's processes start
    # in another folder.
    (tmp_path / "disk" / "lab").mkdir(parents=True)
    (tmp_path / "parent").symlink_to("disk")
    (tmp_path / "link").symlink_to("parent/lab")
    monkeypatch.chdir(tmp_path)
    for name in ("link", "parent/lab", str(tmp_path / "link")):
        monkeypatch.setenv("MESHKIT_LAB_DIR", name)
        assert lab_folder() == tmp_path / "disk" / "lab"


CLUSTERS = (Cluster("aks", 1, node_count=4), Cluster("eks", 2, node_count=2), Cluster("gke", 3))


@pytest.mark.parametrize(
    ("name", "nodes"),
    [("aks-2", ["aks-2"]), ("aks-a", ["aks-1", "aks-4"]), ("eks", ["eks-1", "eks-2"]), ("gke", ["gke"])],
)
def test_place_contains_its_nodes(name, nodes):
    assert [node.name for node in topology.find_place(name, CLUSTERS).nodes] == nodes


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("eks-c", "eks has no node or zone 'eks-c', only eks-a, eks-b, eks-1, eks-2"),
        ("aks-0", "aks has no node or zone 'aks-0'"),
        ("gke-1", "the lab has no cluster, zone or node 'gke-1'"),
        ("b", "the lab has no cluster, zone or node 'b'"),
    ],
)
def test_unknown_place_is_refused(name, message):
    with pytest.raises(UsageError, match=message) as raised:
        topology.find_place(name, CLUSTERS)

    assert raised.value.hint.endswith("meshkit lab status")


@pytest.mark.parametrize(
    ("a", "b", "message"),
    [
        ("aks", None, "needs a second end"),
        ("aks-1", "aks-1", "two different ends"),
        ("aks-1", "eks-a", "load balancers are between their clusters"),
        ("aks-a", "aks-4", "the node is in the zone"),
    ],
)
def test_impossible_link_is_refused(a, b, message):
    with pytest.raises(UsageError, match=message):
        topology.check_link(topology.find_place(a, CLUSTERS), b and topology.find_place(b, CLUSTERS))


@pytest.mark.parametrize(
    ("cut", "ends", "expected"),
    [
        (("eks", "aks-2"), ("aks-2", "*"), [("aks-2", "eks")]),
        (("aks-2", "eks"), ("aks", "eks"), [("aks-2", "eks")]),
        (("*", "aks-b"), ("aks-2", "eks"), [("aks-b", "*")]),
        (("aks-2", "eks"), ("aks-1", "eks"), []),
        (("aks-2", "eks"), ("eks", "aks-2"), []),
    ],
)
def test_other_cuts_between_the_same_nodes_are_listed(monkeypatch, cut, ends, expected):
    monkeypatch.setattr(wan, "links", lambda: {cut: wan.Link(cut=True), ("aks", "gke"): wan.Link()})
    monkeypatch.setattr(cluster_registry, "list_clusters", lambda: CLUSTERS)

    assert lab.list_other_cuts(*ends) == expected
