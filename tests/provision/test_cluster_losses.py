"""Test which volumes are deleted with a cluster, and that only the planned ones are."""

from dataclasses import replace

import pytest

from fakes.backends import replace_backends
from meshkit.base.events import ignore
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.provision import cluster_losses
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import ClusterSpec

AKS = Record("aks", "mesh-aks-1", ClusterSpec(cloud="azure"))
DISK = "/subscriptions/1/resourceGroups/{}/providers/Microsoft.Compute/disks/a"
INSIDE = DISK.format("MESH-aks-1-nodes")
OUTSIDE = DISK.format("mesh-aks-1-nodes-backup")


def create_object(kind, name, namespace="", **spec):
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}


def create_volume(name, policy="Retain", **source):
    return create_object("PersistentVolume", name, persistentVolumeReclaimPolicy=policy, **source)


def create_claim(name, volume=""):
    return create_object("PersistentVolumeClaim", name, "default", volumeName=volume)


def describe_share(handle, **attributes):
    return {"csi": {"driver": "file.csi.azure.com", "volumeHandle": handle, "volumeAttributes": attributes}}


@pytest.fixture
def world(monkeypatch):
    return replace_backends(monkeypatch)


@pytest.fixture
def cluster(world):
    return world.clusters["aks"]


def plan(world):
    """Return a session that may delete what the cluster has now."""
    session = replace(clients.connect([PlainCluster("aks", "aks")], ignore, 60), clock=world.clock)
    session.approvals.add(cluster_losses.read(session.kube["aks"], AKS).deletions)
    return session


@pytest.mark.parametrize(
    ("source", "is_deleted"),
    [
        ({"csi": {"volumeHandle": INSIDE}}, True),
        ({"csi": {"volumeHandle": OUTSIDE}}, False),
        ({"azureDisk": {"diskURI": INSIDE}}, True),
        (describe_share("mesh-aks-1-nodes#account#share###default"), True),
        (describe_share("#account#share"), True),
        (describe_share("files#account#share"), False),
        (describe_share("unique"), True),
        (describe_share("unique", resourceGroup="files"), False),
        ({"nfs": {"server": "files.example.com"}}, False),
    ],
)
def test_azure_deletes_retained_volumes_in_group_of_nodes(cluster, source, is_deleted):
    cluster.put(create_volume("db", **source))
    cluster.put(create_claim("db", "db"))
    found = cluster_losses.read(cluster, AKS)
    final = [each.kind for each in found.deletions[1:] if each.is_final]
    assert final == ["PersistentVolumeClaim", "PersistentVolume"] * is_deleted
    assert bool(found.obstacle) == is_deleted


@pytest.mark.parametrize(("cloud", "names"), [("aws", ["local"]), ("lab", ["disk", "local"])])
def test_volumes_on_nodes_are_named(cluster, cloud, names):
    cluster.put(create_volume("disk", csi={"volumeHandle": "vol-1"}))
    cluster.put(create_volume("local", local={"path": "/mnt"}))
    found = cluster_losses.read(cluster, replace(AKS, spec=ClusterSpec(cloud=cloud)))
    assert ([each.name for each in found.deletions[1:]], found.obstacle) == (names, None)


def test_only_volumes_that_outlive_cluster_are_leftovers(world, cluster):
    for name, handle in (("inside", INSIDE), ("outside", OUTSIDE)):
        cluster.put(create_volume(name, csi={"volumeHandle": handle}))
        cluster.put(create_claim(name, name))
    assert cluster_losses.empty_cluster(plan(world), AKS, force=True) == (
        f"volume {OUTSIDE} with reclaim policy Retain",
    )


def test_leftovers_of_older_version_omit_what_azure_deletes():
    recorded = tuple(f"volume {each} with reclaim policy Retain" for each in (OUTSIDE, INSIDE, "mesh-aks-1-nodes#a#b"))
    assert cluster_losses.list_leftovers(replace(AKS, leftovers=recorded)) == recorded[:1]


@pytest.mark.parametrize("force", [False, True])
def test_claim_that_appears_while_balancers_are_deleted_stops_deletion(world, cluster, force):
    def add_claim():
        if not cluster.find(Ref("Service", "web", "default")):
            cluster.put(create_claim("new"))

    cluster.put(create_object("Service", "web", "default", type="LoadBalancer", ports=[{"port": 80}]))
    cluster.put(create_claim("old"))
    session = plan(world)
    cluster.controllers.append(add_claim)
    with pytest.raises(cluster_losses.UnplannedError, match="persistentvolumeclaim/new"):
        cluster_losses.empty_cluster(session, AKS, force=force)
    assert len(cluster.every("PersistentVolumeClaim")) == 2


def test_volume_that_is_no_longer_retained_stops_deletion(world, cluster):
    source = {"csi": {"volumeHandle": OUTSIDE}, "claimRef": {"name": "db", "namespace": "default"}}
    cluster.put(create_volume("db", **source))
    cluster.put(create_claim("db", "db"))
    session = plan(world)
    cluster.put(create_volume("db", "Delete", **source))
    with pytest.raises(cluster_losses.UnplannedError, match="persistentvolume/db"):
        cluster_losses.empty_cluster(session, AKS, force=False)
    assert cluster.every("PersistentVolumeClaim")
