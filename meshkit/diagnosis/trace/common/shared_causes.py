"""Define the causes that several kinds of paths have: lost nodes, unreachable clusters, packet loss and latency.

Each cause reads a small record instead of a tracer's evidence. A tracer yields these records from a function with
``Causes.include``, which can also replace the code and the fix. A record's ``can_explain`` says that the trace's
request has failed in a way that fits, and turns the finding into a suspected cause.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation_state import LostNode, describe_lost_nodes
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.model.thresholds import SLOW_ROUND_TRIP_S, is_lossy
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


@dataclass(frozen=True)
class Link:
    """What TCP handshakes from the cluster ``source`` show about the network."""

    source: str
    destination: str
    sent: int = 0
    lost: int = 0
    rtt_s: float = 0.0
    watched_loss: str = ""
    """The description of a loss that only a long watch has seen."""
    can_explain: bool = False
    """Whether the trace's requests have failed in a way that the measured values can cause."""


def _detect_loss(link: Link) -> Problems:
    if is_lossy(link.lost, link.sent):
        text = f"{link.lost} of {link.sent} connections from {link.source} to {link.destination} lost a packet"
        yield Problem(text, link.source, severity="suspected" if link.can_explain else None)
    elif link.watched_loss:
        yield Problem(link.watched_loss, link.source)


def _detect_latency(link: Link) -> Problems:
    if link.rtt_s > SLOW_ROUND_TRIP_S:
        text = f"the round-trip time to {link.destination} is {1000 * link.rtt_s:.0f} ms"
        yield Problem(text, link.source, severity="suspected" if link.can_explain else None)


LOSS = Cause(
    "packet_loss",
    hop="network",
    fact="the network loses packets",
    symptom="some requests take a second longer, or time out",
    evidence="the kernel had to resend packets for several connections, and no full queue or failed pod explains that",
    fix="ask the network team to find the cause. Measure the loss in both directions with: meshkit probe matrix",
    detect=_detect_loss,
    severity="warning",
)
LATENCY = Cause(
    "network_slow",
    hop="network",
    fact=f"the round-trip time is over {1000 * SLOW_ROUND_TRIP_S:.0f} ms",
    symptom="requests take several round trips, so short timeouts expire",
    evidence="TCP handshakes are slower than between any two cloud regions",
    fix="ask the network team to check for a congested link or a detour. Rule out overloaded nodes first: "
    "{kubectl_all} describe nodes",
    detect=_detect_latency,
    severity="warning",
)
