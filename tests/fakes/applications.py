"""Create pods of applications as the official chart's injector leaves them."""

from __future__ import annotations

from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import Manifest


def inject(cluster: FakeCluster, name: str, ca: str = "", owner: str = "") -> Manifest:
    """Start a pod with a sidecar in the namespace shop. ``owner`` is kind/name."""
    kind, _, owner_name = owner.partition("/")
    labels = {"consul.hashicorp.com/connect-inject-status": "injected", "pod-template-hash": "5d8f"}
    owners = [{"kind": kind, "name": owner_name, "uid": owner}] if owner else []
    running = {"running": {"startedAt": cluster.time.isoformat()}}
    return cluster.put(
        {
            "kind": "Pod",
            "metadata": {"name": name, "namespace": "shop", "labels": labels, "ownerReferences": owners},
            "spec": {"initContainers": [{"name": "init", "env": [{"name": "CONSUL_CACERT_PEM", "value": ca}]}]},
            "status": {"phase": "Running", "containerStatuses": [{"name": "consul-dataplane", "state": running}]},
        }
    )
