"""Leave a Kubernetes event for a command that changes something, so that outages can list it as a coincidence."""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from functools import partial

from meshkit.base.kubernetes import COMMAND_REASON
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.lease import get_operator
from meshkit.clusters.session import AnySession

TIMEOUT_S = 3.0
"""The time by which an unreachable cluster may delay the command."""


def record(session: AnySession, command: str, config_map: str, clusters: Iterable[Cluster] | None = None) -> None:
    """Create an event for a ConfigMap in those clusters (default: all) that have it. Errors don't stop the command."""

    def create(cluster: Cluster) -> None:
        kube = session.kube[cluster.name]
        if kube.get(Ref("ConfigMap", config_map, cluster.namespace)) is None:
            return
        subject = {"apiVersion": "v1", "kind": "ConfigMap", "name": config_map, "namespace": cluster.namespace}
        kube.create(
            {
                "apiVersion": "v1",
                "kind": "Event",
                "metadata": {"name": f"meshkit.{uuid.uuid4().hex[:16]}", "namespace": cluster.namespace},
                "involvedObject": subject,
                "type": "Normal",
                "reason": COMMAND_REASON,
                "message": f"{get_operator()} ran meshkit {command}",
                "source": {"component": "meshkit"},
                "lastTimestamp": f"{kube.clock():%Y-%m-%dT%H:%M:%SZ}",
            }
        )

    chosen = session.clusters if clusters is None else clusters
    call_all({each.name: partial(create, each) for each in chosen}, TIMEOUT_S)
