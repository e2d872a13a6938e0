"""Check the readiness, leaders and versions of Consul servers."""

from __future__ import annotations

from meshkit.base.model.federation_state import DatacenterState, FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.mesh.checks import origins
from meshkit.mesh.checks.check import Check
from meshkit.mesh.consul import upgrades

READ_LOGS = "read the server logs: {kubectl} logs -l component=server --prefix --tail 50"
UPGRADE = f"upgrade Consul: meshkit upgrade --consul-version {upgrades.NEWEST}"


def _find_unreachable(state: FederationState) -> Problems:
    return (Problem(dc.consul_error, dc.name) for dc in state.datacenters if dc.consul_error)


def _find_not_ready(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if not dc.error and not dc.servers:
            yield Problem(f"{dc.name}: no Consul server is running", dc.name)
        for server in dc.servers:
            if not server.healthy:
                yield Problem(f"{dc.name}: {server.name} is not ready", dc.name)


def _find_no_leader(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.consul and not dc.consul.leader:
            yield Problem(f"{dc.name}: the Consul servers have no leader", dc.name)


def has_fixed_consul(dc: DatacenterState) -> bool:
    """Return whether a datacenter's nodes have only one version of Consul, so that an upgrade is impossible."""
    platform = get_platform(dc.platform)
    return bool(platform and platform.fixed_consul)


def _find_unsupported(state: FederationState) -> Problems:
    for dc in state.datacenters:
        why = upgrades.explain_end_of_support(dc.consul_version, state.seen_at.date())
        if why and not has_fixed_consul(dc):
            yield Problem(f"{dc.name}: {why}", dc.name, fix=dc.upgrade_hint)


CHECKS = (
    Check(
        code="server_not_ready",
        category="servers",
        fact="all Consul servers are ready",
        fix="find out why pods are missing or not ready: {kubectl} describe statefulsets,pods -l component=server",
        detect=_find_not_ready,
        caused_by=origins.SERVER_HOST,
        needs="cluster",
    ),
    Check(
        code="server_not_responding",
        category="servers",
        fact="Consul servers respond in all datacenters",
        fix=READ_LOGS,
        detect=_find_unreachable,
        caused_by=(*origins.SERVER_HOST, "certificate_invalid", "server_not_ready", "primary_differs"),
        needs="cluster",
        codes=frozenset({"servers_unreachable"}),
    ),
    Check(
        code="leader_missing",
        category="servers",
        fact="all datacenters have a Consul leader",
        fix=READ_LOGS,
        detect=_find_no_leader,
        caused_by=(*origins.SERVER_HOST, "server_not_ready"),
        codes=frozenset({"no_leader"}),
    ),
    Check(
        code="consul_unsupported",
        category="servers",
        fact="HashiCorp still supports the Consul version of each datacenter outside the lab",
        fix=UPGRADE,
        detect=_find_unsupported,
        severity="warning",
    ),
)
