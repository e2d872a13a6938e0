"""List the follow-ups of each cause, in the order in which they run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.diagnosis.trace.follow_ups.conclusion import Origins, Step, follow_up, identify
from meshkit.diagnosis.trace.mesh.causes.control_plane import VOLUME_FULL
from meshkit.diagnosis.trace.mesh.diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.diagnosis.trace.mesh.follow_ups import (
    configuration,
    connections,
    dns,
    reasons,
    routing,
    servers,
    workloads,
    xds,
)
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.mesh.federation.context import Context

Steps = Sequence[Callable[[Subject], Conclusion | None]]

SERVICE: Steps = (workloads.explain_pod, workloads.quote_service)
SERVERS: Steps = (
    partial(reasons.find_in_datacenter, {VOLUME_FULL}),
    workloads.explain_servers,
    partial(workloads.quote_servers, "raft|leader"),
)
REPLICATION: Steps = (servers.explain_replication, partial(servers.quote_error, "(?i)replicat"))
DIFFERENCE: Steps = (servers.compare_again, *REPLICATION)
WAN: Steps = (reasons.find_separation, servers.explain_policies)
XDS: Steps = (
    partial(reasons.find_in_datacenter, reasons.SERVERS_DOWN),
    xds.explain_token,
    xds.explain_policies,
    xds.explain_log,
    xds.explain_connections,
)
OUTDATED_ENVOY: Steps = (*XDS, workloads.advise_resync)

STEPS: dict[str, Steps] = {
    "authorization_denied": (configuration.mention_customizations,),
    "clock_skew": (workloads.name_node,),
    "cluster_dns_down": (connections.explain_dns,),
    "config_differs": DIFFERENCE,
    "consul_dns_slow": (connections.explain_dns,),
    "destination_not_registered": (configuration.suggest_service,),
    "dns_not_forwarded": (dns.explain_forwarding,),
    "envoy_hangs": (workloads.advise_restart,),
    "envoy_reply": (configuration.find_customizations,),
    "envoy_slow": (workloads.explain_throttling,),
    "failover_active": (routing.find_outage, routing.explain_instances, routing.explain_ejection),
    "fault_injected": (configuration.find_customizations,),
    "gateway_critical": (workloads.explain_gateways,),
    "gateway_degraded": (workloads.explain_gateways,),
    "gateway_down": (workloads.explain_gateways,),
    "gateway_no_route": (partial(reasons.find, {"gateway_not_known"}), reasons.find_separation, *OUTDATED_ENVOY),
    "gateway_not_known": (
        servers.explain_registration,
        servers.explain_replication,
        partial(servers.quote_error, "(?i)federation.state"),
    ),
    "gateway_partly_reachable": (connections.compare_gateways,),
    "gateway_pod_unreachable": (connections.compare_gateways,),
    "gateway_port_blocked": (connections.explain_source_ranges,),
    "gateway_port_refused": (connections.explain_public_service,),
    "gateway_unaddressed": (connections.explain_public_service,),
    "gateway_unknown_service": OUTDATED_ENVOY,
    "handshake_blocked": (connections.rule_out_mtu,),
    "health_critical": (workloads.explain_pod,),
    "instance_unreachable": (connections.compare_instances,),
    "intention_not_applied": OUTDATED_ENVOY,
    "intention_not_replicated": DIFFERENCE,
    "intention_permissions": (configuration.list_permissions,),
    "leaf_expired": OUTDATED_ENVOY,
    "leaf_expiring": XDS,
    "network_slow": (connections.rule_out_nodes,),
    "no_endpoint": (
        routing.find_outage,
        partial(reasons.find, {"servers_apart", "endpoint_ejected", "redirect_dead"}),
        routing.explain_instances,
        *OUTDATED_ENVOY,
    ),
    "no_leader": SERVERS,
    "packets_dropped": (connections.explain_dropped,),
    "rate_limited": (configuration.find_customizations,),
    "rbac_denied": (routing.explain_denial, *OUTDATED_ENVOY),
    "redirect_dead": (configuration.find_routing_entry,),
    "replication_stopped": REPLICATION,
    "roots_differ": (servers.explain_roots,),
    "route_missing": (configuration.find_customizations, configuration.find_routing_entry),
    "servers_apart": (
        *WAN,
        servers.repeat_query,
        partial(reasons.find, {"gossip_key_differs", "wan_member_failed"}),
        partial(servers.quote_error, "(?i)rpc|gateway"),
    ),
    "servers_unreachable": SERVERS,
    "service_address_dead": (connections.explain_kube_proxy,),
    "service_closes": SERVICE,
    "service_errors": (workloads.quote_service,),
    "service_not_listening": SERVICE,
    "service_refuses": SERVICE,
    "service_slow": (workloads.quote_service, workloads.explain_throttling, workloads.advise_profiling),
    "sidecar_down": (workloads.explain_pod,),
    "sidecar_missing": (workloads.name_pod_without_sidecar,),
    "sidecar_unreachable": (workloads.explain_pod, workloads.quote_envoy),
    "sni_unknown": (routing.explain_sni, *OUTDATED_ENVOY),
    "source_not_registered": (configuration.suggest_service,),
    "source_sidecar_missing": (workloads.name_pod_without_sidecar,),
    "tls_differs": (configuration.find_tls_settings,),
    "upstream_failed": (workloads.quote_envoy,),
    "wan_member_failed": WAN,
    "wrong_san": (workloads.name_registered_pod,),
    "xds_disconnected": XDS,
    "xds_never_configured": OUTDATED_ENVOY,
    "xds_rejected": (xds.explain_rejection,),
    "xds_warming": (partial(reasons.find, {"servers_apart"}), *XDS),
}


def conclude(context: Context, evidence: Evidence) -> Diagnosis:
    """Return the diagnosis of a path after the follow-ups of its findings."""
    diagnosis = diagnose(evidence)
    findings = [each for each in (diagnosis.cause, *diagnosis.other_findings) if each]
    return follow_up(diagnosis, partial(_list_steps, context, evidence, findings))


def create_origins(context: Context, evidence: Evidence, findings: Sequence[Finding]) -> Origins:
    """Return the steps of a path's findings, for issues that several paths can share."""
    return dict.fromkeys(map(identify, findings), partial(_list_steps, context, evidence, findings))


def _list_steps(context: Context, evidence: Evidence, findings: Sequence[Finding], finding: Finding) -> list[Step]:
    others = [each for each in findings if each.severity != "note" and identify(each) != identify(finding)]
    subject = Subject(context, evidence, finding, others)
    return [partial(step, subject) for step in STEPS.get(finding.code, ()) if subject.side.reachable]
