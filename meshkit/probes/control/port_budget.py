"""Keep probes of other datacenters from using up the ports of their node's NAT.

Most of these probes open a connection to the other datacenter's gateway. Each one holds a port that the users'
connections to the same gateway need too. So meshkit's defaults take about a third of the ports.
"""

from __future__ import annotations

import math

from meshkit.base.platforms.nat_ports import HOLD_S, Nat
from meshkit.probes.evaluation.connection_layers import RPC
from meshkit.probes.probe_spec import LAYER_PROBES, SERVICE, ProbeSpec
from meshkit.probes.specs.probe_request import Pace

SHARE = 1 / 3
FOR_ONE_TARGET = 20
FOR_LAYERS = 15
"""The connections of a run with the default count. ``probe matrix`` adds three for each intention."""


def count_connections(spec: ProbeSpec) -> int:
    """Return the connections to one datacenter in each interval. Consul's requests use an open connection."""
    if spec.kind == LAYER_PROBES:
        return len(set(spec.layers) - {RPC})
    return 1 if spec.kind == SERVICE else 0


def fit_count(spec: ProbeSpec, timing: Pace) -> int | None:
    """Return the number of probes of each kind. Several layers share the default number, on all platforms."""
    connections = count_connections(spec)
    return FOR_LAYERS // connections if timing.has_usual_count and connections > 1 else timing.count


def count_ports(spec: ProbeSpec, timing: Pace) -> int:
    """Return how many ports a run holds at most."""
    rounds = math.ceil(min(timing.for_s or HOLD_S, HOLD_S) / spec.every_s)
    return count_connections(spec) * min(rounds, fit_count(spec, timing) or rounds)


def fit_interval_s(spec: ProbeSpec, timing: Pace, nat: Nat) -> float:
    """Return the interval of a run. Without a count, the default one grows if a node may have too few ports."""
    allowed = int(SHARE * nat.ports)
    if (
        not (timing.has_usual_interval and timing.count is None and nat.is_known)
        or count_ports(spec, timing) <= allowed
    ):
        return spec.every_s
    rounds = allowed // count_connections(spec)
    return math.ceil(10 * min(timing.for_s or HOLD_S, HOLD_S) / rounds) / 10


def get_node_interval_s(timing: Pace) -> float:
    """Return the shortest interval of a node's probes of other clusters, or 0 if the user has chosen their number."""
    return (timing.count or 0) * timing.interval_s / FOR_ONE_TARGET if timing.has_usual_count else 0.0


def is_risky(spec: ProbeSpec, timing: Pace, nat: Nat) -> bool:
    """Return whether a run can take most of the ports that a node of the platform has by default."""
    return nat.is_known and count_ports(spec, timing) > nat.ports / 2
