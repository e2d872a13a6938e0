"""Group the codes with which different kinds of paths report the same fault."""

from __future__ import annotations

FAMILIES: dict[str, tuple[str, ...]] = {
    "slow DNS": ("consul_dns_slow", "dns_slow"),
    "no DNS server": ("cluster_dns_down", "dns_no_endpoints"),
    "denied egress": ("caller_egress_denied", "egress_policy_denies"),
    "unreachable Service address": ("service_address_dead", "import_unreachable", "service_not_forwarded"),
    "missing proxy": ("source_sidecar_missing", "sidecar_missing", "proxies_missing"),
    "unready proxy": ("sidecar_down", "proxies_not_ready", "source_proxy_down"),
    "hanging proxy": ("envoy_hangs", "proxies_envoy_silent"),
    "rejected configuration": ("xds_rejected", "proxies_config_rejected"),
    "rejected ACL token": ("proxy_token_unknown", "proxies_token_rejected"),
    "connection limit": ("connection_limit", "proxies_connection_limit"),
    "missing route in a gateway": ("gateway_unknown_service", "gateway_lacks_route"),
    "packet loss": ("packet_loss", "handshakes_lost"),
    "slow network": ("network_slow", "round_trip_slow"),
    "dropped large packets": ("mtu_black_hole", "large_packets_dropped"),
    "blocked port": ("gateway_port_blocked", "port_filtered"),
    "blocked replies": ("link_cut_one_way", "replies_lost"),
    "blocked handshakes": ("handshake_blocked", "tls_name_filtered"),
    "expired certificate": ("leaf_expired", "proxies_certificate_expired", "tls_certificate_expired"),
    "denied caller": (
        "intention_deny",
        "intention_deny_wildcard",
        "intention_missing",
        "exposure_denied",
        "mesh_policy_denies",
    ),
    "no ready pods": ("health_critical", "application_no_pods", "destination_not_ready", "service_no_pods"),
    "one failing pod": ("instance_unreachable", "application_pod_avoided", "endpoint_failing"),
    "no listener": (
        "service_not_listening",
        "wrong_port",
        "service_refuses",
        "application_refuses",
        "destination_not_listening",
    ),
    "listener on loopback": ("service_loopback_only", "destination_loopback_only"),
    "wrong protocol": ("protocol_mismatch", "application_protocol", "response_not_http", "response_other_protocol"),
    "closed connection": ("service_closes", "application_closes", "response_aborted"),
    "refused client": ("application_rejects_proxy", "server_refuses"),
    "server errors": ("service_errors", "application_errors", "response_error"),
    "slow responses": ("service_slow", "application_slow", "exposure_slow", "response_slow", "response_missing"),
    "restart": ("recent_oom_kill", "exposure_oom_kill", "container_restarted"),
}


def find_family(code: str) -> str:
    """Return the name of a code's family, or an empty string."""
    return next((name for name, codes in FAMILIES.items() if code in codes), "")
