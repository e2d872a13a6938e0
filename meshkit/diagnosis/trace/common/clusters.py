"""Detect lost nodes and unreachable API servers on any path through a federation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation_state import LostNode, describe_lost_nodes
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Cause, Rank
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE


@dataclass(frozen=True)
class LostNodes:
    """A cluster's lost nodes, and the hop that has lost pods with them."""

    datacenter: str
    nodes: Sequence[LostNode]
    hop: Hop = CONTROL_PLANE
    has_replica: bool = True
    """Whether the hop has a pod on another node."""
    can_explain: bool = False
    """Whether the trace's request has failed, and may have gone to a lost node."""


@dataclass(frozen=True)
class UnreachableCluster:
    """A cluster whose API server doesn't respond."""

    datacenter: str
    error: MeshkitError | None
    can_explain: bool = False


def _detect_lost_nodes(lost: LostNodes) -> Problems:
    partly: Severity = "suspected" if lost.can_explain else "warning"
    yield Problem(
        f"{lost.datacenter}: {describe_lost_nodes(lost.nodes)}",
        lost.datacenter,
        lost.hop,
        names={"node": lost.nodes[0].name},
        severity=partly if lost.has_replica else "error",
    )


def _detect_unreachable(cluster: UnreachableCluster) -> Problems:
    reason = f": {cluster.error.text}" if cluster.error else ""
    text = f"can't reach the API server of {cluster.datacenter}{reason}"
    yield Problem(text, cluster.datacenter, severity="suspected" if cluster.can_explain else None)


NODE_LOST = Cause(
    "node_lost",
    hop=CONTROL_PLANE,
    fact="a node with pods of the mesh doesn't respond",
    symptom="replicas on other nodes take over. Until Kubernetes notices the loss, some connections can time out",
    evidence="Kubernetes reports the node as NotReady, or port forwards to the node fail while other nodes respond",
    fix="start or replace the node; the mesh then recovers by itself. Check the node with: "
    "{kubectl_all} describe node {node}",
    detect=_detect_lost_nodes,
    severity="warning",
    rank=Rank.ROOT,
)
CLUSTER_UNREACHABLE = Cause(
    "cluster_unreachable",
    hop=CONTROL_PLANE,
    fact="meshkit can't reach a cluster's API server",
    symptom="parts of the path can't be checked, but the mesh itself may work",
    evidence="requests to the API server in the kubeconfig context fail",
    fix="check your VPN, credentials and kubeconfig: {kubectl_all} get nodes",
    detect=_detect_unreachable,
    severity="note",
)
