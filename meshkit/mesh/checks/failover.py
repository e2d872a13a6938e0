"""Check services that fail over to other datacenters."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.model.federation_state import ConsulState, FederationState
from meshkit.mesh.checks.check import Check, Violation
from meshkit.mesh.consul.config_entries import ANY


def _find_view(state: FederationState) -> tuple[str, ConsulState] | None:
    """Return the name and Consul state of a readable datacenter. All datacenters have the same failover settings."""
    found = [dc for dc in sorted(state.datacenters, key=lambda dc: not dc.primary) if dc.consul]
    return (found[0].name, found[0].consul) if found and found[0].consul else None


def _find_missing_targets(state: FederationState) -> Iterator[Violation]:
    if not (found := _find_view(state)):
        return
    name, view = found
    datacenters = {dc.name: dc for dc in state.datacenters}
    for failover in view.failovers:
        for target in failover.datacenters:
            if target not in datacenters:
                text = f"{failover.service} fails over to the unknown datacenter {target}"
                yield Violation(name, text, failover.service)
                continue
            there = datacenters[target].consul
            if there and target not in there.unavailable and failover.service not in there.catalogs[target]:
                text = f"{failover.service} fails over to {target}, but does not run there"
                yield Violation(target, text, failover.service)


def _find_denied(state: FederationState) -> Iterator[Violation]:
    if not (found := _find_view(state)):
        return
    name, view = found
    for failover in view.failovers:
        if not {failover.service, ANY} & view.accessible:
            yield Violation(name, f"no intention allows connections to {failover.service}", failover.service)


def _find_incomplete(state: FederationState) -> Iterator[Violation]:
    if not (found := _find_view(state)):
        return
    name, view = found
    for failover in view.failovers:
        if not failover.managed:
            text = f"{failover.service} does not fail over if the gateway or network of a datacenter fails"
            yield Violation(name, text, failover.service)


CHECKS = (
    Check(
        code="failover_service_missing",
        category="failover",
        fact="services run in all datacenters to which they fail over",
        hint="start the service in the failover datacenter, or choose other datacenters: "
        "meshkit failover {service} --to nearest",
        find_violations=_find_missing_targets,
        on_failure="warn",
    ),
    Check(
        code="failover_not_allowed",
        category="failover",
        fact="intentions allow connections to services with failover",
        hint="create an intention: meshkit allow SOURCE {service}",
        find_violations=_find_denied,
        on_failure="warn",
    ),
    Check(
        code="failover_incomplete",
        category="failover",
        fact="requests fail over if a datacenter is unreachable",
        hint="remove Failover from the service-resolver, then run: meshkit failover {service} --to nearest",
        find_violations=_find_incomplete,
        on_failure="warn",
    ),
)
