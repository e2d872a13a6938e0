"""Give a fake cluster the objects of a feature in platforms.yaml, as its vendor installs them."""

from __future__ import annotations

from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import Ref

GROUPS = {
    "aws-controller": "elbv2.k8s.aws",
    "eks-auto-mode": "eks.amazonaws.com",
    "gke-autopilot": "auto.gke.io",
    "karpenter": "karpenter.sh",
    "openshift-dns": "operator.openshift.io",
}
KEYS = tuple(GROUPS)


def add(cluster: FakeCluster, key: str) -> None:
    """Add the feature's API group and objects."""
    cluster.groups.add(GROUPS[key])
    if key == "aws-controller":
        name = "aws-load-balancer-controller"
        metadata = {"name": name, "namespace": "kube-system", "labels": {"app.kubernetes.io/name": name}}
        template = {"metadata": {"labels": metadata["labels"]}, "spec": {"containers": []}}
        cluster.put({"kind": "Deployment", "metadata": metadata, "spec": {"replicas": 0, "template": template}})
    if key == "eks-auto-mode":
        names = {"kind": "NodeClass", "plural": "nodeclasses"}
        spec = {"group": GROUPS[key], "names": names, "scope": "Cluster", "versions": [{"name": "v1", "served": True}]}
        metadata = {"name": "nodeclasses.eks.amazonaws.com"}
        cluster.put({"kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec})
    if key == "gke-autopilot":
        for node in cluster.every("Node"):
            cluster.remove(Ref("Node", node["metadata"]["name"]))
            cluster.put(node | {"metadata": node["metadata"] | {"name": f"gk3-{node['metadata']['name']}"}})
