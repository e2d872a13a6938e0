"""Test which NetworkPolicies keep a workload from reaching the proxies."""

import pytest

from meshkit.diagnosis.trace.exposed.collect.exposed_tracer import find_blocking_policies
from meshkit.services.expose.pod.proxy_names import POD_LABELS


@pytest.mark.parametrize(
    ("spec", "blocks"),
    [
        ({}, True),
        ({"policyTypes": ["Ingress"]}, False),
        ({"podSelector": {"matchLabels": {"app": "other"}}}, False),
        ({"podSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]}}, False),
        ({"podSelector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}}, True),
        ({"egress": [{}]}, False),
        ({"egress": [{"ports": [{"port": 8080}, {"port": "http"}, {"protocol": "UDP"}]}]}, True),
        ({"egress": [{"ports": [{"port": 20000, "endPort": 22000}]}]}, False),
        ({"egress": [{"to": [{"podSelector": {"matchLabels": {"app": "backend"}}}]}]}, True),
        ({"egress": [{"to": [{"podSelector": {"matchLabels": POD_LABELS}}]}]}, False),
        ({"egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]}, False),
    ],
)
def test_policy_blocks_only_if_no_rule_can_match(spec, blocks):
    policy = {"metadata": {"name": "limit"}, "spec": {"policyTypes": ["Egress"], **spec}}
    assert find_blocking_policies([policy], {"app": "web"}, 21000) == ["limit"] * blocks
