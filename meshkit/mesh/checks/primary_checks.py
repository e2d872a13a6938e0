"""Check the primary datacenter's role, and the settings that the other datacenters replicate from it.

All clusters and servers must name the same primary, and a promotion must have left nothing to do. Each datacenter
must receive the ACL tokens, the mesh gateway mode and the default-deny intention. A service with failover must run in
its failover datacenters, and an intention must allow connections to it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from meshkit.base.model.federation_state import ConsulState, FederationState, ServiceFailover
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks import health_check, link_checks
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.consul import acl
from meshkit.mesh.consul.config_entries import ANY, GATEWAY_MODE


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


PRIMARY_CHECKS = (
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


NO_CONNECTION = re.compile(
    r"failed to get conn|No path to datacenter|no server currently reachable|No cluster leader"
    r"|i/o (timeout|deadline)|connection (refused|reset)|EOF"
)
"""Consul's errors for a request that the primary datacenter hasn't answered."""
REFUSED_TOKEN = re.compile(r"ACL not found|Permission denied")
"""Consul's errors for a replication token that the primary refuses."""


def _find_replication_problem(state: FederationState) -> Problems:
    primary = next((dc.name for dc in state.datacenters if dc.primary), "")
    for dc in state.datacenters:
        if not dc.consul or not (reason := dc.consul.replication):
            continue
        fix = ""
        if primary and NO_CONNECTION.search(reason):
            fix = (
                f"replication resumes by itself when the servers reach {primary} again. "
                f"{link_checks.format_trace(dc.name, primary)}"
            )
        is_misconfigured = reason == acl.REPLICATION_DISABLED or REFUSED_TOKEN.search(reason)
        causes = () if is_misconfigured else health_check.QUERY_FAULTS
        problem = Problem(f"{dc.name}: {reason}", dc.name, fix=fix, destination=primary, caused_by=causes)
        yield problem if is_misconfigured else link_checks.add_restart(state, problem)


def _find_wrong_gateway_mode(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.consul and dc.consul.gateway_mode != GATEWAY_MODE:
            text = (
                f"{dc.name}: the mesh gateway mode is {dc.consul.gateway_mode or 'not set'} instead of {GATEWAY_MODE}"
            )
            yield Problem(text, dc.name)


def _find_no_default_deny(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.consul and not dc.consul.default_deny:
            yield Problem(f"{dc.name}: no intention denies connections from * to *", dc.name)


SETTINGS_CHECKS = (
    Check(
        code="acl_replication_failed",
        category="settings",
        fact="ACL tokens are replicated from the primary datacenter",
        fix="check that the primary datacenter is healthy, then restore the replication token: meshkit federate",
        detect=_find_replication_problem,
        codes=frozenset({"replication_stopped"}),
    ),
    Check(
        code="gateway_mode_wrong",
        category="settings",
        fact="sidecars use the mesh gateway in their own datacenter",
        fix="restore the mesh gateway mode: meshkit federate",
        detect=_find_wrong_gateway_mode,
        codes=frozenset({"gateway_mode_none"}),
    ),
    Check(
        code="default_deny_missing",
        category="settings",
        fact="requests are denied unless an intention allows them",
        fix="restore the default intention: meshkit federate",
        detect=_find_no_default_deny,
    ),
)


def _list_failovers(state: FederationState) -> Iterator[tuple[str, ConsulState, ServiceFailover]]:
    """Yield each failover with the name and state of one readable datacenter. All datacenters have the same ones."""
    for dc in sorted(state.datacenters, key=lambda dc: not dc.primary):
        if dc.consul:
            yield from ((dc.name, dc.consul, failover) for failover in dc.consul.failovers)
            return


def _find_missing_targets(state: FederationState) -> Problems:
    datacenters = {dc.name: dc for dc in state.datacenters}
    for name, _, failover in _list_failovers(state):
        for target in failover.datacenters:
            if target not in datacenters:
                text = f"{failover.service} fails over to the unknown datacenter {target}"
                yield Problem(text, name, names={"service": failover.service})
                continue
            there = datacenters[target].consul
            if there and target not in there.unavailable and failover.service not in there.catalogs[target]:
                text = f"{failover.service} fails over to {target}, but does not run there"
                yield Problem(text, target, names={"service": failover.service})


def _find_denied_failovers(state: FederationState) -> Problems:
    for name, view, failover in _list_failovers(state):
        if not {failover.service, ANY} & view.accessible:
            yield Problem(
                f"no intention allows connections to {failover.service}", name, names={"service": failover.service}
            )


def _find_incomplete_failovers(state: FederationState) -> Problems:
    for name, _, failover in _list_failovers(state):
        if not failover.managed:
            text = f"{failover.service} does not fail over if the gateway or network of a datacenter fails"
            yield Problem(text, name, names={"service": failover.service})


FAILOVER_CHECKS = (
    Check(
        code="failover_service_missing",
        category="failover",
        fact="services run in all datacenters to which they fail over",
        fix="start the service in the failover datacenter, or choose other datacenters: "
        "meshkit failover {service} --to nearest",
        detect=_find_missing_targets,
        severity="warning",
    ),
    Check(
        code="failover_not_allowed",
        category="failover",
        fact="intentions allow connections to services with failover",
        fix="create an intention: meshkit allow SOURCE {service}",
        detect=_find_denied_failovers,
        severity="warning",
    ),
    Check(
        code="failover_incomplete",
        category="failover",
        fact="requests fail over if a datacenter is unreachable",
        fix="remove Failover from the service-resolver, then run: meshkit failover {service} --to nearest",
        detect=_find_incomplete_failovers,
        severity="warning",
    ),
)
