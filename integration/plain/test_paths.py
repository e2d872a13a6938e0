"""Trace healthy and broken paths with real packets. A case is a list of steps, and its last step is the destination."""

from __future__ import annotations

import json

import pytest
from lab_clusters import CUTS_LINKS
from plain import application as app
from plain import faults, proxies
from plain.faults import DNS, tls, url
from plain.world import HERE, SPACE, THERE, wait

pytestmark = [pytest.mark.lab, CUTS_LINKS]

FROM_CLIENT = {"from": [{"podSelector": {"matchLabels": {"app": "client"}}}], "ports": [{"port": "web"}]}
HEALTHY = {
    "short name": lambda w: [url(w)],
    "full name": lambda w: [f"{url(w)}.{SPACE}.svc.cluster.local"],
    "service": lambda w: [f"{HERE}/{SPACE}/{w.service('web')}"],
    "cluster IP": lambda w: [f"{w.get('Service', w.service())['spec']['clusterIP']}:80"],
    "pod address": lambda w: [f"{w.address()}:8080"],
    "headless": lambda w: [name := w.service(clusterIP="None"), w.service(), f"{HERE}/{SPACE}/{name}"],
    "two endpoints": lambda w: [w.server(app="server"), url(w, endpoints=2)],
    "own endpoints": lambda w: [faults.own_endpoint(w)],
    "alias": lambda w: [faults.alias(w, f"{w.service()}.{SPACE}.svc.cluster.local")],
    "load balancer": lambda w: [f"{THERE}/{SPACE}/{w.balancer()[0]}"],
    "outside": lambda w: [w.remote()[0]],
    "node port": lambda w: [f"{THERE}/{SPACE}/{w.service(at=THERE, type='NodePort')}"],
    "routed pods": lambda w: [w.route_pods(), f"{THERE}/{SPACE}/{w.service(at=THERE)}"],
    "source range": lambda w: [w.remote(loadBalancerSourceRanges=[f"{w.nodes[HERE].address}/32"])],
    "local policy": lambda w: [w.remote(externalTrafficPolicy="Local")],
    "allowed pod": lambda w: [w.policy("server", ingress=[FROM_CLIENT]), url(w)],
    "allowed block": lambda w: [faults.allow_block(w, f"{w.nodes[HERE].address}/32"), w.remote()],
    "allowed egress": lambda w: [w.policy("client", egress=[DNS, {"ports": [{"port": 8080}]}]), url(w)],
    "private CA": lambda w: [tls(w)],
    "trusted CA": lambda w: [(*tls(w), "--ca-file", str(w.folder / "ca.crt"))],
    "guessed TLS": lambda w: [f"{w.address()}:{app.TLS}"],
    "API server": lambda _: [f"{HERE}/default/kubernetes"],
    "greeting": lambda w: [f"{w.address()}:{app.GREETING}"],
    "silent protocol": lambda w: [f"{w.address()}:{app.SILENT}"],
    "other protocol on 8080": lambda w: [f"{w.service(port=7777, app=faults.closing_server(w))}:7777"],
    "login needed": lambda w: [f"{url(w)}/401"],
    "redirect": lambda w: [f"{url(w)}/301"],
    "redirect to other host": lambda w: [f"{url(w)}/308"],
    "stream": lambda w: [f"{url(w)}/stream"],
    "small MTU": lambda w: [w.link(mtu=1400), (*w.remote(), "--path", "/large")],
    "idle and many": lambda w: [(url(w), "--idle", "1s", "--connections", "50")],
    "proxy": lambda w: [faults.use_proxy(w), "http://outside.test"],
    "bypassed proxy": lambda w: [faults.use_proxy(w, NO_PROXY=".svc"), f"{url(w)}.{SPACE}.svc"],
    "host network": lambda w: [faults.host_network(w, "ClusterFirstWithHostNet")],
    "sidecar": lambda w: [proxies.use_sidecar(w), url(w)],
    "ingress": lambda w: [proxies.ingress(w, w.service(at=THERE))],
    "gateway": lambda w: [proxies.gateway(w, w.service(at=THERE), is_accepted=True)],
}
BROKEN = {
    "source pod": {
        "proxy_not_bypassed": lambda w: [faults.use_proxy(w), url(w)],
        "proxy_failed": lambda w: [faults.use_proxy(w, 1), "http://outside.test"],
        "source_proxy_down": lambda w: [faults.sidecar_not_ready(w)],
        "istio_registry_only": lambda w: [faults.registry_only(w)],
        "works_elsewhere": lambda w: [
            w.filter(HERE, "forward", f"ip saddr {w.address('client')} tcp dport 8080 drop"),
            url(w),
        ],
        "works_elsewhere for DNS": lambda w: [
            w.filter(HERE, "prerouting", f"ip saddr {w.address('client')} udp dport 53 drop"),
            url(w),
        ],
    },
    "dns": {
        "dns_blocked_by_policy": lambda w: [w.policy("client", egress=[{"ports": [{"port": 8080}]}]), url(w)],
        "dns_blocked_by_policy for TCP": lambda w: [w.policy("client", egress=[DNS]), faults.many_addresses(w)],
        "dns_no_endpoints": lambda w: [faults.dns_down(w)],
        "dns_pod_settings": lambda w: [faults.host_network(w)],
        "dns_alias_dangling": lambda w: [faults.alias(w, "gone.default.svc.cluster.local")],
        "dns_pod_record_missing": lambda w: [faults.unready_member(w)],
        "dns_name_unknown": lambda _: ["kubernetes:443"],
        "dns_name_unknown in other cluster": lambda w: [(f"{w.service(at=THERE)}.{SPACE}.svc:80", "--context", THERE)],
        "dns_name_unknown for pod": lambda _: [f"db-0.gone.{SPACE}.svc.cluster.local:5432"],
        "dns_server_error": lambda _: ["http://backend.example.test"],
        "dns_name_shadowed": lambda w: [faults.stale_host_alias(w)],
    },
    "egress policy": {
        "egress_policy_denies": lambda w: [w.policy("client", egress=[DNS, {"ports": [{"port": 80}]}]), url(w)],
        "egress_policy_denies to proxy": lambda w: [
            faults.use_proxy(w),
            w.policy(w.source, egress=[DNS]),
            "http://outside.test",
        ],
        "egress_policy_denies to other cluster": lambda w: [w.policy("client", egress=[DNS]), w.remote()],
    },
    "network": {
        "address_in_own_range": lambda w: [f"{faults.unused_address(w)}:8080"],
        "address_not_routed": lambda w: [f"{THERE}/{SPACE}/{w.service(at=THERE)}"],
        # The node limits its ICMP errors for each source, and the previous case has used up those of the usual pod.
        "no_route": lambda w: [w.client(), f"{w.address(at=THERE)}:8080"],
        "replies_lost without masquerading": lambda w: [faults.no_masquerading(w)],
        "replies_lost in firewall": lambda w: [faults.replies_dropped(w)],
        "port_filtered": lambda w: [faults.firewall(w)],
        "large_packets_dropped": lambda w: [faults.black_hole(w), (*w.remote(), "--path", "/large")],
        "tls_name_filtered": lambda w: [faults.tls_name_filter(w)],
    },
    "load balancer": {
        "load_balancer_pending": lambda w: [f"{THERE}/{SPACE}/{w.service(at=THERE, port=10250, type='LoadBalancer')}"],
        "source_range_excludes": lambda w: [w.remote(loadBalancerSourceRanges=[w.nodes[HERE].pod_cidr])],
        "entry_node_without_endpoint": lambda w: [faults.external_local(w)],
        "route_rejected": lambda w: [proxies.gateway(w, w.service(at=THERE), is_accepted=False)],
        "route_backend_missing": lambda w: [proxies.ingress(w, "gone")],
        "route_unmatched": lambda w: [proxies.ingress(w, w.service(at=THERE), 404, "/api")],
        "proxy_protocol_expected": lambda w: [w.remote(app.PROXY_PROTOCOL)],
    },
    "service": {
        "service_port_unknown": lambda w: [f"{url(w)}:8080"],
        "service_no_pods": lambda w: [faults.scaled_to_zero(w)],
        "service_selects_nothing": lambda w: [url(w, app="servr", endpoints=0)],
        "service_selects_nothing behind load balancer": lambda w: [w.remote(app="servr", endpoints=0)],
        "service_selects_nothing behind ingress": lambda w: [
            proxies.ingress(w, w.service(at=THERE, app="x", endpoints=0))
        ],
        "service_target_port_unknown": lambda w: [url(w, "http", endpoints=0)],
        "service_no_endpoints": lambda w: [url(w, selector=None, endpoints=0)],
        "service_local_only": lambda w: [faults.own_endpoint(w, node="another-node", internalTrafficPolicy="Local")],
        "service_endpoint_dead": lambda w: [faults.own_endpoint(w, pod="")],
        "service_not_forwarded": lambda w: [faults.stale_kube_proxy(w)],
    },
    "ingress policy": {
        "ingress_policy_denies": lambda w: [w.policy("server", ingress=[]), url(w)],
        "ingress_policy_denies other cluster": lambda w: [w.policy("server", THERE, ingress=[FROM_CLIENT]), w.remote()],
        "ingress_policy_denies sidecar": lambda w: [proxies.use_sidecar(w), w.policy("server", ingress=[]), url(w)],
        "ingress_policy_denies controller": lambda w: [
            w.policy("server", THERE, ingress=[]),
            proxies.ingress(w, w.service(at=THERE)),
        ],
        "ingress_policy_denies routed pod": lambda w: [
            w.route_pods(),
            faults.allow_block(w, f"{w.nodes[HERE].address}/32"),
            f"{THERE}/{SPACE}/{w.service(at=THERE)}",
        ],
        "ingress_policy_source_translated": lambda w: [faults.allow_block(w, w.nodes[HERE].pod_cidr), w.remote()],
    },
    "destination pod": {
        "destination_not_ready": lambda w: [faults.crashing(w)],
        "destination_loopback_only": lambda w: [w.remote(app.LOOPBACK)],
        "destination_not_listening": lambda w: [url(w, 9999)],
        "destination_not_listening without cat": lambda w: [
            url(w, 9999, app=w.server(env=[{"name": "PATH", "value": "/none"}]))
        ],
        "destination_not_listening with sidecar": lambda w: [proxies.use_sidecar(w, "linkerd-proxy"), url(w, 9999)],
        "accept_queue_full": lambda w: [url(w, app.BACKLOG)],
        "istio_mtls_required": lambda w: [faults.strict_mtls(w)],
        "mesh_policy_denies": lambda w: [f"{url(w)}/0403"],
    },
    "application": {
        "tls_certificate_expired": lambda w: [tls(w, app.EXPIRED)],
        "tls_name_mismatch": lambda w: [f"https://{w.service(app.TLS, port=443)}"],
        "tls_untrusted": lambda w: [faults.other_authority(w)],
        "tls_expected": lambda w: [url(w, app.TLS)],
        "tls_not_offered": lambda w: [tls(w, app.HTTP)],
        "tls_handshake_rejected": lambda w: [f"https://{w.service(app.PICKY, port=443)}"],
        "response_error": lambda w: [f"{url(w)}/500"],
        "response_error with sidecar": lambda w: [proxies.use_sidecar(w), f"{url(w)}/503"],
        "response_missing": lambda w: [(*w.remote(), "--path", "/hang")],
        "response_aborted": lambda w: [(*w.remote(), "--path", "/close")],
        "response_aborted in body": lambda w: [f"{url(w)}/cut"],
        "response_invalid": lambda w: [f"{url(w)}/invalid"],
        "response_not_http": lambda w: [url(w, app.GREETING)],
        "response_other_protocol": lambda w: [f"redis://{w.service()}:80"],
        "redirect_loop": lambda w: [f"{url(w)}/302"],
        "redirect_loop of two URLs": lambda w: [f"{url(w)}/303"],
    },
}
DEGRADED = {
    "source pod": {"source_ports_exhausted": lambda w: [faults.few_local_ports(w)]},
    "dns": {
        "dns_address_dead": lambda w: [
            f"http://{w.use_test_dns()}_{w.address('client').replace('.', '-')}.ok.test:8080"
        ],
        "dns_unreliable": lambda w: [f"http://{w.use_test_dns()}.flaky.test:8080"],
        "dns_slow": lambda w: [f"http://{w.use_test_dns()}.slow.test:8080"],
        "dns_search_overhead": lambda w: [f"http://{w.use_test_dns()}.test:8080"],
    },
    "network": {
        "large_packets_dropped": lambda w: [faults.black_hole(w), w.remote()],
        "connections_capped": lambda w: [faults.few_snat_ports(w, 4)],
        "connections_capped under load": lambda w: [(faults.few_snat_ports(w, 60), "--connections", "100")],
        "idle_connections_dropped": lambda w: [faults.idle_timeout(w)],
        "handshakes_lost": lambda w: [faults.lossy(w)],
        "round_trip_slow": lambda w: [w.link(delay_s=0.3), w.remote()],
    },
    "destination pod": {
        "endpoint_failing": lambda w: [w.server(app="server", default="500"), url(w, endpoints=2)],
        "endpoint_failing behind load balancer": lambda w: [
            w.server(at=THERE, app="server", default="500"),
            w.remote(endpoints=2),
        ],
        "endpoint_failing with 404": lambda w: [w.server(app="server", default="404"), url(w, endpoints=2)],
        "endpoint_failing with 404 behind load balancer": lambda w: [
            w.server(at=THERE, app="server", default="404"),
            w.remote(endpoints=2),
        ],
        "destination_not_listening in one pod": lambda w: [w.pod(app="server"), url(w, endpoints=2)],
    },
    "application": {
        "tls_certificate_expiring": lambda w: [tls(w, app.EXPIRING)],
        "response_error": lambda w: [f"{url(w)}/flaky"],
        "response_slow": lambda w: [f"{url(w)}/slow"],
        "response_slow in one pod": lambda w: [w.server(app="server", default="slow"), url(w, endpoints=2)],
        "request_rate_limited": lambda w: [f"{url(w)}/limited"],
        "request_rejected": lambda w: [f"{url(w)}/429"],
        "request_rejected as forbidden": lambda w: [f"{url(w)}/403"],
        "request_rejected for unknown path": lambda w: [f"{url(w)}/404"],
    },
}
UNKNOWN = {
    "dns": {"- node drops DNS": lambda w: [w.filter(HERE, "prerouting", "udp dport 53 drop"), url(w)]},
    "network": {
        "- policy in unnamed cluster": lambda w: [w.policy("server", THERE, ingress=[]), w.remote()[0]],
        "- data of unknown protocol dropped": lambda w: [faults.data_filter(w, app.SILENT, "drop")],
        "- data rejected": lambda w: [faults.data_filter(w, app.HTTP, "reject with tcp reset")],
        "- cut link": lambda w: [w.link(cut=True), w.remote()],
        "- node drops packets": lambda w: [w.filter(HERE, "forward", f"ip daddr {w.address()} drop"), url(w)],
        "- large transfers reset": lambda w: [
            w.filter(THERE, "forward", f"ip daddr {w.address(at=THERE)} ct reply bytes > 9999 reject with tcp reset"),
            (*w.remote(), "--path", "/large"),
        ],
    },
    "ingress policy": {"- other kind of policy": lambda w: [faults.other_policy_kind(w)]},
    "application": {"tls_client_certificate_required": lambda w: [tls(w, app.MUTUAL)]},
    None: {"- closed port with sidecar": lambda w: [proxies.use_sidecar(w), f"tcp://{w.address()}:9999"]},
}
CASES = {"healthy": {None: {f"- {name}": steps for name, steps in HEALTHY.items()}}}
CASES |= {"broken": BROKEN, "degraded": DEGRADED, "unknown": UNKNOWN}
"""Cases by verdict and hop. A case's name starts with the code of its cause, or with a dash."""

REPAIRED = {
    *("dns_no_endpoints", "source_range_excludes", "service_port_unknown", "service_selects_nothing"),
    *("service_target_port_unknown", "service_local_only", "entry_node_without_endpoint"),
    *("destination_not_listening", "service_selects_nothing behind load balancer"),
}
"""The cases whose fix is a command that repairs the path."""


@pytest.mark.parametrize(
    ("verdict", "hop", "name"),
    [
        pytest.param(verdict, hop, name, id=f"{verdict} {name}")
        for verdict, hops in CASES.items()
        for hop, cases in hops.items()
        for name in cases
    ],
)
def test_trace_names_hop_and_cause(w, verdict, hop, name):
    arguments = CASES[verdict][hop][name](w)[-1]
    arguments = [arguments] if isinstance(arguments, str) else arguments
    found = w.trace(*arguments)
    shown = json.dumps(found)
    print(shown)  # noqa: T201 - for the report of a failed test
    code = found["cause"]["code"] if found["cause"] else "-"
    assert (found["verdict"], found["first_broken"], code) == (verdict, hop, name.split()[0])
    assert (found["via"], found["exit_code"]) == ("ephemeral", int(verdict in ("broken", "unknown")))
    assert bool(found["candidates"]) == (code == "-" and verdict != "healthy")
    assert [each for each in found["other_findings"] if each["severity"] == "error"] == []
    assert "canary" not in shown
    if found["cause"] and ": kubectl " in (fix := found["cause"]["fix"]) and "<<EOF" not in fix:
        w.paste(fix)
        if name in REPAIRED:
            wait(lambda: w.trace(*arguments)["verdict"] == "healthy", "the effect of the fix")
