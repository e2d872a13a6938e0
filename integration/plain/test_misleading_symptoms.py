"""Trace faults whose symptoms also fit a more common cause."""

from __future__ import annotations

import pytest
from plain import proxies
from plain import real_servers as real
from plain.faults import url
from plain.world import HERE, SPACE, container

pytestmark = pytest.mark.lab


@pytest.mark.usefixtures("real_programs")
def test_wrong_certificate_at_shadowing_address_is_fault_of_name(w):
    server = real.start_nginx(w, "server { listen 7443 ssl; return 200 ok; }", 7443)
    host = f"{real.publish(w, server, 7443)}.{SPACE}.svc"
    w.client(hostAliases=[{"ip": w.address(), "hostnames": [host]}])
    w.expect("broken dns_name_shadowed", f"https://{host}:7443", "--ca-file", str(w.folder / "tls.crt"))


def test_selected_pod_of_job_is_fault_of_selector(w):
    spec = {"containers": [container()], "restartPolicy": "Never", "terminationGracePeriodSeconds": 0}
    server = w.server()
    w.create("batch/v1", "Job", "migration", spec={"template": {"metadata": {"labels": {"app": server}}, "spec": spec}})
    target = url(w, app=server, endpoints=2)
    w.expect("degraded destination_not_listening", target, text="keep the pods of migration out of")


def test_replies_that_bypass_nat_are_fault_of_bridge(w):
    address = w.get("Service", w.service())["spec"]["clusterIP"]
    setting = "net.bridge.bridge-nf-call-iptables"
    w.undo.callback(w.on_node, HERE, "sysctl", "-w", f"{setting}=1")
    w.on_node(HERE, "sysctl", "-w", f"{setting}=0")
    w.expect("broken service_not_forwarded", f"http://{address}", text=setting)


@pytest.mark.parametrize(("status", "outcome"), [("404", "broken dns_name_shadowed"), ("200", "healthy")])
def test_answer_of_shadowing_address_names_own_address(w, status, outcome):
    name = w.service(port=8080)
    w.client(hostAliases=[{"ip": w.address(w.server(default=status)), "hostnames": [name]}])
    w.expect(outcome, f"http://{name}:8080", text=f"DNS has {w.get('Service', name)['spec']['clusterIP']}")


def test_fix_of_authorization_policy_adds_rule_for_source(w):
    w.define("security.istio.io", "v1beta1", "AuthorizationPolicy", "authorizationpolicies")
    spec = {"selector": {"matchLabels": {"app": "server"}}, "rules": [{"from": [{"source": {"namespaces": ["x"]}}]}]}
    w.create("security.istio.io/v1beta1", "AuthorizationPolicy", spec=spec)
    proxies.use_sidecar(w)
    target = f"{url(w)}/0403"
    w.paste(w.expect("broken mesh_policy_denies", target, text="no rule of")["cause"]["fix"])
    w.expect("broken mesh_policy_denies", target, text="allow the request")  # the server only imitates the denial
