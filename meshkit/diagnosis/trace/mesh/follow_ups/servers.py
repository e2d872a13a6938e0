"""Find out why the Consul servers of two datacenters don't reach each other, or have different data."""

from __future__ import annotations

from functools import partial

from meshkit.base.kubernetes import kubectl
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.engine.cause import SERVER_LOGS, Conclusion
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.follow_ups import logs, network
from meshkit.diagnosis.trace.mesh import components, settings
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.collect.control_plane import WAN_TIMEOUT_S
from meshkit.diagnosis.trace.mesh.evidence import GATEWAYS, Entries, PathEnd
from meshkit.diagnosis.trace.mesh.follow_ups import reasons, workloads
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.diagnosis.trace.mesh.token_check import REPLICATION
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT

RPC_PORT = 8300
OVER = "repeat the trace, because the problem has ended"


def explain_policies(subject: Subject) -> Conclusion | None:
    """Return a NetworkPolicy that separates the Consul servers from their own mesh gateway."""
    for side in (each for each in subject.evidence.sides if each.reachable):
        end = subject.move(side, CONTROL_PLANE)
        servers = end.list_servers()
        gateways = list_manifests(side.gateway_pods)
        for clients, targets, port in ((servers, gateways, GATEWAY_CONTAINER_PORT), (gateways, servers, RPC_PORT)):
            found = network.explain_policies(end.kube, clients, targets, port)
            if found and found.fix:
                return found
    return None


def repeat_query(subject: Subject) -> Conclusion:
    """Query the destination's datacenter again, to tell a short delay from a lasting failure."""
    there = subject.evidence.route.destination
    consul = subject.context.consul(subject.side.datacenter)
    _, errors = call_all({there: partial(consul.health, there.service, there.datacenter)}, WAN_TIMEOUT_S)
    if errors:
        return Conclusion(f"a second query failed too: {logs.clean(errors[there].text)}")
    return Conclusion("a second query succeeded", OVER)


def quote_error(pattern: str, subject: Subject) -> Conclusion | None:
    """Return the servers' latest error that matches a pattern, with the command that shows its context."""
    command = f"{kubectl(subject.side.context, subject.side.namespace)} {SERVER_LOGS}"
    fix = f"correct the error that the server has logged. Read the whole log: {command}"
    return logs.quote_problem(subject.kube, subject.list_servers(), pattern, fix=fix)


def explain_replication(subject: Subject) -> Conclusion | None:
    """Return the token or the connection that keeps a secondary datacenter from exchanging data with the primary."""
    evidence = subject.evidence
    for side in (each for each in evidence.sides if not each.primary):
        checks = [each for each in evidence.tokens if (each.holder, each.datacenter) == (REPLICATION, side.datacenter)]
        is_rejected = side.consul is not None and "ACL not found" in side.consul.replication
        if is_rejected or REPLICATION in side.unknown_tokens or any(not each.accessor for each in checks):
            text = f"Consul doesn't have the replication token of {side.datacenter}"
            return Conclusion(text, "create the token again: meshkit federate")
        if any(each.unmet for each in checks):
            text = f"the replication token of {side.datacenter} lacks a right"
            return Conclusion(text, "restore the token and its policy: meshkit federate")
    if any(side.primary for side in evidence.sides):
        return reasons.find_separation(subject) or explain_policies(subject)
    return reasons.find(reasons.SERVERS_DOWN, subject) or explain_policies(subject)  # replication uses other links


def compare_again(subject: Subject) -> Conclusion | None:
    """Return whether the differing config entries have been replicated during the trace."""
    differing = [(kind, name) for kind, name, _ in settings.list_differences(subject.evidence)]
    if not differing:
        return None

    def read(side: PathEnd) -> Entries:
        consul = subject.context.consul(side.datacenter)
        kinds = {kind: consul.config_entries(kind) for kind in dict(differing)}
        return settings.select_entries(kinds, subject.evidence.route.source.service, {name for _, name in differing})

    if read(subject.evidence.source) == read(subject.evidence.destination):
        return Conclusion("the entries are equal by now", OVER)
    return Conclusion("the entries still differ at the end of the trace")


def explain_registration(subject: Subject) -> Conclusion | None:
    """Return why a mesh gateway is missing in the catalog of its own datacenter."""
    evidence = subject.evidence
    for side, hop in list_gateways(evidence):
        if side.consul and not side.consul.lan_gateways and not evidence.find_error(GATEWAYS, side.datacenter):
            gateway = subject.move(side, hop)
            found = reasons.find_in_datacenter({"token_lost", "gateway_down", "gateway_unaddressed"}, gateway)
            text = f"the mesh gateway of {side.datacenter} is not registered in its own datacenter"
            return found or Conclusion(text, workloads.create_restart_fix(gateway))
    return None


def explain_roots(subject: Subject) -> Conclusion | None:
    """Tell a sidecar with other roots than its datacenter from datacenters with different roots."""
    evidence = subject.evidence
    roots = [side.consul.roots for side in evidence.sides if side.consul and side.consul.roots]
    if roots and not frozenset.intersection(*roots):
        secondary = subject.move(next(side for side in evidence.sides if not side.primary), CONTROL_PLANE)
        return explain_replication(secondary) or quote_error(r"(?i)intermediate|root|connect\.ca", secondary)
    for side, hop in components.list_sidecars(evidence):
        trusted = side.sidecar.trusted if side.sidecar else frozenset()
        if trusted and side.consul and side.consul.roots and trusted.isdisjoint(side.consul.roots):
            text = f"the {hop} trusts no CA root of its own datacenter"
            return Conclusion(text, _create_certificate_fix(subject.move(side, hop)))
    if len(roots) == len(evidence.sides):
        return Conclusion("the Consul servers have a common CA root", _create_certificate_fix(subject))
    return None


def _create_certificate_fix(subject: Subject) -> str:
    restart = workloads.advise_resync(subject)
    return restart.fix if restart else f"connect the {subject.finding.hop} to this federation's Consul servers"
