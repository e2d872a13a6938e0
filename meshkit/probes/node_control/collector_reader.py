"""Read the results of scheduled probes from a cluster's node collector."""

from __future__ import annotations

import json
from dataclasses import replace
from http import HTTPStatus

from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import is_ready, kubectl
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import COLLECTOR, COLLECTOR_SELECTOR
from meshkit.probes.nodes.node_results import NodeResults
from meshkit.probes.pod.node_protocol import METRICS_PORT


def read_results(session: AnySession, cluster: Cluster) -> NodeResults | None:
    """Return the latest results of a cluster's nodes, or None if its schedule has no probes from nodes."""
    kube = session.kube[cluster.name]
    listed = kube.list("Pod", cluster.namespace, selector=COLLECTOR_SELECTOR)
    pods = [pod for pod in listed if not pod["metadata"].get("deletionTimestamp")]
    if not pods and kube.get(Ref("Deployment", COLLECTOR, cluster.namespace)) is None:
        return None
    hint = f"look for the cause: {kubectl(cluster.context, cluster.namespace)} describe pods -l {COLLECTOR_SELECTOR}"
    pod = next(filter(is_ready, pods), None)
    if pod is None:
        raise UnreachableError("the node collector is not ready", hint=hint, scope=cluster.name)
    status, body = kube.pod_get(pod["metadata"]["name"], cluster.namespace, METRICS_PORT, "/results")
    if status != HTTPStatus.OK:
        raise UnreachableError(f"the node collector returned HTTP status {status}", hint=hint, scope=cluster.name)
    try:
        return replace(NodeResults.from_json(json.loads(body)), cluster=cluster.name)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UnreachableError("can't parse the response of the node collector", hint, scope=cluster.name) from error
