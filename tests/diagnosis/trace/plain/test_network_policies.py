"""Test the evaluator of NetworkPolicies, also against the lab's independent implementation."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_address
from itertools import permutations, product
from random import Random

import pytest

from fakes.random_policies import APPS, PORTS, create_spec
from meshkit.base.kubernetes import NAMESPACE_LABEL
from meshkit.diagnosis.trace.plain.network_policies import Flow, Party, create_allowing, decide
from meshkit.lab.traffic import policy_rules

NAMESPACES = {"shop": {NAMESPACE_LABEL: "shop", "team": "a"}, "bank": {NAMESPACE_LABEL: "bank"}}


def party(number, namespace, app):
    ports = [{"name": "web", "protocol": "TCP", "containerPort": PORTS[number % 2]}]
    metadata = {"name": app, "namespace": namespace, "uid": number, "labels": {"app": app, "pod-template-hash": "1"}}
    pod = {"metadata": metadata, "spec": {"containers": [{"ports": ports}]}, "status": {"podIP": f"10.0.0.{number}"}}
    return Party(pod["status"]["podIP"], pod, NAMESPACES[namespace])


def policy(spec, namespace="shop"):
    return {"metadata": {"name": "p", "namespace": namespace}, "spec": spec}


PODS = [party(number, *pair) for number, pair in enumerate(product(NAMESPACES, APPS), 1)]
PARTIES = [*PODS, Party("10.1.0.1")]
FLOWS = [Flow(*pair, port, kind) for pair in permutations(PARTIES, 2) for port in PORTS for kind in ("TCP", "UDP")]


def lab_allows(found, flow, direction):
    own, peer = flow.get_sides(direction)
    return own.address not in found.isolated or any(
        own.address in each.pods
        and (
            not each.ports
            or (each.ports.protocol == flow.protocol.lower() and each.ports.first <= flow.port <= each.ports.last)
        )
        and any(ip_address(peer.address) in network for network in each.peers)
        for each in found.allowances
    )


@pytest.mark.parametrize("direction", ["ingress", "egress"])
def test_evaluator_agrees_with_lab_and_fix_allows_only_its_flow(direction):
    random, addresses, fixes = Random(1), [each.address for each in PARTIES], 0
    for _ in range(150):
        policies = [policy(create_spec(random, addresses, [*NAMESPACES]), name) for name in ("shop", *NAMESPACES)]
        found = policy_rules.evaluate(
            policy_rules.Cluster(policies, policy_rules.find_pods([p.pod for p in PODS], {}), NAMESPACES), direction
        )
        denied = [flow for flow in FLOWS if not decide(policies, flow, direction).is_allowed]
        assert denied == [flow for flow in FLOWS if not lab_allows(found, flow, direction)], policies
        if denied:
            policies.append(create_allowing([denied.pop(random.randrange(len(denied)))], direction, policies))
            assert [flow for flow in FLOWS if not decide(policies, flow, direction).is_allowed] == denied
            assert "pod-template-hash" not in str(policies[-1])
            fixes += 1
    assert fixes > 50


def test_decision_names_policy_and_rule():
    policies = [policy({"ingress": [{"ports": [{"port": 80}]}, {"ports": [{"port": 81}]}]})]
    assert "rule 2 of NetworkPolicy shop/p allows" in decide(policies, Flow(*PODS[:2], 81), "ingress").text
    assert "rule 1 of p has other ports" in decide(policies, Flow(*PODS[:2], 82), "ingress").text


@pytest.mark.parametrize("server", [replace(PODS[3], namespace_labels=None), Party("10.2.0.1", is_unidentified=True)])
def test_unreadable_peer_makes_decision_unknown(server):
    policies = [policy({"egress": [{"to": [{"namespaceSelector": {"matchLabels": {"team": "b"}}}]}]})]
    assert decide(policies, Flow(PODS[0], server, 80), "egress").is_allowed is None
