"""Detect packet loss and latency in the network hop of any path."""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.model.problems import Problem, Problems
from meshkit.base.model.thresholds import SLOW_ROUND_TRIP_S, is_lossy
from meshkit.diagnosis.trace.engine.cause import Cause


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
