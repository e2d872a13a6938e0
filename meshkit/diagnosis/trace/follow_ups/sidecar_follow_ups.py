"""List the follow-ups of each cause between two sidecars, in the order in which they run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.follow_ups import sidecar_consul_steps, sidecar_pod_steps, sidecar_subject
from meshkit.diagnosis.trace.follow_ups.follow_up_runner import Origins, Step, follow_up, identify
from meshkit.diagnosis.trace.follow_ups.sidecar_subject import Subject
from meshkit.diagnosis.trace.mesh.causes.control_plane_causes import VOLUME_FULL
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.mesh.federation.context import Context

Steps = Sequence[Callable[[Subject], Conclusion | None]]

SERVICE: Steps = (sidecar_pod_steps.explain_pod, sidecar_pod_steps.quote_service)
SERVERS: Steps = (
    partial(sidecar_subject.find_local_reason, {VOLUME_FULL}),
    sidecar_pod_steps.explain_servers,
    partial(sidecar_pod_steps.quote_servers, "raft|leader"),
)
REPLICATION: Steps = (
    sidecar_consul_steps.explain_replication,
    partial(sidecar_consul_steps.quote_error, "(?i)replicat"),
)
DIFFERENCE: Steps = (sidecar_consul_steps.compare_again, *REPLICATION)
WAN: Steps = (sidecar_subject.find_separation, sidecar_consul_steps.explain_server_policies)
XDS: Steps = (
    partial(sidecar_subject.find_local_reason, sidecar_subject.SERVERS_FAILING),
    sidecar_consul_steps.explain_token,
    sidecar_consul_steps.explain_xds_policies,
    sidecar_consul_steps.explain_xds_log,
    sidecar_consul_steps.explain_xds_connections,
)
OUTDATED_ENVOY: Steps = (*XDS, sidecar_pod_steps.advise_resync)

STEPS: dict[str, Steps] = {
    "authorization_denied": (sidecar_consul_steps.mention_customizations,),
    "clock_skew": (sidecar_pod_steps.name_node,),
    "cluster_dns_down": (sidecar_pod_steps.explain_dns,),
    "config_differs": DIFFERENCE,
    "consul_dns_slow": (sidecar_pod_steps.explain_dns,),
    "destination_not_registered": (sidecar_consul_steps.suggest_service,),
    "dns_not_forwarded": (sidecar_pod_steps.explain_forwarding,),
    "envoy_hangs": (sidecar_pod_steps.advise_restart,),
    "envoy_reply": (sidecar_consul_steps.find_customizations,),
    "envoy_slow": (sidecar_pod_steps.explain_throttling,),
    "failover_active": (
        sidecar_consul_steps.find_outage,
        sidecar_consul_steps.explain_instances,
        sidecar_consul_steps.explain_ejection,
    ),
    "fault_injected": (sidecar_consul_steps.find_customizations,),
    "gateway_critical": (sidecar_pod_steps.explain_gateways,),
    "gateway_degraded": (sidecar_pod_steps.explain_gateways,),
    "gateway_down": (sidecar_pod_steps.explain_gateways,),
    "gateway_no_route": (
        partial(sidecar_subject.find_reason, {"gateway_not_known"}),
        sidecar_subject.find_separation,
        *OUTDATED_ENVOY,
    ),
    "gateway_not_known": (
        sidecar_consul_steps.explain_registration,
        sidecar_consul_steps.explain_replication,
        partial(sidecar_consul_steps.quote_error, "(?i)federation.state"),
    ),
    "gateway_partly_reachable": (sidecar_pod_steps.compare_gateways,),
    "gateway_pod_unreachable": (sidecar_pod_steps.compare_gateways,),
    "gateway_port_blocked": (sidecar_pod_steps.explain_source_ranges,),
    "gateway_port_refused": (sidecar_pod_steps.explain_public_service,),
    "gateway_unaddressed": (sidecar_pod_steps.explain_public_service,),
    "gateway_unknown_service": OUTDATED_ENVOY,
    "handshake_blocked": (sidecar_pod_steps.rule_out_mtu,),
    "health_critical": (sidecar_pod_steps.explain_pod,),
    "instance_unreachable": (sidecar_pod_steps.compare_instances,),
    "intention_not_applied": OUTDATED_ENVOY,
    "intention_not_replicated": DIFFERENCE,
    "intention_permissions": (sidecar_consul_steps.list_permissions,),
    "leaf_expired": OUTDATED_ENVOY,
    "leaf_expiring": XDS,
    "network_slow": (sidecar_pod_steps.rule_out_nodes,),
    "no_endpoint": (
        sidecar_consul_steps.find_outage,
        partial(sidecar_subject.find_reason, {"servers_apart", "endpoint_ejected", "redirect_dead"}),
        sidecar_consul_steps.explain_instances,
        *OUTDATED_ENVOY,
    ),
    "no_leader": SERVERS,
    "packets_dropped": (sidecar_pod_steps.explain_dropped,),
    "rate_limited": (sidecar_consul_steps.find_customizations,),
    "rbac_denied": (sidecar_consul_steps.explain_denial, *OUTDATED_ENVOY),
    "redirect_dead": (sidecar_consul_steps.find_routing_entry,),
    "replication_stopped": REPLICATION,
    "roots_differ": (sidecar_consul_steps.explain_roots,),
    "route_missing": (sidecar_consul_steps.find_customizations, sidecar_consul_steps.find_routing_entry),
    "servers_apart": (
        *WAN,
        sidecar_consul_steps.repeat_query,
        partial(sidecar_subject.find_reason, {"gossip_key_differs", "wan_member_failed"}),
        partial(sidecar_consul_steps.quote_error, "(?i)rpc|gateway"),
    ),
    "servers_unreachable": SERVERS,
    "service_address_dead": (sidecar_pod_steps.explain_kube_proxy,),
    "service_closes": SERVICE,
    "service_errors": (sidecar_pod_steps.quote_service,),
    "service_not_listening": SERVICE,
    "service_refuses": SERVICE,
    "service_slow": (
        sidecar_pod_steps.quote_service,
        sidecar_pod_steps.explain_throttling,
        sidecar_pod_steps.advise_profiling,
    ),
    "sidecar_down": (sidecar_pod_steps.explain_pod,),
    "sidecar_missing": (sidecar_pod_steps.name_pod_without_sidecar,),
    "sidecar_unreachable": (sidecar_pod_steps.explain_pod, sidecar_pod_steps.quote_envoy),
    "sni_unknown": (sidecar_consul_steps.explain_sni, *OUTDATED_ENVOY),
    "source_not_registered": (sidecar_consul_steps.suggest_service,),
    "source_sidecar_missing": (sidecar_pod_steps.name_pod_without_sidecar,),
    "tls_differs": (sidecar_consul_steps.find_tls_settings,),
    "upstream_failed": (sidecar_pod_steps.quote_envoy,),
    "wan_member_failed": WAN,
    "wrong_san": (sidecar_pod_steps.name_registered_pod,),
    "xds_disconnected": XDS,
    "xds_never_configured": OUTDATED_ENVOY,
    "xds_rejected": (sidecar_consul_steps.explain_rejection,),
    "xds_warming": (partial(sidecar_subject.find_reason, {"servers_apart"}), *XDS),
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
