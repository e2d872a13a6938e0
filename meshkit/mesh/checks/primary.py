"""Check that all datacenters have the same primary, and report what a promotion has left to do."""

from __future__ import annotations

from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.check import Check


def _find_unfinished(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.promotion:
            text = f"the promotion {dc.promotion} is unfinished, so other changes are refused"
            yield Problem(text, dc.name, fix=f"wait for the command, or continue it: {dc.promotion.command}")


def _find_other_primary(state: FederationState) -> Problems:
    primary = next((dc for dc in state.datacenters if dc.primary), None)
    if primary is None or primary.promotion:
        return
    for dc in state.datacenters:
        if dc.marked_primary not in ("", primary.name):
            text = f"{dc.name}: the cluster's primary is {dc.marked_primary}, but this machine's is {primary.name}"
            fix = f"if your team has promoted it, update this machine's state: meshkit promote {dc.marked_primary}"
            yield Problem(text, dc.name, fix=fix)
        elif dc.consul and dc.consul.primary not in ("", primary.name):
            yield Problem(f"{dc.name}: the servers' primary is {dc.consul.primary} instead of {primary.name}", dc.name)


def _find_former(state: FederationState) -> Problems:
    for name in (name for dc in state.datacenters for name in dc.former_primaries):
        yield Problem(
            f"the former primary {name} was unreachable when it was replaced, so its cluster may still run Consul",
            fix=f"if the cluster is gone, run meshkit leave {name} --skip {name}. If it has returned, delete its old "
            f"data with meshkit leave {name}, then let it rejoin: meshkit federate {name}",
        )


CHECKS = (
    Check(
        code="promotion_unfinished",
        category="primary",
        fact="no promotion is unfinished",
        fix="continue the promotion with the command that this report names: meshkit status",
        detect=_find_unfinished,
        needs="cluster",
        severity="warning",
    ),
    Check(
        code="primary_differs",
        category="primary",
        fact="all datacenters have the same primary",
        fix="restore the servers' settings: meshkit federate",
        detect=_find_other_primary,
    ),
    Check(
        code="former_primary_left",
        category="primary",
        fact="no former primary still has its old data",
        fix="delete the data in its cluster with the command that this report names: meshkit status",
        detect=_find_former,
        needs="cluster",
        severity="warning",
    ),
)
