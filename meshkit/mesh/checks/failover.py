"""Check services that fail over to other datacenters."""

from __future__ import annotations

from meshkit.base.model.federation_state import ConsulState, FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.check import Check
from meshkit.mesh.consul.config_entries import ANY


def _find_view(state: FederationState) -> tuple[str, ConsulState] | None:
    """Return the name and Consul state of a readable datacenter. All datacenters have the same failover settings."""
    found = [dc for dc in sorted(state.datacenters, key=lambda dc: not dc.primary) if dc.consul]
    return (found[0].name, found[0].consul) if found and found[0].consul else None


def _find_missing_targets(state: FederationState) -> Problems:
    if not (found := _find_view(state)):
        return
    name, view = found
    datacenters = {dc.name: dc for dc in state.datacenters}
    for failover in view.failovers:
        for target in failover.datacenters:
            if target not in datacenters:
                text = f"{failover.service} fails over to the unknown datacenter {target}"
                yield Problem(text, name, names={"service": failover.service})
                continue
            there = datacenters[target].consul
            if there and target not in there.unavailable and failover.service not in there.catalogs[target]:
                text = f"{failover.service} fails over to {target}, but does not run there"
                yield Problem(text, target, names={"service": failover.service})


def _find_denied(state: FederationState) -> Problems:
    if not (found := _find_view(state)):
        return
    name, view = found
    for failover in view.failovers:
        if not {failover.service, ANY} & view.accessible:
            yield Problem(
                f"no intention allows connections to {failover.service}", name, names={"service": failover.service}
            )


def _find_incomplete(state: FederationState) -> Problems:
    if not (found := _find_view(state)):
        return
    name, view = found
    for failover in view.failovers:
        if not failover.managed:
            text = f"{failover.service} does not fail over if the gateway or network of a datacenter fails"
            yield Problem(text, name, names={"service": failover.service})


CHECKS = (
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
        detect=_find_denied,
        severity="warning",
    ),
    Check(
        code="failover_incomplete",
        category="failover",
        fact="requests fail over if a datacenter is unreachable",
        fix="remove Failover from the service-resolver, then run: meshkit failover {service} --to nearest",
        detect=_find_incomplete,
        severity="warning",
    ),
)
