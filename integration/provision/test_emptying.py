"""Test the deletion of load balancers and volumes in a real cluster."""

import pytest
from lab_clusters import pod, service

from meshkit.base.errors import DeadlineError
from meshkit.base.events import ignore
from meshkit.clusters import clients
from meshkit.clusters.cluster import PlainCluster
from meshkit.provision import cluster_losses
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import ClusterSpec

pytestmark = pytest.mark.lab
STORAGE = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}


def create_database():
    """Return a StatefulSet, which re-creates its pod and its claim."""
    template = {key: value for key, value in pod("db", "sleep 9999").items() if key in ("metadata", "spec")}
    claims = [{"metadata": {"name": "data"}, "spec": STORAGE}]
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": template, "volumeClaimTemplates": claims}
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


def create_unclaimed_volume(name, policy):
    source = {"csi": {"driver": "ebs.csi.aws.com", "volumeHandle": name}, "persistentVolumeReclaimPolicy": policy}
    spec = {"accessModes": STORAGE["accessModes"], "capacity": {"storage": "1Mi"}, "storageClassName": "x", **source}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


def test_empty_deletes_what_it_can_and_lists_the_rest(empty, monkeypatch):
    name = empty.names[0]
    empty.meshkit("lab", "up", name)
    monkeypatch.setenv("KUBECONFIG", str(empty.kubeconfig))
    stuck = service("stuck", "LoadBalancer", 81)
    stuck["metadata"]["finalizers"] = ["example.com/cloud"]
    volumes = create_unclaimed_volume("vol-1", "Retain"), create_unclaimed_volume("vol-2", "Delete")
    empty.apply(name, "default", create_database(), *volumes, service("web", "LoadBalancer", 80), stuck)
    empty.kubectl(name, "rollout", "status", "statefulset/db")
    impatient, patient = (clients.connect([PlainCluster(name, name)], ignore, seconds) for seconds in (0, 600))
    record = Record(name, name, ClusterSpec(cloud="aws"))

    with pytest.raises(cluster_losses.UnplannedError, match="persistentvolumeclaim/data-db-0"):
        cluster_losses.empty_cluster(impatient, record, force=True)
    assert "deletionTimestamp" not in empty.get(name, "service/stuck")["metadata"]
    planned = cluster_losses.read(patient.kube[name], record).deletions
    assert [each.kind for each in planned] == ["Cluster", "PersistentVolumeClaim", "PersistentVolume"]
    for session in (impatient, patient):
        session.approvals.add(planned)

    with pytest.raises(DeadlineError, match="service/stuck"):
        cluster_losses.empty_cluster(impatient, record, force=False)
    assert "deletionTimestamp" not in empty.get(name, "pvc/data-db-0")["metadata"]
    assert "service/stuck in namespace default" in cluster_losses.empty_cluster(impatient, record, force=True)

    empty.kubectl(name, "patch", "service/stuck", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    left = cluster_losses.empty_cluster(patient, record, force=False)
    assert {"volume vol-1 with reclaim policy Retain", "volume vol-2 with reclaim policy Delete"} <= set(left)
    assert empty.kubectl(name, "get", "service,pvc", "-o", "name").split() == ["service/kubernetes"]
