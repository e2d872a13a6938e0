"""Test the decisions about NetworkPolicies, and the printed policies, with the network plugins of the clouds."""

from __future__ import annotations

import pytest

from fakes.kube import FakeCluster
from fakes.plain_cluster import define, put_owner, put_pod, put_policy, put_service
from meshkit.base.kubernetes import is_selected
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.plain.collect import dns_readings, policy_readings, service_backends
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.network_policies import Party
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, TIMEOUT, Attempt, Lookup

CILIUM = "cilium.io"
EKS = "networking.k8s.aws"
ZONE = "topology.kubernetes.io/zone"
EXTRA = {ZONE: "a", "helm.sh/chart": "shop-1.0.0", "app.kubernetes.io/version": "1", "team": "x"}
ANYWHERE = [{"ipBlock": {"cidr": "0.0.0.0/0"}}]
DNS_PORTS = [{"protocol": "TCP", "port": 53}, {"protocol": "UDP", "port": 53}]


@pytest.fixture
def kube():
    kube = FakeCluster("eks")
    caller = put_pod(kube, "caller", "10.0.0.1", {"app": "caller", **EXTRA})
    put_owner(kube, caller, "Deployment", "caller", {"app": "caller", "app.kubernetes.io/version": "1"})
    put_service(kube, "web", put_pod(kube, "web", "10.0.0.2", {"app": "web", **EXTRA}), {"app": "web"})
    addresses = [{"type": "InternalIP", "address": "10.9.0.1"}]
    kube.put({"kind": "Node", "metadata": {"name": "eks-node"}, "spec": {}, "status": {"addresses": addresses}})
    return kube


def get_caller(kube):
    return kube.find(Ref("Pod", "caller", "shop"))


def read_web(kube, entrance="cluster IP"):
    objects = Objects(kube, "shop", {})
    return objects, service_backends.read_backend(objects, kube.find(Ref("Service", "web", "shop")), entrance, 80)


def read_leg(kube, protocol="TCP"):
    objects, backend = read_web(kube)
    return policy_readings.read_local(objects, get_caller(kube), backend, protocol)


def find_cause(kube, leg, error=TIMEOUT):
    evidence = PlainEvidence("path", "eks", get_caller(kube), Target("web", 80), addresses=["10.96.0.5"], first=leg)
    evidence.attempts = [Attempt("10.96.0.5", error=error)] if error else []
    return diagnose(evidence).cause


@pytest.mark.parametrize("group", ["other.example", CILIUM, EKS])
def test_printed_policies_use_selectors_and_open_path(kube, group):
    kube.groups.add(group)
    put_policy(kube, ingress=[], egress=[])
    leg = read_leg(kube)
    caller = {"matchLabels": {"app": "caller"}}
    web = {"matchLabels": {"app": "web"}}
    ports = [{"protocol": "TCP", "port": 8080}]
    egress = leg.egress.allowing["spec"]
    ingress = leg.ingress.allowing["spec"]
    assert (egress["podSelector"], egress["egress"]) == (caller, [{"to": [{"podSelector": web}], "ports": ports}])
    assert (ingress["podSelector"], ingress["ingress"]) == (web, [{"from": [{"podSelector": caller}], "ports": ports}])
    kube.put(leg.egress.allowing)
    kube.put(leg.ingress.allowing)
    put_pod(kube, "caller", "10.0.0.1", {"app": "caller", ZONE: "b", "helm.sh/chart": "shop-2.0.0"})
    assert read_leg(kube).is_allowed


def test_printed_policy_isolates_no_other_pod(kube):
    put_policy(kube, {"matchExpressions": [{"key": "team", "operator": "In", "values": ["x"]}]}, ingress=[])
    selector = read_leg(kube).ingress.allowing["spec"]["podSelector"]
    assert is_selected(selector, {"app": "web", "team": "x"})
    assert not is_selected(selector, {"app": "web", "team": "y"})


def test_pod_of_job_is_selected_by_name_of_job(kube):
    labels = {"batch.kubernetes.io/controller-uid": "1", "job-name": "migrate"}
    pod = put_pod(kube, "caller", "10.0.0.1", labels)
    put_owner(kube, pod, "Job", "migrate", {"batch.kubernetes.io/controller-uid": "1"})
    put_policy(kube, egress=[])
    assert read_leg(kube).egress.allowing["spec"]["podSelector"] == {"matchLabels": {"job-name": "migrate"}}


def test_other_udp_ports_get_no_rule_for_tcp(kube):
    put_policy(kube, egress=[])
    assert read_leg(kube, "UDP").egress.allowing["spec"]["egress"][0]["ports"] == [{"protocol": "UDP", "port": 8080}]


@pytest.mark.parametrize(
    ("group", "direction", "rule", "reason"),
    [
        (CILIUM, "egress", {"to": ANYWHERE}, "no ipBlock matches"),
        (CILIUM, "ingress", {"from": ANYWHERE}, "no ipBlock matches"),
        (CILIUM, "ingress", {"from": [{"podSelector": {"matchLabels": {ZONE: "a"}}}]}, "ignores a label"),
        (EKS, "egress", {"to": [{"podSelector": {"matchLabels": {"team": "x"}}}]}, "matches its selector"),
        (EKS, "egress", {"to": [{"ipBlock": {"cidr": "10.0.0.0/24"}}]}, "cluster IP and port"),
        (EKS, "egress", {"ports": [{"port": 8080}]}, "cluster IP and port"),
    ],
)
def test_rule_that_plugin_ignores_is_suspected_after_timeouts(kube, group, direction, rule, reason):
    put_policy(kube, **{direction: [rule]})
    assert read_leg(kube).is_allowed
    kube.groups.add(group)
    leg = read_leg(kube)
    check = getattr(leg, direction)
    assert check.verdict == "unknown"
    cause = find_cause(kube, leg)
    assert (cause.code, cause.severity) == (f"{direction}_policy_denies", "suspected")
    assert reason in cause.text
    assert "policy" not in str([getattr(find_cause(kube, leg, error), "code", "") for error in ("", REFUSED)])
    kube.put(check.allowing)
    assert read_leg(kube).is_allowed


@pytest.mark.parametrize(
    "rule", [{}, {"to": ANYWHERE}, {"to": [{"namespaceSelector": {}}], "ports": [{"port": "web"}]}]
)
def test_rule_that_covers_service_is_allowed_on_eks(kube, rule):
    kube.groups.add(EKS)
    put_policy(kube, egress=[rule])
    assert read_leg(kube).egress.verdict == "allowed"


@pytest.mark.parametrize("selector", [{}, {"statefulset.kubernetes.io/pod-name": "web"}])
def test_service_without_lasting_selector_is_opened_by_address_on_eks(kube, selector):
    kube.groups.add(EKS)
    put_service(kube, "web", put_pod(kube, "web", "10.0.0.2", {"app": "web", **selector}), selector)
    put_policy(kube, egress=[])
    allowing = read_leg(kube).egress.allowing
    block = {"ipBlock": {"cidr": "10.96.0.5/32"}}
    assert allowing["spec"]["egress"][1] == {"to": [block], "ports": [{"protocol": "TCP", "port": 80}]}
    kube.put(allowing)
    assert read_leg(kube).is_allowed


@pytest.mark.parametrize(("address", "verdict"), [("10.9.0.1", "unknown"), ("192.0.2.1", "allowed")])
def test_cilium_applies_ip_blocks_only_outside_cluster(kube, address, verdict):
    kube.groups.add(CILIUM)
    put_policy(kube, egress=[{"to": ANYWHERE}])
    assert (
        policy_readings.read_egress(Objects(kube, "shop", {}), get_caller(kube), [Party(address)], 443).verdict
        == verdict
    )


@pytest.mark.parametrize("rules", [[], [{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]])
def test_translated_source_gets_rule_with_only_port_from_cilium(kube, rules):
    def read():
        objects, backend = read_web(kube, "load balancer")
        remote = {"status": {"podIP": "10.1.0.1", "hostIP": "10.8.0.1"}}
        return Leg(backend, ingress=policy_readings.read_ingress(objects, remote, backend, "10.7.0.1"))

    kube.groups.add(CILIUM)
    put_policy(kube, ingress=rules)
    leg = read()
    cause = find_cause(kube, leg)
    assert (cause.code, cause.severity) == ("ingress_policy_denies", "suspected" if rules else "error")
    assert "admits all sources" in cause.fix
    assert leg.ingress.allowing["spec"]["ingress"] == [{"ports": [{"protocol": "TCP", "port": 8080}]}]
    kube.put(leg.ingress.allowing)
    assert read().is_allowed


@pytest.mark.parametrize(
    ("kind", "namespace", "spec", "verdict"),
    [
        ("ClusterNetworkPolicy", "", {}, "unknown"),
        ("ApplicationNetworkPolicy", "shop", {"podSelector": {"matchLabels": {"app": "caller"}}}, "unknown"),
        ("ApplicationNetworkPolicy", "shop", {"podSelector": {"matchLabels": {"app": "other"}}}, "allowed"),
    ],
)
def test_policies_of_eks_make_decision_unknown(kube, kind, namespace, spec, verdict):
    define(kube, kind, f"{kind.lower()[:-1]}ies", EKS)
    kube.put({"kind": kind, "metadata": {"name": "own", "namespace": namespace}, "spec": spec})
    assert read_leg(kube).egress.verdict == verdict


def test_user_who_cannot_read_other_kinds_still_gets_policy(kube):
    define(kube, "ClusterNetworkPolicy", "clusternetworkpolicies", EKS)
    kube.faults.forbid("list", "clusternetworkpolicies")
    put_policy(kube, ingress=[])
    cause = find_cause(kube, read_leg(kube))
    assert (cause.code, cause.severity) == ("ingress_policy_denies", "suspected")
    assert "kind: NetworkPolicy" in cause.fix


def trace_dns(kube, server):
    lookups = [Lookup(names=["web"], servers=[server], error=TIMEOUT)]
    dns = dns_readings.read_dns_path(Objects(kube, "shop", {}), get_caller(kube), lookups)
    return dns, diagnose(PlainEvidence("path", "eks", get_caller(kube), Target("web", 80), lookups=lookups, dns=dns))


@pytest.fixture
def dns(kube):
    labels = {"k8s-app": "kube-dns"}
    ports = [{"name": "dns", "port": 53, "targetPort": 53, "protocol": "UDP"}]
    pod = put_pod(kube, "coredns", "10.0.0.53", labels, "kube-system")
    put_service(kube, "kube-dns", pod, labels, clusterIP="10.96.0.10", ports=ports)
    put_policy(kube, egress=[{"to": [{"namespaceSelector": {}, "podSelector": {"matchLabels": labels}}]}])


@pytest.mark.parametrize(
    ("server", "cache"), [("10.96.0.10", {}), ("10.96.0.10", {"hostNetwork": True}), ("169.254.10.10", None)]
)
@pytest.mark.usefixtures("dns")
def test_dns_cache_gets_rule_without_peers(kube, server, cache):
    if cache is not None:
        put_pod(kube, "cache", "10.0.0.54", {"k8s-app": "node-local-dns"}, "kube-system", **cache)
    leg, found = trace_dns(kube, server)
    assert found.cause.code == "dns_blocked_by_policy"
    assert leg.egress.allowing["spec"]["egress"] == [{"ports": DNS_PORTS}]
    kube.put(leg.egress.allowing)
    assert trace_dns(kube, server)[0].is_allowed


@pytest.mark.usefixtures("dns")
def test_dns_cache_of_other_node_is_ignored(kube):
    put_pod(kube, "cache", "10.0.0.54", {"k8s-app": "node-local-dns"}, "kube-system", nodeName="other")
    assert trace_dns(kube, "10.96.0.10")[0].is_allowed
