"""Check which probes can run from every node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.config.units import format_duration
from meshkit.base.errors import UsageError
from meshkit.probes.evaluation.layers import LAYERS, NETWORK
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, LAYER_PROBES, SERVICE, ProbeSpec

CHOICES = ("node", "zone")


def check_by(by: str) -> None:
    """Raise UsageError unless this is a value of ``--by``."""
    if by not in CHOICES:
        raise UsageError(f"--by: unknown value {by!r}", hint=f"use {' or '.join(CHOICES)}")


def find_obstacle(spec: ProbeSpec, *, scheduled: bool) -> str:  # noqa: PLR0911 - one for each obstacle
    """Return why the agents of nodes can't run an entry, or an empty string."""
    if spec.kind == SERVICE or spec.target.get("identity") or spec.target.get("verify") == "mesh":
        return "the agents of nodes have no identity in the mesh"
    if spec.find_references():
        return "the agents of nodes get no secrets"
    if spec.target.get("route", {}).get("source"):
        return "each node has another source address"
    if spec.kind == "path":
        return "path probes need privileges that the agents of nodes don't have"
    if spec.kind == LAYER_PROBES and NETWORK not in spec.layers:
        return f"the agents of nodes probe only the layer {NETWORK}"
    if scheduled and spec.every_s >= CRON_JOB_FROM_S:
        return f"the agents of nodes need an interval below {format_duration(CRON_JOB_FROM_S)}"
    return ""


def require_for_nodes(spec: ProbeSpec, by: str) -> ProbeSpec:
    """Return the probes of one run from every node, or raise UsageError."""
    obstacle = find_obstacle(spec, scheduled=False)
    if spec.kind == LAYER_PROBES and spec.layers not in (tuple(LAYERS), (NETWORK,)):
        obstacle = f"the agents of nodes probe only the layer {NETWORK}"
    if obstacle:
        raise UsageError(f"--by: {obstacle}", hint="remove --by, or probe a cluster or an address")
    return replace(spec, by=by)


def apply_by(wanted: Sequence[ProbeSpec], by: str) -> tuple[ProbeSpec, ...]:
    """Return a schedule in which all suitable entries also run from every node. An empty ``by`` changes nothing."""
    if not by:
        return tuple(wanted)
    check_by(by)
    obstacles = [find_obstacle(spec, scheduled=True) for spec in wanted]
    if all(obstacles):
        raise UsageError(f"--by: no entry can run from nodes: {obstacles[0]}", hint="remove --by, or add an entry")
    return tuple(spec if why else replace(spec, by=spec.by or by) for spec, why in zip(wanted, obstacles, strict=True))
