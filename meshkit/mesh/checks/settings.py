"""Check ACL replication, the mesh gateway mode and the default intention."""

from __future__ import annotations

import re

from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks import origins, wan
from meshkit.mesh.checks.check import Check
from meshkit.mesh.consul.config_entries import GATEWAY_MODE

NO_CONNECTION = re.compile(
    r"failed to get conn|No path to datacenter|no server currently reachable|No cluster leader"
    r"|i/o (timeout|deadline)|connection (refused|reset)|EOF"
)
"""Consul's errors for a request that the primary datacenter hasn't answered."""
WRONG_SETTINGS = re.compile(r"ACL not found|Permission denied|is disabled")


def _find_replication_problem(state: FederationState) -> Problems:
    primary = next((dc.name for dc in state.datacenters if dc.primary), "")
    for dc in state.datacenters:
        if not dc.consul or not (reason := dc.consul.replication):
            continue
        fix = ""
        if primary and NO_CONNECTION.search(reason):
            fix = f"repair the link to {primary}; replication then resumes. {wan.format_trace(dc.name, primary)}"
        causes = () if WRONG_SETTINGS.search(reason) else origins.QUERIES
        yield Problem(f"{dc.name}: {reason}", dc.name, fix=fix, destination=primary, caused_by=causes)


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


CHECKS = (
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
