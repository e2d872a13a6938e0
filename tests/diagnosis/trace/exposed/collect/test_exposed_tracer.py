"""Test the repeated and direct calls that time the phases of a path to an exposed port.

Test which NetworkPolicies keep a workload from reaching the proxies.
"""

from dataclasses import replace

import pytest

from fakes.exposed_evidence import FAST, FIRST, PORT, SLOW, WORKING
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.exposed.collect.exposed_tracer import find_blocking_policies
from meshkit.diagnosis.trace.exposed.exposed_evidence import Application
from meshkit.services.expose.pod.proxy_names import POD_LABELS

TCP = replace(WORKING, path=replace(WORKING.path, port=replace(PORT, protocol="tcp")))


@pytest.mark.parametrize(
    ("evidence", "second", "is_slow"),
    [
        (replace(WORKING, answer=SLOW), FAST, False),
        (replace(WORKING, answer=SLOW), FAST | {"status": 500}, True),
        (replace(TCP, answer=SLOW), SLOW, True),
        (replace(TCP, answer=FAST | {"call_s": 3.0}), SLOW, True),
        (replace(TCP, answer=FAST | {"call_s": 3.0}), FAST, False),
        (replace(TCP, answer=FAST | {"call_s": 1.0}), None, False),
    ],
)
def test_only_quick_success_clears_delay(monkeypatch, evidence, second, is_slow):
    monkeypatch.setattr(exposed_tracer, "send_request", lambda *given: dict.fromkeys(given[-1], second))
    (found,) = exposed_tracer._repeat_slow_requests(None, [evidence], exposed_tracer.Request())

    assert found.is_slow == is_slow


def test_one_slow_answer_of_pod_is_no_delay(monkeypatch):
    answers = iter((SLOW, FAST))
    monkeypatch.setattr(exposed_tracer, "send_request", lambda *_: {FIRST: next(answers)})
    evidence = replace(WORKING, application=Application(addresses=[FIRST]))

    assert exposed_tracer.call_pods(None, evidence, exposed_tracer.Request()) == {FIRST: FAST}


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
